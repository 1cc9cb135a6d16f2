//! Spaces delivery attempts to stay within the relay's sending rate.
//!
//! Providers such as Amazon SES limit the whole account, so a throttling reply slows down all
//! emails, not only the rejected one. The rate drops by a factor, at most once per second, and then
//! grows with each accepted email: slowly at first, so that it stays near the provider's limit, and
//! quickly once throttling has ended. Replicas that share an account adapt independently, as TCP
//! connections do.
//!
//! A relay that refuses every email is not helped by a lower rate, and repeated logins can lock the
//! account. Single attempts then test it at growing intervals, until one has another result.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout};

const SECOND: Duration = Duration::from_secs(1);
const DECREASE: f64 = 0.7;
/// The lowest rate that throttling can cause, in emails per second.
const RATE_MIN: f64 = 1.0;
/// The throughput that is assumed if throttling starts before more was measured.
const ASSUMED_RATE: f64 = 10.0;
/// The increase per accepted email shortly after throttling: 5% per second at the full rate.
const CAUTIOUS_INCREASE: f64 = 0.05;
const CAUTIOUS_FOR: Duration = Duration::from_secs(10);
const INCREASE: f64 = 0.5;
/// After this long without throttling, only `--smtp-rate` applies.
const LIMITED_FOR: Duration = Duration::from_secs(60);
/// Each interval is lengthened by up to this fraction, so that replicas do not send in step.
const JITTER: f64 = 0.1;
/// How much lateness later attempts may make up for. Timers are coarser than short intervals.
const CATCH_UP: Duration = Duration::from_millis(20);
/// The longest interval between attempts while the relay refuses every email.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// How long before its turn an email is prepared.
const LEAD: Duration = Duration::from_millis(250);

/// The rate in emails per second, and its history.
struct Rate {
    ceiling: f64,
    current: f64,
    decreased: Option<Instant>,
    /// The earliest start of the next attempt.
    next: Instant,
    /// The emails accepted since `second` began, and in the second before.
    accepted: [u32; 2],
    second: Instant,
}

impl Rate {
    fn new(ceiling: Option<u32>, now: Instant) -> Rate {
        let ceiling = ceiling.map_or(f64::INFINITY, f64::from);
        Rate {
            ceiling,
            current: ceiling,
            decreased: None,
            next: now,
            accepted: [0; 2],
            second: now,
        }
    }

    /// Records the start of an attempt. `jitter` is between 0 and 1.
    fn start(&mut self, now: Instant, jitter: f64) {
        // After an idle period there is nothing to make up for.
        let base = if now > self.next + CATCH_UP { now } else { self.next };
        self.next = base + Duration::from_secs_f64((1.0 + JITTER * jitter) / self.current);
    }

    fn accept(&mut self, now: Instant) {
        self.roll(now);
        self.accepted[0] += 1;
        let increase = match self.decreased.map(|at| now - at) {
            Some(calm) if calm < CAUTIOUS_FOR => CAUTIOUS_INCREASE,
            Some(calm) if calm < LIMITED_FOR => INCREASE,
            _ => f64::INFINITY,
        };
        self.current = (self.current + increase).min(self.ceiling);
    }

    fn throttle(&mut self, now: Instant) {
        self.roll(now);
        if self.decreased.is_none_or(|at| now - at >= SECOND) {
            let measured = f64::from(self.accepted[0].max(self.accepted[1])).max(ASSUMED_RATE);
            self.current = (self.current.min(measured) * DECREASE).max(RATE_MIN);
            self.decreased = Some(now);
        }
    }

    fn roll(&mut self, now: Instant) {
        let age = now - self.second;
        if age >= SECOND {
            self.accepted = [0, if age < 2 * SECOND { self.accepted[0] } else { 0 }];
            self.second = now;
        }
    }
}

pub(crate) struct Pacer {
    rate: Mutex<Rate>,
    /// Admits waiting attempts in order, so that each is spaced by the rate at its turn.
    turn: Semaphore,
    /// The microseconds of [`LEAD`]. An email holds its interval of them until its turn.
    lead: Semaphore,
    /// How long the next attempt waits, while the relay refuses every email.
    pause: watch::Sender<Option<Duration>>,
}

impl Pacer {
    pub(crate) fn new(ceiling: Option<u32>) -> Pacer {
        Pacer {
            lead: Semaphore::new(LEAD.as_micros() as usize),
            rate: Mutex::new(Rate::new(ceiling, Instant::now())),
            turn: Semaphore::new(1),
            pause: watch::Sender::new(None),
        }
    }

    /// Runs `prepare` shortly before an attempt may start, and returns when it may. The result is
    /// thus fresh, and an email that is not to be sent uses none of the rate.
    pub(crate) async fn pace<T, E>(
        &self,
        prepare: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let interval = Duration::from_secs_f64(1.0 / self.rate().current).min(LEAD);
        let place = self.lead.acquire_many(interval.as_micros() as u32).await;
        let mut prepare = std::pin::pin!(prepare);
        let prepared = if let Ok(prompt) = timeout(LEAD, &mut prepare).await {
            prompt?
        } else {
            // A slow email must not hold up the others.
            drop(place);
            prepare.await?
        };
        self.wait().await;
        Ok(prepared)
    }

    async fn wait(&self) {
        let _turn = self.turn.acquire().await;
        let pause = *self.pause.borrow();
        if let Some(pause) = pause
            && timeout(pause, self.pause.subscribe().wait_for(Option::is_none)).await.is_err()
        {
            self.pause.send_modify(|next| *next = next.map(|_| PAUSE_MAX.min(2 * pause)));
        }
        let next = self.rate().next;
        if next > Instant::now() {
            sleep_until(next).await;
        }
        self.count();
    }

    /// Counts an attempt that does not wait, which delays the following ones instead.
    pub(crate) fn count(&self) {
        self.rate().start(Instant::now(), rand::random());
    }

    pub(crate) fn accepted(&self) {
        let mut rate = self.rate();
        rate.accept(Instant::now());
    }

    /// Records whether the latest attempt found that the relay refuses every email.
    pub(crate) fn set_refusing(&self, is_refusing: bool) {
        self.pause.send_modify(|pause| *pause = is_refusing.then(|| pause.unwrap_or(SECOND)));
    }

    pub(crate) fn throttled(&self) {
        let mut rate = self.rate();
        rate.throttle(Instant::now());
    }

    /// Returns the current limit in emails per second, if there is one.
    pub(crate) fn limit(&self) -> Option<f64> {
        Some(self.rate().current).filter(|rate| rate.is_finite())
    }

    fn rate(&self) -> MutexGuard<'_, Rate> {
        self.rate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Simulates busy replicas against a relay that accepts `quota(second)` emails. Returns the
    /// accepted and the attempted emails in each second.
    fn simulate(replicas: usize, ceiling: Option<u32>, quota: fn(usize) -> u32) -> Vec<(u32, u32)> {
        let start = Instant::now();
        let mut random = StdRng::seed_from_u64(1);
        let mut rates: Vec<_> = (0..replicas).map(|_| Rate::new(ceiling, start)).collect();
        let mut seconds = vec![(0, 0); 120];
        for ms in 0..120_000 {
            let now = start + Duration::from_millis(ms as u64);
            for rate in rates.iter_mut().filter(|rate| rate.next <= now) {
                rate.start(now, random.random());
                let (accepted, attempted) = &mut seconds[ms / 1_000];
                *attempted += 1;
                if *accepted < quota(ms / 1_000) {
                    *accepted += 1;
                    rate.accept(now);
                } else {
                    rate.throttle(now);
                }
            }
        }
        seconds
    }

    #[tokio::test(start_paused = true)]
    async fn emails_are_prepared_just_before_their_turn_and_cancelled_ones_take_none() {
        let pacer = &Pacer::new(Some(10));
        let started = Instant::now();
        let send = async |number: u32| {
            let prepare = async { number.is_multiple_of(2).then(Instant::now).ok_or(()) };
            pacer.pace(prepare).await.map(|prepared| prepared.elapsed()).ok()
        };
        let ages = futures_util::future::join_all((0..22).map(send)).await;
        assert!(ages.iter().flatten().all(|age| *age <= LEAD), "{ages:?}");
        assert!((1_000..1_150).contains(&started.elapsed().as_millis()));
    }

    #[test]
    fn replicas_converge_on_a_shared_quota() {
        for replicas in [1, 3] {
            let seconds = simulate(replicas, None, |_| 14);
            let accepted: u32 = seconds.iter().map(|second| second.0).sum();
            let attempted: u32 = seconds.iter().map(|second| second.1).sum();
            assert!(accepted > 120 * 11 && attempted < accepted * 11 / 10, "{seconds:?}");
        }
    }

    #[test]
    fn the_rate_recovers_from_an_outage_and_respects_the_ceiling() {
        let seconds = simulate(1, Some(200), |second| if second < 30 { 0 } else { u32::MAX });
        assert!(seconds[15..30].iter().all(|second| second.1 <= 1), "{seconds:?}");
        assert!(seconds[60..].iter().all(|second| (185..=200).contains(&second.0)), "{seconds:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusing_relay_is_tried_at_growing_intervals_until_it_recovers() {
        let pacer = Pacer::new(None);
        for seconds in [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300] {
            let start = Instant::now();
            pacer.set_refusing(true);
            pacer.wait().await;
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
        let start = Instant::now();
        tokio::join!(pacer.wait(), pacer.wait(), async { pacer.set_refusing(false) });
        assert_eq!(start.elapsed().as_secs(), 0);
    }
}
