//! The task that delivers the outbox.
//!
//! Each email is sent by its own task, so a stalled attempt occupies one connection until its
//! deadline and delays nothing else. Whenever attempts finish, one transaction records their
//! outcomes and claims further emails. More emails are claimed than there are connections, which
//! keeps the connections busy while that transaction waits for the database.
//!
//! An email is admitted (`recheck`) as soon as it is claimed, and rendered when it has a connection
//! and its turn is near. If the relay then stalls, it is rendered once more before its content is
//! sent.
//!
//! Among replicas, a claim expires unless it is renewed. An attempt starts only under a valid
//! claim, so a replica that was paused repeats at most the emails that it was already sending.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::database::outbox::{Claims, Email, Exchange, Finished, Outcome, Receipt};
use crate::database::replicas::CLAIM_SECONDS;
use crate::database::{Result, StateError};
use crate::deliver::recheck::{Admitted, Batch, Checked, Checker, SHARING_MAX};
use crate::deliver::{Failure, retry};

/// The maximum number of claimed emails that wait for each connection.
const WAITING_PER_CONNECTION: usize = 3;
/// Under a rate limit, emails are claimed at most this many seconds before their turn.
const WAITING_SECONDS: f64 = 2.0;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the first outcome waits for others to share its transaction.
const BATCH_DELAY: Duration = Duration::from_millis(10);
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which the gauges of queued emails and active searches are read.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// How long running attempts may take to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Delivers emails until `stop` is cancelled.
///
/// # Errors
///
/// Returns a fatal error of the database. Delivery failures are retried instead.
pub(crate) async fn run(app: Arc<App>, stop: CancellationToken) -> anyhow::Result<()> {
    let shared = Shared {
        app: app.clone(),
        stop: stop.clone(),
        checker: Checker::new(app.clone()),
        connections: Semaphore::new(app.smtp_connections),
        claims: Mutex::default(),
    };
    let mut sender = Sender {
        shared: Arc::new(shared),
        attempts: JoinSet::new(),
        finished: Vec::new(),
        next_renewal: Instant::now(),
        next_count: Instant::now(),
    };
    // Recording the last outcomes avoids duplicates after a restart.
    let deliver = async {
        while !stop.is_cancelled() || !sender.shared.claims().is_empty() {
            if let Err(error) = sender.advance().await {
                app.back_off(error).await?;
            }
            app.transport.close_idle();
        }
        anyhow::Ok(())
    };
    let drain_deadline = async {
        stop.cancelled().await;
        sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        result = deliver => result,
        () = drain_deadline => Ok(()),
    }
}

/// The state that the sender shares with its attempts.
struct Shared {
    app: Arc<App>,
    stop: CancellationToken,
    checker: Checker,
    connections: Semaphore,
    /// The emails whose outcome is not yet recorded, each with the time until which it is claimed.
    claims: Mutex<HashMap<u64, Instant>>,
}

impl Shared {
    fn claims(&self) -> MutexGuard<'_, HashMap<u64, Instant>> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn deliver(
        self: Arc<Shared>,
        batch: Arc<Batch>,
        id: u64,
        queued: Arc<Email>,
    ) -> Finished {
        let turn = async {
            let admitted = self.checker.admit(&batch, id, &queued).await?;
            let permit = self.connections.acquire().await;
            let checked = self.app.pacer.pace(self.checker.render(&batch, &admitted)).await?;
            // The listings must not stay in memory while the relay stalls.
            drop(batch);
            Ok::<_, Finished>((admitted, checked, permit))
        };
        let turn = self.stop.run_until_cancelled(turn).await;
        let is_claimed = self.claims().get(&id).is_some_and(|until| Instant::now() < *until);
        match turn {
            Some(Ok((admitted, checked, _permit))) if is_claimed => {
                self.attempt(&admitted, checked).await
            }
            Some(Ok(_)) | None => {
                Finished { id, email: queued, outcome: Outcome::Released, receipt: None }
            }
            Some(Err(finished)) => finished,
        }
    }

    async fn attempt(&self, admitted: &Admitted, mut checked: Checked) -> Finished {
        let app = &self.app;
        let id = admitted.id;
        app.delivery.started(app.clock.wall().0);
        let attempt = match app.transport.begin(&checked.email, &app.composer.from.email).await {
            Ok(attempt) => attempt,
            Err(failure) => return conclude(app, id, checked, Err(failure)),
        };
        if checked.is_outdated() {
            match self.checker.render(&Batch::new(Vec::new()), admitted).await {
                Ok(current) => checked = current,
                Err(finished) => {
                    attempt.abandon().await;
                    app.delivery.abandoned();
                    return finished;
                }
            }
        }
        let result = attempt.send(&checked.email).await;
        conclude(app, id, checked, result)
    }
}

struct Sender {
    shared: Arc<Shared>,
    attempts: JoinSet<Finished>,
    /// The outcomes to record. They are kept while the database is unavailable.
    finished: Vec<Finished>,
    next_renewal: Instant,
    next_count: Instant,
}

impl Sender {
    /// Records finished attempts and starts new ones.
    async fn advance(&mut self) -> Result<()> {
        self.collect().await?;
        let shared = self.shared.clone();
        let app = &shared.app;
        let started = Instant::now();
        let renew = started >= self.next_renewal;
        let exchange = self.request(renew);
        let Claims { claimed, renewed } = app.database.exchange(exchange).await?;
        if renew {
            self.next_renewal = started + RENEW_INTERVAL;
        }
        let has_finished = !self.finished.is_empty();
        let held = {
            let until = started + Duration::from_secs(CLAIM_SECONDS.into());
            let mut claims = shared.claims();
            for one in self.finished.drain(..) {
                claims.remove(&one.id);
            }
            claims.extend(claimed.iter().map(|(id, _)| *id).chain(renewed).map(|id| (id, until)));
            claims.len()
        };
        app.delivery.raise_outbox(held as u64);
        let claimed: Vec<_> =
            claimed.into_iter().map(|(id, email)| (id, Arc::new(email))).collect();
        for emails in claimed.chunks(SHARING_MAX) {
            let batch = Arc::new(Batch::new(emails.to_vec()));
            for (id, email) in emails {
                if email.is_claimed {
                    app.delivery.interrupted();
                }
                self.attempts.spawn(shared.clone().deliver(batch.clone(), *id, email.clone()));
            }
        }
        if started >= self.next_count || (has_finished && held == 0) {
            app.delivery.set_outbox(app.database.outbox_len().await?);
            app.count_searches().await;
            self.next_count = started + COUNT_INTERVAL;
        }
        Ok(())
    }

    fn request(&self, renew: bool) -> Exchange {
        let app = &self.shared.app;
        let mut held = self.shared.claims().clone();
        for one in &self.finished {
            held.remove(&one.id);
        }
        let paced = app.pacer.limit().map_or(usize::MAX, |rate| (rate * WAITING_SECONDS) as usize);
        let window =
            app.smtp_connections + paced.min(app.smtp_connections * WAITING_PER_CONNECTION);
        let free =
            if self.shared.stop.is_cancelled() { 0 } else { window.saturating_sub(held.len()) };
        let held = held.into_keys().collect();
        Exchange { finished: self.finished.clone(), held, renew, free, now: app.clock.wall().0 }
    }

    /// Waits up to [`POLL_INTERVAL`] for an attempt to finish, and collects all that have.
    async fn collect(&mut self) -> Result<()> {
        let mut next = None;
        if self.attempts.is_empty() {
            sleep(POLL_INTERVAL).await;
        } else if let Ok(first) = timeout(POLL_INTERVAL, self.attempts.join_next()).await {
            sleep(BATCH_DELAY).await;
            next = first;
        }
        while let Some(result) = next {
            self.finished.push(result.map_err(|error| StateError::Task(error.to_string()))?);
            next = self.attempts.try_join_next();
        }
        Ok(())
    }
}

/// Decides the outcome of an attempt, and reports it to the metrics and the pacer.
fn conclude(
    app: &App,
    id: u64,
    Checked { email, receipt, .. }: Checked,
    result: std::result::Result<(), Failure>,
) -> Finished {
    let now = app.clock.wall().0;
    app.pacer.set_refusing(result.as_ref().is_err_and(|failure| failure.affects_all));
    let Err(failure) = result else {
        app.delivery.sent(now);
        app.pacer.accepted();
        return Finished { id, email, outcome: Outcome::Sent, receipt };
    };
    if failure.is_throttled {
        app.pacer.throttled();
    }
    let may_retry = email.attempts < retry::RETRIES_MAX || !app.transport.expires_emails();
    let retry_at = may_retry.then(|| retry::next_attempt(now, email.attempts, rand::random()));
    let outcome = retry::outcome(&failure, retry_at);
    let action = match outcome {
        Outcome::Suppress(_) => "suppressing the address",
        Outcome::Expired(_) => "giving up",
        _ => "retrying later",
    };
    tracing::warn!(
        error = failure.reason,
        message_id = email.message_id,
        attempt = email.attempts + 1,
        in_doubt = failure.is_in_doubt,
        "email delivery failed; {action}"
    );
    app.delivery.failed(&failure, &outcome, now);
    // The recipient has seen nothing, so nothing in the email may silence a later one.
    let receipt = receipt.filter(|_| outcome.result().is_some());
    let receipt =
        receipt.map(|it| Receipt { mentions: Vec::new(), opportunities: Vec::new(), ..it });
    Finished { id, email, outcome, receipt }
}
