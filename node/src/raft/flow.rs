//! Flow control for a stream of pipelined appends.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::lease::SteadyMs;

/// Maximum appends in flight per stream. The receiver's queue is larger than this.
const APPENDS_IN_FLIGHT_MAX: usize = 32;
/// Sending pauses while this many bytes are in flight, which limits retransmission after a link
/// failure.
const BYTES_IN_FLIGHT: usize = 8 << 20;

/// State shared by the sending and receiving halves of a stream.
#[derive(Default)]
pub(super) struct Flow {
    /// The outstanding requests and their sizes, oldest first.
    waiting: Mutex<VecDeque<(Sent, usize)>>,
    ended: AtomicBool,
    /// Notified when a request is sent or the stream ends.
    changed: Notify,
    /// Notified when a response arrives.
    responded: Notify,
}

/// The term and send time of an outstanding request.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    pub(super) term: u64,
    pub(super) at: SteadyMs,
}

impl Flow {
    /// Waits until another request may be sent. Only the sending half waits.
    pub(super) async fn acquire(&self) {
        let is_full = || {
            let waiting = self.waiting();
            let bytes: usize = waiting.iter().map(|(_, bytes)| bytes).sum();
            waiting.len() >= APPENDS_IN_FLIGHT_MAX || bytes >= BYTES_IN_FLIGHT
        };
        while is_full() {
            self.responded.notified().await;
        }
    }

    /// Records a request. Must be called before the request is sent.
    pub(super) fn sent(&self, sent: Sent, bytes: usize) {
        self.waiting().push_back((sent, bytes));
        self.changed.notify_one();
    }

    /// Marks the end of the requests.
    pub(super) fn end(&self) {
        self.ended.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    pub(super) fn is_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Returns whether any request is outstanding.
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting().is_empty()
    }

    /// Waits until a request is sent or the stream ends. Only the receiving half may call this.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Removes and returns the oldest outstanding request when its response arrives.
    pub(super) fn responded(&self) -> Option<Sent> {
        let sent = self.waiting().pop_front();
        self.responded.notify_one();
        sent.map(|(sent, _)| sent)
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<(Sent, usize)>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use platbook_server::Clock;

    use super::*;
    use crate::raft::lease::Lease;

    #[test]
    fn requests_in_flight_are_limited_by_count_and_size() {
        let at = Lease::start(Clock::system(), false).now();
        for (bytes, most) in [(100, APPENDS_IN_FLIGHT_MAX), (BYTES_IN_FLIGHT / 2, 2)] {
            let flow = Flow::default();
            for _ in 0..most {
                assert!(flow.acquire().now_or_never().is_some(), "{bytes}");
                flow.sent(Sent { term: 1, at }, bytes);
            }
            assert!(flow.acquire().now_or_never().is_none(), "{bytes}");
            assert!(flow.responded().is_some());
            assert!(flow.acquire().now_or_never().is_some(), "{bytes}");
        }
    }
}
