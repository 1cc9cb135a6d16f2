//! The retry policy for failed deliveries: exponential backoff with jitter, for about three days.

use std::time::Duration;

use platbook_protocol::backoff::Backoff;

use crate::database::outbox::Outcome;
use crate::deliver::Failure;
use crate::deliver::rejection::Cause;

const FIRST_DELAY_MS: u64 = 1_000;
const DELAY_MS_MAX: u64 = 4 * 3_600_000;
const BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(FIRST_DELAY_MS), Duration::from_millis(DELAY_MS_MAX));
/// The number of retries whose delays add up to three days.
pub(crate) const RETRIES_MAX: u32 = 31;

/// Returns the time of the next attempt for an email that had already failed `attempts` times.
///
/// `jitter`, from 0 to 1, varies the delay by 25% either way, so that emails that were throttled
/// together are not retried together.
pub(crate) fn next_attempt(now: u64, attempts: u32, jitter: f64) -> u64 {
    let delay = BACKOFF.ceiling_after(attempts).as_millis();
    now + (delay as f64 * (0.75 + jitter / 2.0)) as u64
}

/// Decides the outcome of a failed attempt. `retry_at` is `None` if no retries remain.
pub(crate) fn outcome(failure: &Failure, retry_at: Option<u64>) -> Outcome {
    let reason = failure.reason.clone();
    if failure.cause == Cause::UnknownRecipient {
        return Outcome::Suppress(reason);
    }
    match retry_at {
        Some(time) => Outcome::RetryAt(time),
        None if failure.is_in_doubt => Outcome::Expired(format!("outcome unknown: {reason}")),
        None => Outcome::Expired(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_start_after_a_second_and_span_three_days() {
        assert_eq!([0.0, 1.0].map(|jitter| next_attempt(0, 0, jitter)), [750, 1_250]);
        let last = (0..RETRIES_MAX).fold(0, |now, attempts| next_attempt(now, attempts, 0.5));
        assert_eq!(last / 3_600_000, 72);
        assert_eq!(next_attempt(0, u32::MAX, 0.5), DELAY_MS_MAX);
    }

    #[test]
    fn expiry_neither_suppresses_the_address_nor_hides_an_unknown_outcome() {
        let mut failure = Failure::new("closed".to_string());
        assert_eq!(outcome(&failure, Some(7)), Outcome::RetryAt(7));
        assert_eq!(outcome(&failure, None), Outcome::Expired("closed".into()));
        failure.is_in_doubt = true;
        assert_eq!(outcome(&failure, None), Outcome::Expired("outcome unknown: closed".into()));
    }
}
