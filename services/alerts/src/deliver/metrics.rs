//! Metrics for email delivery.

use std::sync::{Mutex, MutexGuard, PoisonError};

use platbook_server::last_error::LastError;
use platbook_server::metrics::{Counter, Gauge, Page};

use crate::database::outbox::Outcome;
use crate::deliver::Failure;
use crate::deliver::stall::Stall;

/// Delivery statistics since the process started. Times are Unix milliseconds.
#[derive(Default)]
pub(crate) struct DeliveryMetrics {
    outbox: Gauge,
    in_flight: Gauge,
    last_sent: Gauge,
    stall: Mutex<Stall>,
    relay_error: LastError,
    sent: Counter,
    refused: Counter,
    delayed: Counter,
    timeouts: Counter,
    throttled: Counter,
    in_doubt: Counter,
    cancelled: Counter,
    postponed: Counter,
    redundant: Counter,
}

impl DeliveryMetrics {
    pub(crate) fn set_outbox(&self, queued: u64) {
        self.outbox.set(queued as i64);
        if queued == 0 {
            self.update(Stall::outbox_emptied);
        }
    }

    /// Records that at least `claimed` emails are queued, which the last count may have missed.
    pub(crate) fn raise_outbox(&self, claimed: u64) {
        self.outbox.set(self.outbox.get().max(claimed as i64));
    }

    /// Records an email that an earlier process claimed without recording the outcome.
    pub(crate) fn interrupted(&self) {
        self.in_doubt.add(1);
    }

    pub(crate) fn started(&self, now: u64) {
        self.in_flight.add(1);
        self.stall().started(now);
    }

    pub(crate) fn sent(&self, now: u64) {
        self.in_flight.add(-1);
        self.sent.add(1);
        self.last_sent.set(now as i64);
        self.update(|stall| *stall = Stall::default());
    }

    /// Records an attempt that was not continued after the relay had accepted the recipient.
    pub(crate) fn abandoned(&self) {
        self.in_flight.add(-1);
        self.update(Stall::responded);
    }

    pub(crate) fn cancelled(&self) {
        self.cancelled.add(1);
    }

    pub(crate) fn redundant(&self) {
        self.redundant.add(1);
    }

    pub(crate) fn postponed(&self) {
        self.postponed.add(1);
    }

    pub(crate) fn failed(&self, failure: &Failure, outcome: &Outcome, now: u64) {
        self.in_flight.add(-1);
        self.timeouts.add(failure.is_timeout.into());
        self.throttled.add(failure.is_throttled.into());
        self.in_doubt.add(failure.is_in_doubt.into());
        if matches!(outcome, Outcome::RetryAt(_)) {
            self.delayed.add(1);
        } else if !failure.is_in_doubt {
            self.refused.add(1);
        }
        self.relay_error.set(&failure.reason);
        let is_given_up = !matches!(outcome, Outcome::RetryAt(_));
        self.update(|stall| stall.failed(failure, is_given_up, now));
    }

    /// Changes the stall timer, and forgets the relay's error if that stops it.
    fn update(&self, change: impl FnOnce(&mut Stall)) {
        let mut stall = self.stall();
        change(&mut stall);
        if stall.seconds(0).is_none() {
            self.relay_error.clear();
        }
    }

    fn stall(&self) -> MutexGuard<'_, Stall> {
        self.stall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stalled_seconds(&self, now: u64) -> u64 {
        self.stall().seconds(now).unwrap_or(0)
    }

    pub(crate) fn write(&self, page: &mut Page, now: u64) {
        page.put("platbook_alerts_outbox", &self.outbox);
        page.put("platbook_alerts_in_flight", &self.in_flight);
        page.put("platbook_alerts_delivery_stalled_seconds", self.stalled_seconds(now));
        self.relay_error.explain(page, "platbook_alerts_delivery_stalled_seconds");
        page.put("platbook_alerts_last_sent_timestamp_seconds", self.last_sent.get() / 1_000);
        page.put("platbook_alerts_sent_total", &self.sent);
        page.put("platbook_alerts_refused_total", &self.refused);
        page.put("platbook_alerts_delayed_total", &self.delayed);
        page.put("platbook_alerts_timeouts_total", &self.timeouts);
        page.put("platbook_alerts_throttled_total", &self.throttled);
        page.put("platbook_alerts_in_doubt_total", &self.in_doubt);
        page.put("platbook_alerts_cancelled_total", &self.cancelled);
        page.put("platbook_alerts_postponed_total", &self.postponed);
        page.put("platbook_alerts_redundant_total", &self.redundant);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deliver::rejection::Cause;

    #[test]
    fn the_stall_timer_runs_across_retries_but_ignores_a_full_mailbox() {
        let metrics = DeliveryMetrics::default();
        let mut failure = Failure::new(String::new());
        assert_eq!(metrics.stalled_seconds(9_000), 0);
        metrics.started(1_000);
        metrics.failed(&failure, &Outcome::RetryAt(3_000), 2_000);
        metrics.started(3_000);
        assert_eq!(metrics.stalled_seconds(9_000), 8);
        failure.cause = Cause::Mailbox;
        metrics.failed(&failure, &Outcome::RetryAt(5_000), 4_000);
        assert_eq!(metrics.stalled_seconds(9_000), 0);
    }
}
