//! Tracks the messages between poll and delete, and their receipt handles, by message ID.
//!
//! Redelivery of an in-flight message only adds its new handle. All handles are deleted at the end,
//! because duplicates in the queue have separate handles and only the latest handle of each copy is
//! effective.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::TimeMs;
use platbook_server::trace::{Span, Traces};
use tokio::time::Instant;

use crate::queue::Received;

/// Maximum number of handles kept per message. The oldest are dropped first.
const HANDLES_MAX: usize = 8;
/// Maximum number of messages with a failure count.
const FAILING_MAX: usize = 100_000;
/// How long after a delivery its visibility can be extended: just under SQS's 12-hour limit.
const HIDDEN_MAX: Duration = Duration::from_secs(12 * 60 * 60 - 60);

/// The messages in flight.
#[derive(Debug, Default)]
pub(super) struct InFlight(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    entries: HashMap<String, Entry>,
    /// Failures of messages in this ingester. The queue's receive count is no substitute: it
    /// includes deliveries that failed for other reasons, here and in other ingesters.
    failures: HashMap<String, u32>,
}

#[derive(Debug)]
struct Entry {
    handles: Vec<String>,
    received: Instant,
    hidden_until: Instant,
    sent: TimeMs,
    /// The message's trace span, which ends when the entry is removed.
    span: Option<Span>,
}

impl InFlight {
    /// Adds a delivery that is hidden until `hidden_until`. False if the message is in flight
    /// already.
    pub(super) fn insert(&self, message: &Received, now: Instant, hidden_until: Instant) -> bool {
        let mut table = self.lock();
        let handle = message.receipt_handle.clone();
        if let Some(entry) = table.entries.get_mut(&message.message_id) {
            if entry.handles.len() == HANDLES_MAX {
                entry.handles.remove(0);
            }
            entry.handles.push(handle);
            entry.received = now;
            entry.hidden_until = hidden_until;
            return false;
        }
        let (handles, sent) = (vec![handle], message.sent);
        let entry = Entry { handles, received: now, hidden_until, sent, span: None };
        table.entries.insert(message.message_id.clone(), entry);
        true
    }

    /// Attaches a span that lasts until the message is removed.
    pub(super) fn trace(&self, message_id: &str, span: Span) {
        if let Some(entry) = self.lock().entries.get_mut(message_id) {
            entry.span = Some(span);
        }
    }

    /// The traces of these messages.
    pub(super) fn traces<'a>(&self, ids: impl Iterator<Item = &'a str>) -> Option<Traces> {
        let table = self.lock();
        let spans = ids.filter_map(|id| table.entries.get(id)?.span.as_ref());
        Traces::join(spans.map(Span::traces))
    }

    /// Removes a finished message and returns its handles.
    pub(super) fn finish(&self, message_id: &str) -> Vec<String> {
        let mut table = self.lock();
        table.failures.remove(message_id);
        table.entries.remove(message_id).map(|entry| entry.handles).unwrap_or_default()
    }

    /// Removes a message that will be redelivered and returns its handles.
    pub(super) fn release(&self, message_id: &str) -> Vec<String> {
        self.lock().entries.remove(message_id).map(|entry| entry.handles).unwrap_or_default()
    }

    /// Records a failure that the message may have caused and returns its failure count.
    pub(super) fn fail(&self, message_id: &str) -> u32 {
        let failures = &mut self.lock().failures;
        if failures.len() == FAILING_MAX && !failures.contains_key(message_id) {
            // Counts for messages that other ingesters finished would otherwise never be removed.
            // The remaining messages start again from zero.
            failures.clear();
        }
        let count = failures.entry(message_id.to_string()).or_default();
        *count = count.saturating_add(1);
        *count
    }

    /// Ids and newest handles of messages in flight that become visible before `until`.
    pub(super) fn due(&self, now: Instant, until: Instant) -> Vec<(String, String)> {
        let table = self.lock();
        let is_due = |entry: &Entry| {
            entry.hidden_until < until && now.duration_since(entry.received) < HIDDEN_MAX
        };
        let due = table.entries.iter().filter(|(_, entry)| is_due(entry));
        due.filter_map(|(id, entry)| Some((id.clone(), entry.handles.last()?.clone()))).collect()
    }

    /// Records the new end of a message's visibility timeout.
    pub(super) fn extend(&self, message_id: &str, hidden_until: Instant) {
        if let Some(entry) = self.lock().entries.get_mut(message_id) {
            entry.hidden_until = hidden_until;
        }
    }

    /// Removes all messages and returns their handles.
    pub(super) fn release_all(&self) -> Vec<String> {
        let entries = std::mem::take(&mut self.lock().entries);
        entries.into_values().flat_map(|entry| entry.handles).collect()
    }

    /// Returns when the queue accepted a message, which may be later than SNS did.
    pub(super) fn enqueued(&self, message_id: &str) -> Option<TimeMs> {
        self.lock().entries.get(message_id).map(|entry| entry.sent)
    }

    /// Number of messages in flight, and the time of the oldest.
    pub(super) fn oldest(&self) -> (usize, Option<TimeMs>) {
        let table = self.lock();
        (table.entries.len(), table.entries.values().map(|entry| entry.sent).min())
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        // No code under the lock can panic halfway through a change.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(handle: &str, receive_count: u32) -> Received {
        Received {
            message_id: "m".into(),
            receipt_handle: handle.into(),
            body: String::new(),
            sent: TimeMs(5),
            receive_count,
            attributes: Vec::new(),
        }
    }

    #[test]
    fn a_second_delivery_adds_its_handle_and_is_not_processed() {
        let (in_flight, now) = (InFlight::default(), Instant::now());
        assert!(in_flight.insert(&received("a", 1), now, now));
        assert!(!in_flight.insert(&received("b", 2), now, now));
        assert_eq!(in_flight.oldest(), (1, Some(TimeMs(5))));
        assert_eq!(in_flight.finish("m"), ["a", "b"]);
        assert!(in_flight.finish("m").is_empty());
        assert!(in_flight.insert(&received("c", 3), now, now), "a finished message may come again");
    }

    #[test]
    fn only_the_newest_handles_are_kept() {
        let (in_flight, now) = (InFlight::default(), Instant::now());
        for n in 0..20 {
            in_flight.insert(&received(&n.to_string(), n), now, now);
        }
        let handles = in_flight.finish("m");
        assert_eq!(handles.len(), HANDLES_MAX);
        assert_eq!(handles.last().map(String::as_str), Some("19"));
    }

    #[test]
    fn a_message_has_its_failures_counted_until_it_is_done() {
        let (in_flight, now) = (InFlight::default(), Instant::now());
        for count in 1..=3 {
            in_flight.insert(&received("a", count), now, now);
            assert_eq!(in_flight.fail("m"), count);
            in_flight.release("m");
        }
        in_flight.finish("m");
        assert_eq!(in_flight.fail("m"), 1);
    }

    #[test]
    fn failure_counts_use_bounded_memory() {
        let in_flight = InFlight::default();
        for n in 0..=FAILING_MAX {
            in_flight.fail(&n.to_string());
        }
        assert_eq!(in_flight.fail(&FAILING_MAX.to_string()), 2);
        assert_eq!(in_flight.fail("0"), 1, "its failures count from zero again");
    }

    #[test]
    fn a_message_is_due_before_it_becomes_visible_but_not_after_the_queues_limit() {
        let (in_flight, now) = (InFlight::default(), Instant::now());
        let second = Duration::from_secs(1);
        in_flight.insert(&received("a", 1), now, now + 10 * second);
        assert!(in_flight.due(now, now + 9 * second).is_empty());
        assert_eq!(in_flight.due(now, now + 11 * second).len(), 1);
        in_flight.extend("m", now + 30 * second);
        assert!(in_flight.due(now, now + 11 * second).is_empty());
        let late = now + Duration::from_secs(12 * 60 * 60);
        assert!(in_flight.due(late, late + second).is_empty());
        // The limit has passed, and the message is delivered again.
        in_flight.insert(&received("b", 2), late, late);
        assert_eq!(in_flight.due(late, late + second), [("m".to_string(), "b".to_string())]);
    }
}
