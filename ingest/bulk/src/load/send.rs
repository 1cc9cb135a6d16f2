//! Sends one batch, and retries its transient failures.

use std::collections::BTreeMap;
use std::sync::Once;
use std::time::{Duration, Instant};

use platbook_client::answer::{BulkAnswer, BulkResponseWithWarnings, Rejection};
use platbook_client::{Client, WriteError};
use platbook_parser::Zone;
use platbook_program::screen::Screen;
use platbook_protocol::TimeMs;
use platbook_protocol::backoff::Backoff;
use platbook_protocol::problem::{Code, ErrorClass};

use super::batch::Batch;
use crate::input::Place;

/// The initial retry delay, which doubles after each attempt.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The maximum retry delay.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The results of a load.
#[derive(Default)]
pub(crate) struct Loaded {
    /// The number of completed records by outcome.
    pub(crate) counts: BulkAnswer,
    /// Rejected records and their locations.
    pub(crate) rejected: Vec<(Place, Rejection)>,
    /// The number of warnings by kind.
    pub(crate) warnings: BTreeMap<String, u64>,
    /// The first warnings and their locations.
    pub(crate) warned: Vec<(Place, Rejection)>,
}

/// How to send a batch.
#[derive(Clone, Debug)]
pub(crate) struct Sending {
    /// The send time assigned to messages that have none.
    pub(crate) sent: TimeMs,
    /// The time zone for timestamps without an offset.
    pub(crate) zone: Option<Zone>,
    /// The maximum time to retry without completing a line.
    pub(crate) timeout: Duration,
}

/// Adds the counts of `more` to those of `warnings`.
pub(super) fn add(warnings: &mut BTreeMap<String, u64>, more: &BTreeMap<String, u64>) {
    for (kind, count) in more {
        *warnings.entry(kind.clone()).or_default() += count;
    }
}

/// Sends a batch and retries until every line is completed or rejected. Fails if no line completes
/// within `sending.patience`.
pub(crate) async fn load_batch(
    client: &Client,
    mut batch: Batch,
    sending: &Sending,
) -> anyhow::Result<Loaded> {
    let rejected = std::mem::take(&mut batch.unsent);
    let mut loaded = Loaded { rejected, ..Loaded::default() };
    let mut left = batch;
    if left.lines.is_empty() {
        return Ok(loaded);
    }
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    let mut last_progress = Instant::now();
    let mut is_retry = false;
    loop {
        let post = client.post(left.body()).at(sending.sent).in_zone(sending.zone.clone());
        let failure = match post.will_resend().explained().await {
            Ok(BulkResponseWithWarnings { answer: response, .. })
                if !response.covers(left.lines.len()) =>
            {
                anyhow::anyhow!(
                    "the response does not account for every line: it is not from a router"
                )
            }
            Ok(mut explained) => {
                // Warnings about repeated messages were reported before.
                if std::mem::replace(&mut is_retry, true) {
                    (explained.warnings, explained.warned) = Default::default();
                }
                let again = loaded.add(&left, explained);
                if again.is_empty() {
                    return Ok(loaded);
                }
                if again.len() < left.lines.len() {
                    last_progress = Instant::now();
                    backoff.reset();
                }
                left = left.only(&again);
                anyhow::anyhow!("{} lines are still pending", again.len())
            }
            // Retrying is idempotent because the listings and the timestamp are unchanged.
            Err(error) if is_transient(&error) => {
                warn_of_retries(&error, sending.timeout);
                error.into()
            }
            Err(error) => return Err(error.into()),
        };
        if last_progress.elapsed() >= sending.timeout {
            return Err(failure.context("the load timed out without progress; rerun it to resume"));
        }
        tracing::debug!(error = %failure, "retrying batch");
        tokio::time::sleep(backoff.next_delay(rand::random())).await;
    }
}

/// Shows the first failure that is retried. A wrong address would otherwise look like a hang.
pub(super) fn warn_of_retries(error: &(dyn std::error::Error + 'static), timeout: Duration) {
    // Concurrent batches all meet the same outage.
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        let seconds = timeout.as_secs();
        let cause = platbook_client::error::chain(error);
        Screen::new().say(&format!("warning: retrying for up to {seconds} s: {cause}"));
    });
}

/// Whether a retry may succeed.
fn is_transient(error: &WriteError) -> bool {
    let is_full = error.problem().is_some_and(|problem| problem.is(Code::DiskFull));
    error.is_unknown() || error.retryable() || is_full
}

impl Loaded {
    /// Adds the results of other lines.
    pub(crate) fn merge(&mut self, other: Loaded) {
        self.counts.add_counts(&other.counts);
        self.rejected.extend(other.rejected);
        add(&mut self.warnings, &other.warnings);
        self.warned.extend(other.warned);
    }

    /// The number of lines.
    pub(crate) fn lines(&self) -> u64 {
        self.counts.done() + self.rejected.len() as u64
    }

    /// Records the response to a batch and returns the numbers of the lines to retry.
    fn add(&mut self, batch: &Batch, explained: BulkResponseWithWarnings) -> Vec<u64> {
        let BulkResponseWithWarnings { answer: response, warnings, warned, .. } = explained;
        self.counts.add_counts(&response);
        add(&mut self.warnings, &warnings);
        let place_of = |rejection: &Rejection| {
            let at = usize::try_from(rejection.line).ok().and_then(|line| line.checked_sub(1));
            at.and_then(|at| batch.places.get(at).copied()).unwrap_or_default()
        };
        self.warned.extend(warned.into_iter().map(|warning| (place_of(&warning), warning)));
        let mut again = response.busy;
        for rejection in response.rejected {
            let place = place_of(&rejection);
            match Code::try_parse(&rejection.code).map(Code::class) {
                // The failure is on the server side, so the line can be retried.
                Some(ErrorClass::Service) => again.push(rejection.line),
                Some(ErrorClass::Message | ErrorClass::Request | ErrorClass::State) | None => {
                    self.rejected.push((place, rejection));
                }
            }
        }
        again
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_the_service_refused_are_sent_again_and_invalid_ones_are_rejected() {
        let mut batch = Batch::default();
        for place in [(0, 1), (0, 2), (1, 1), (1, 7)] {
            batch.push(place, b"{}");
        }
        let rejected = |line, code: &str| Rejection { line, code: code.into(), detail: "d".into() };
        let response = BulkAnswer {
            applied: 1,
            busy: vec![2],
            rejected: vec![rejected(3, "shard_unavailable"), rejected(4, "no_id")],
            ..BulkAnswer::default()
        };
        let mut loaded = Loaded::default();
        let mut explained = BulkResponseWithWarnings::default();
        explained.answer = response;
        assert_eq!(loaded.add(&batch, explained), [2, 3]);
        assert_eq!(loaded.counts.applied, 1);
        assert_eq!(loaded.rejected, [((1, 7), rejected(4, "no_id"))]);
    }
}
