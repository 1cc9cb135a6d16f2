//! Decides when to renew a certificate, to repeat a failed order and to ask for renewal
//! information. Times are in Unix seconds.

use std::time::Duration;

use crate::certificates::Validity;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const RETRY_FIRST: Duration = Duration::from_secs(10);
/// Let's Encrypt allows five failed validations, and then one in each such interval.
const RETRY_STEADY: Duration = Duration::from_secs(12 * 60);
/// After about a day, nobody is waiting for the next attempt, and it is made hourly.
const STEADY_FAILURES_MAX: u32 = 120;
/// A longer `Retry-After` is taken for a mistake.
const PAUSE_MAX: Duration = Duration::from_secs(7 * 86_400);
const ASKING_INTERVAL: Duration = Duration::from_secs(6 * 3_600);
/// Let's Encrypt wants to be asked at least twice a day.
const ASKING_INTERVAL_MAX: Duration = Duration::from_secs(12 * 3_600);

/// Why an attempt failed.
#[derive(Clone, Copy)]
pub(super) enum Failure {
    /// The authority could not validate the domain, which it allows only a few times.
    Validation,
    Other,
}

/// The failures since the last success.
#[derive(Default)]
pub(super) struct Retries {
    validations: u32,
    others: u32,
}

impl Retries {
    /// Counts a failure and returns the delay, which is at least the authority's `pause`.
    pub(super) fn next(&mut self, failure: Failure, pause: Option<Duration>) -> Duration {
        let is_steady = self.validations.saturating_add(self.others) < STEADY_FAILURES_MAX;
        let (first, factor, earlier) = match failure {
            // This leaves an attempt for the restart of an administrator who has repaired DNS.
            Failure::Validation => (MINUTE, 2u32, &mut self.validations),
            Failure::Other => (RETRY_FIRST, 4, &mut self.others),
        };
        let growing = first.saturating_mul(factor.saturating_pow(*earlier));
        *earlier = earlier.saturating_add(1);
        let own = if is_steady { growing.min(RETRY_STEADY) } else { HOUR };
        own.max(pause.unwrap_or_default().min(PAUSE_MAX))
    }
}

/// Returns the time from one answer about renewal to the next request.
pub(super) fn asking_interval(pause: Option<Duration>) -> Duration {
    pause.unwrap_or(ASKING_INTERVAL).clamp(MINUTE, ASKING_INTERVAL_MAX)
}

/// Returns the time from a failed request for renewal information to the next one.
pub(super) fn asking_retry(pause: Option<Duration>) -> Duration {
    asking_interval(pause.or(Some(HOUR)))
}

/// When to replace one certificate.
pub(super) struct Renewal {
    validity: Validity,
    /// Selects a time within a window, so that an authority's clients do not all renew at once.
    /// It is drawn only once, or every answer would be another chance to renew early.
    position: u16,
    suggested: Option<u64>,
    /// No suggestion brings the renewal before this time.
    earliest: u64,
}

impl Renewal {
    pub(super) fn new(validity: Validity, position: u16) -> Renewal {
        Renewal { validity, position, suggested: None, earliest: 0 }
    }

    /// Keeps an authority that calls every new certificate due from causing a loop of orders.
    pub(super) fn after(self, previous: Option<&Renewal>, now: u64) -> Renewal {
        let was_suggested = previous.is_some_and(|previous| previous.suggested.is_some());
        Renewal { earliest: if was_suggested { now + HOUR.as_secs() } else { 0 }, ..self }
    }

    /// Follows the authority's latest suggestion.
    pub(super) fn suggest(&mut self, window: Validity) {
        let offset = window.seconds().saturating_mul(self.position.into()) >> u16::BITS;
        self.suggested = Some(window.begins + offset);
    }

    /// Leaves a third of the lifetime for repairing whatever prevents a renewal, or at least a
    /// quarter if the authority suggests a time.
    pub(super) fn due(&self) -> u64 {
        let leaving = |fraction| self.validity.ends - self.validity.seconds() / fraction;
        self.suggested.map_or(leaving(3), |at| at.max(self.earliest).min(leaving(4)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;
    const MIDDLE: u16 = 1 << 15;

    fn days(begins: u64, ends: u64) -> Validity {
        Validity { begins: begins * DAY, ends: ends * DAY }
    }

    #[test]
    fn failed_validations_leave_one_attempt_and_are_at_most_12_minutes_apart_for_a_day() {
        let mut retries = Retries::default();
        let mut elapsed = Duration::ZERO;
        for spent in 1..=STEADY_FAILURES_MAX {
            let allowed = 5 + elapsed.as_secs() / 720;
            assert!(u64::from(spent) < allowed, "{spent} failures after {elapsed:?}");
            let delay = retries.next(Failure::Validation, None);
            assert!(delay.as_secs() <= 720);
            elapsed += delay;
        }
        assert!(elapsed > 23 * HOUR);
        assert_eq!(retries.next(Failure::Validation, None), HOUR);
    }

    #[test]
    fn a_retry_waits_for_the_longer_of_its_own_delay_and_the_pause() {
        let mut retries = Retries::default();
        let delays = [None, Some(720), Some(1), Some(2 * DAY), Some(u64::MAX), None]
            .map(|pause| retries.next(Failure::Other, pause.map(Duration::from_secs)).as_secs());
        // Without pauses, the delays would be 10, 40, 160, 640 and then 720 seconds.
        assert_eq!(delays, [10, 720, 160, 2 * DAY, 7 * DAY, 720]);
    }

    #[test]
    fn renewal_information_is_requested_at_least_twice_a_day() {
        let intervals = [None, Some(0), Some(300), Some(u64::MAX)]
            .map(|pause| asking_interval(pause.map(Duration::from_secs)).as_secs());
        assert_eq!(intervals, [DAY / 4, 60, 300, DAY / 2]);
    }

    #[test]
    fn the_latest_window_moves_the_renewal_but_not_into_the_last_quarter() {
        let mut renewal = Renewal::new(days(0, 120), MIDDLE);
        assert_eq!(renewal.due(), 80 * DAY);
        for (window, due) in [(days(2, 4), 3), (days(82, 86), 84), (days(110, 130), 90)] {
            renewal.suggest(window);
            assert_eq!(renewal.due(), due * DAY);
        }
    }

    #[test]
    fn a_suggested_renewal_is_not_followed_by_another_within_an_hour() {
        let now = 10 * DAY;
        let revoked = |previous: Option<&Renewal>| {
            let mut renewal = Renewal::new(days(10, 100), MIDDLE).after(previous, now);
            renewal.suggest(days(0, 2));
            renewal
        };
        let first = revoked(None);
        assert!(first.due() < now);
        assert_eq!(revoked(Some(&first)).due(), now + 3_600);
    }
}
