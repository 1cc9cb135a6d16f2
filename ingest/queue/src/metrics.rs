//! The metrics of the feed server.

use platbook_server::metrics::{Counter, Page};

use super::service::OpenQueue;

/// Counters of a feed server.
#[derive(Debug, Default)]
pub(super) struct Metrics {
    pub(super) accepted: Counter,
    pub(super) delivered: Counter,
    pub(super) deleted: Counter,
    /// Bytes of the log that were skipped at startup.
    pub(super) damaged_bytes: u64,
}

impl Metrics {
    /// Renders the page served at `GET /metrics`.
    pub(super) fn page<'a>(
        &self,
        queues: impl Iterator<Item = &'a OpenQueue>,
        now: platbook_protocol::TimeMs,
    ) -> Page {
        let mut page = Page::default();
        page.put("platbook_feed_messages_accepted_total", &self.accepted);
        page.put("platbook_feed_messages_delivered_total", &self.delivered);
        page.put("platbook_feed_messages_deleted_total", &self.deleted);
        page.put("platbook_feed_damaged_bytes", self.damaged_bytes);
        let (mut waiting, mut in_flight) = (0, 0);
        for queue in queues {
            let depth = queue.lock().queue.depth(now);
            waiting += depth.waiting + depth.delayed;
            in_flight += depth.in_flight;
        }
        page.put("platbook_feed_messages_waiting", waiting);
        page.put("platbook_feed_messages_in_flight", in_flight);
        page
    }
}
