//! The metrics of the ingester.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};

use platbook_client::answer::BulkAnswer;
use platbook_protocol::TimeMs;
use platbook_server::last_error::LastError;
use platbook_server::metrics::{Counter, Gauge, Page};

use super::in_flight::InFlight;
use super::refusals::Refusal;
use crate::queue::Depth;

/// The SQS limit on in-flight messages, at which a queue stops delivering.
const IN_FLIGHT_MAX: u64 = 120_000;
/// The number of in-flight messages that triggers the alarm.
pub(super) const IN_FLIGHT_ALARM: u64 = IN_FLIGHT_MAX / 10 * 9;

/// Counters of an ingester.
#[derive(Debug, Default)]
pub(super) struct Stats {
    pub(super) received: Counter,
    pub(super) done: Counter,
    pub(super) applied: Counter,
    pub(super) unchanged: Counter,
    pub(super) duplicate: Counter,
    pub(super) stale: Counter,
    pub(super) suspect: Counter,
    pub(super) busy: Counter,
    pub(super) later: Counter,
    pub(super) quarantined: Counter,
    pub(super) quarantine_refused: Counter,
    poll_errors: Counter,
    pub(super) post_errors: Counter,
    pub(super) delete_retries: Counter,
    pub(super) extended: Counter,
    pub(super) given_back: Counter,
    pub(super) polls: Gauge,
    /// When the store last accepted a message, in Unix seconds.
    accepted_at: Gauge,
    queue_waiting: Gauge,
    queue_in_flight: Gauge,
    /// The receive count at which the queue moves a message to its dead-letter queue, or 0 if it
    /// has none.
    receives_max: Gauge,
    pub(super) delete_refusal: Refusal,
    pub(super) visibility_refusal: Refusal,
    pub(super) depth_error: LastError,
    poll_error: LastError,
    has_polled: AtomicBool,
    is_router_unavailable: AtomicBool,
}

impl Stats {
    /// Records a successful poll.
    pub(super) fn on_polled(&self) {
        self.has_polled.store(true, Ordering::Relaxed);
        self.poll_error.clear();
    }

    /// Records a failed poll.
    pub(super) fn on_poll_failed(&self, error: &dyn Display) {
        self.poll_errors.add(1);
        self.poll_error.set(error);
    }

    /// Records the router's response to a batch.
    pub(super) fn on_response(&self, response: &BulkAnswer, now: TimeMs) {
        if response.done() > 0 {
            self.accepted_at.set((now.0 / 1_000) as i64);
        }
        self.is_router_unavailable.store(false, Ordering::Relaxed);
        self.applied.add(response.applied);
        self.unchanged.add(response.unchanged);
        self.duplicate.add(response.duplicate);
        self.stale.add(response.stale);
        self.suspect.add(response.suspect);
    }

    /// Records that the router is unavailable.
    pub(super) fn on_router_unavailable(&self) {
        self.is_router_unavailable.store(true, Ordering::Relaxed);
    }

    /// Records the queue's depth.
    pub(super) fn on_depth(&self, depth: Depth) {
        self.depth_error.clear();
        self.queue_waiting.set(depth.waiting as i64);
        self.queue_in_flight.set(depth.in_flight as i64);
    }

    /// Records the `maxReceiveCount` of the queue's redrive policy, if it has one.
    pub(super) fn on_receives_max(&self, receives_max: Option<u32>) {
        self.receives_max.set(i64::from(receives_max.unwrap_or(0)));
    }

    /// Returns whether the queue has reached half of its in-flight limit.
    pub(super) fn is_much_in_flight(&self) -> bool {
        self.in_flight() >= IN_FLIGHT_MAX / 2
    }

    fn in_flight(&self) -> u64 {
        self.queue_in_flight.get() as u64
    }

    /// Returns whether a poll has succeeded and the router is available.
    pub(super) fn is_ready(&self) -> bool {
        self.has_polled.load(Ordering::Relaxed)
            && !self.is_router_unavailable.load(Ordering::Relaxed)
    }

    /// Renders the page served at `GET /metrics`.
    pub(super) fn page(&self, in_flight: &InFlight, retrying: usize, now: TimeMs) -> Page {
        let mut page = Page::default();
        page.put("platbook_ingest_messages_received_total", &self.received);
        page.put("platbook_ingest_messages_done_total", &self.done);
        page.put("platbook_ingest_accepted_timestamp_seconds", &self.accepted_at);
        let outcomes = [
            ("applied", &self.applied),
            ("unchanged", &self.unchanged),
            ("duplicate", &self.duplicate),
            ("stale", &self.stale),
            ("suspect", &self.suspect),
            ("quarantined", &self.quarantined),
        ];
        for (outcome, counter) in outcomes {
            page.put_labelled("platbook_ingest_messages_total", &[("outcome", outcome)], counter);
        }
        page.put("platbook_ingest_messages_busy_total", &self.busy);
        page.put("platbook_ingest_messages_later_total", &self.later);
        page.put("platbook_ingest_quarantine_refused_total", &self.quarantine_refused);
        for (step, counter) in [("poll", &self.poll_errors), ("post", &self.post_errors)] {
            page.put_labelled("platbook_ingest_errors_total", &[("step", step)], counter);
        }
        page.put("platbook_ingest_delete_retries_total", &self.delete_retries);
        page.put("platbook_ingest_visibility_extensions_total", &self.extended);
        page.put("platbook_ingest_messages_given_back_total", &self.given_back);
        let (count, oldest) = in_flight.oldest();
        let lag_ms = oldest.map_or(0, |sent| now.0.saturating_sub(sent.0));
        page.put("platbook_ingest_polls", &self.polls);
        page.put("platbook_ingest_messages_held", count);
        page.put("platbook_ingest_messages_retrying", retrying);
        page.put("platbook_ingest_lag_seconds", lag_ms as f64 / 1_000.0);
        let in_flight = self.in_flight();
        page.put("platbook_ingest_queue_messages_waiting", &self.queue_waiting);
        page.put("platbook_ingest_queue_messages_in_flight", in_flight);
        page.put("platbook_ingest_queue_receives_max", &self.receives_max);
        self.poll_error.write(&mut page, "platbook_ingest_queue_unavailable");
        self.delete_refusal.write(&mut page, "platbook_ingest_queue_delete_refused");
        self.visibility_refusal.write(&mut page, "platbook_ingest_queue_visibility_refused");
        // A queue that cannot be read at all is one finding.
        let depth_error =
            if self.poll_error.is_set() { &LastError::default() } else { &self.depth_error };
        depth_error.write(&mut page, "platbook_ingest_queue_depth_unknown");
        let alarm = u8::from(in_flight >= IN_FLIGHT_ALARM);
        page.put("platbook_ingest_queue_in_flight_alarm", alarm);
        page
    }
}
