//! An adaptive limit on concurrent small calls across all shards.
//!
//! A call costs each replica about the same whether it carries ten operations or two hundred, so
//! under contention fewer, larger calls give higher throughput. The limiter detects contention by
//! comparing each call's latency with the recent minimum. Without contention, for example when
//! nodes do not share CPU cores, it has no effect. A lone request is not limited either, because
//! there are no other operations to batch it with.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The lowest limit, which lets one call wait for disk I/O while another is processed.
const LIMIT_MIN: f64 = 2.0;
/// The concurrency guaranteed to a lone request, divided by the number of active requests.
const ALONE: usize = 32;
/// The highest limit, which is effectively unlimited.
const LIMIT_MAX: f64 = 256.0;
/// Latency above this multiple of the recent minimum indicates contention.
const LATENCY_RATIO_MAX: f64 = 2.0;
/// Lower bound on the minimum latency, because a disk sync takes at least this long.
const FASTEST_MIN: Duration = Duration::from_millis(1);
/// How much one call moves the limit towards its target.
const STEP: f64 = 0.1;
/// Window length. The minimum latency is tracked over the current and the previous window.
const MEMORY: Duration = Duration::from_secs(60);
/// Maximum time a call holds its permit, so that a leaderless shard cannot block the others.
const PERMIT_HELD_MAX: Duration = Duration::from_millis(100);

/// The limiter of one router. Clones share its state.
#[derive(Clone)]
pub(crate) struct ConcurrencyLimiter {
    permits: Arc<Semaphore>,
    state: Arc<Mutex<State>>,
}

struct State {
    /// The total number of permits, including those in use.
    permits: usize,
    limit: f64,
    requests: usize,
    fastest: Fastest,
}

impl State {
    /// Returns the target number of permits.
    fn wanted(&self) -> usize {
        (self.limit as usize).max(ALONE / self.requests.max(1))
    }
}

/// Counts a request as active until it is dropped.
pub(crate) struct ActiveRequest(ConcurrencyLimiter);

/// A permit for one call, released on drop.
pub(crate) struct CallPermit {
    limiter: ConcurrencyLimiter,
    permit: Option<OwnedSemaphorePermit>,
}

impl ConcurrencyLimiter {
    pub(crate) fn new() -> ConcurrencyLimiter {
        let permits = LIMIT_MAX as usize;
        let fastest = Fastest::new(Instant::now());
        let state = State { permits, limit: LIMIT_MAX, requests: 0, fastest };
        ConcurrencyLimiter {
            permits: Arc::new(Semaphore::new(permits)),
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Waits for a permit, in order of arrival.
    pub(crate) async fn acquire(self) -> CallPermit {
        let permit =
            self.permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        CallPermit { limiter: self, permit: Some(permit) }
    }

    /// Adjusts the limit by the duration of a call, or by its duration so far.
    pub(crate) fn on_call(&self, took: Duration) {
        let mut state = self.state();
        let fastest = state.fastest.note(Instant::now(), took);
        state.limit = next_limit(state.limit, fastest, took);
        self.fit(&mut state);
    }

    /// Counts a request that will make calls.
    pub(crate) fn begin(&self) -> ActiveRequest {
        let mut state = self.state();
        state.requests += 1;
        self.fit(&mut state);
        ActiveRequest(self.clone())
    }

    /// Adjusts the number of permits.
    fn fit(&self, state: &mut State) {
        let wanted = state.wanted();
        if wanted > state.permits {
            self.permits.add_permits(wanted - state.permits);
            state.permits = wanted;
        } else {
            // Permits in use are removed when they are returned.
            state.permits -= self.permits.forget_permits(state.permits - wanted);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.requests -= 1;
        self.0.fit(&mut state);
    }
}

impl CallPermit {
    /// Awaits `call` and adjusts the limit based on its latency. The permit is released early if
    /// the call takes longer than [`PERMIT_HELD_MAX`].
    pub(crate) async fn hold<T, E>(self, call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let started = Instant::now();
        let mut call = std::pin::pin!(call);
        let in_time = tokio::time::timeout(PERMIT_HELD_MAX, &mut call).await;
        // The latency of a failed call is not a measure of contention.
        if !matches!(in_time, Ok(Err(_))) {
            self.limiter.on_call(started.elapsed());
        }
        drop(self);
        match in_time {
            Ok(response) => response,
            Err(_) => call.await,
        }
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        let mut state = self.limiter.state();
        if state.permits > state.wanted() {
            state.permits -= 1;
            self.permit.take().expect("the permit is only taken on drop").forget();
        }
    }
}

/// The new limit after a call of this duration.
fn next_limit(limit: f64, fastest: Duration, took: Duration) -> f64 {
    let (fastest, took) = (fastest.max(FASTEST_MIN), took.max(FASTEST_MIN));
    let free = LATENCY_RATIO_MAX * fastest.as_secs_f64() / took.as_secs_f64();
    // Add one to probe for spare capacity.
    let target = limit * free.clamp(0.5, 1.0) + 1.0;
    (limit + STEP * (target - limit)).clamp(LIMIT_MIN, LIMIT_MAX)
}

/// The fastest recent call.
struct Fastest {
    since: Instant,
    now: Duration,
    before: Duration,
}

impl Fastest {
    fn new(since: Instant) -> Fastest {
        Fastest { since, now: Duration::MAX, before: Duration::MAX }
    }

    fn note(&mut self, at: Instant, took: Duration) -> Duration {
        if at - self.since >= MEMORY {
            *self = Fastest { since: at, now: Duration::MAX, before: self.now };
        }
        self.now = self.now.min(took);
        self.now.min(self.before)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const FAST: Duration = Duration::from_millis(5);

    fn settled(took: Duration) -> f64 {
        (0..10_000).fold(LIMIT_MAX, |limit, _| next_limit(limit, FAST, took))
    }

    #[test]
    fn limit_decreases_as_latency_rises() {
        assert_eq!(settled(FAST * 2), LIMIT_MAX);
        assert!((4.0..8.0).contains(&settled(FAST * 5 / 2)), "{}", settled(FAST * 5 / 2));
        assert!(settled(FAST * 50) < LIMIT_MIN + 0.1);
    }

    #[tokio::test(start_paused = true)]
    async fn permit_count_tracks_the_limit() {
        let limiter = ConcurrencyLimiter::new();
        let many: Vec<ActiveRequest> = (0..ALONE).map(|_| limiter.begin()).collect();
        let mut held: Vec<CallPermit> = Vec::new();
        // Unconstrained: otherwise tokio makes the task yield after a number of permits.
        let acquire = || tokio::task::unconstrained(limiter.clone().acquire()).now_or_never();
        held.extend(std::iter::from_fn(acquire));
        assert_eq!(held.len(), LIMIT_MAX as usize);
        limiter.on_call(FAST);
        for _ in 0..1_000 {
            limiter.on_call(FAST * 50);
        }
        held.pop();
        assert!(acquire().is_none(), "there are fewer permits than calls");
        held.clear();
        held.extend(std::iter::from_fn(acquire));
        assert_eq!(held.len(), LIMIT_MIN as usize);
        drop(many);
        held.extend(std::iter::from_fn(acquire));
        assert_eq!(held.len(), ALONE, "a single request is not limited");
        for _ in 0..10_000 {
            limiter.on_call(FAST);
        }
        held.extend(std::iter::from_fn(acquire));
        assert_eq!(held.len(), LIMIT_MAX as usize);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_waits_long_returns_its_permit() {
        let limiter = ConcurrencyLimiter::new();
        let permit = limiter.clone().acquire().await;
        let call = async {
            let silence = std::future::pending::<()>();
            let _elapsed = tokio::time::timeout(PERMIT_HELD_MAX * 2, silence).await;
            Ok::<_, ()>(limiter.permits.available_permits())
        };
        assert_eq!(permit.hold(call).await, Ok(LIMIT_MAX as usize));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_slowdown_becomes_the_new_normal() {
        let mut fastest = Fastest::new(Instant::now());
        assert_eq!(fastest.note(Instant::now(), FAST), FAST);
        tokio::time::advance(MEMORY).await;
        assert_eq!(fastest.note(Instant::now(), FAST * 3), FAST);
        tokio::time::advance(MEMORY).await;
        assert_eq!(fastest.note(Instant::now(), FAST * 4), FAST * 3);
    }
}
