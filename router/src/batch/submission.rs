//! The items that one request submits to a batcher, and their results.
//!
//! Each item is queued, in exactly one batch, or done. Once a request times out or is cancelled,
//! its unsent items have had no effect and are never sent. A batch is still retried on behalf of
//! the other requests, so it checks before each attempt which of them are waiting.

use std::sync::{Arc, Mutex, MutexGuard};

use platbook_protocol::ShardId;
use platbook_server::trace::Traces;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::Instant;

use crate::error::Failure;
use crate::nodes::PossibleEffect;

enum Slot<I, A> {
    Queued(I),
    Sent(Arc<PossibleEffect>),
    Done(Result<A, Failure>),
}

struct State<I, A> {
    slots: Vec<Slot<I, A>>,
    open: usize,
}

/// Items for one shard, shared by the request and the batcher.
pub(crate) struct Submission<I, A> {
    state: Mutex<State<I, A>>,
    responded: Notify,
    deadline: Instant,
    shard: ShardId,
    traces: Option<Traces>,
    /// Reserved queue capacity, released when the submission is dropped.
    _permit: OwnedSemaphorePermit,
}

impl<I, A> Submission<I, A> {
    /// Creates a submission that must complete by `deadline`.
    pub(crate) fn new(
        shard: ShardId,
        items: Vec<I>,
        deadline: Instant,
        permit: OwnedSemaphorePermit,
    ) -> Submission<I, A> {
        let open = items.len();
        let slots = items.into_iter().map(Slot::Queued).collect();
        let state = Mutex::new(State { slots, open });
        let traces = Traces::current();
        Submission { state, responded: Notify::new(), deadline, shard, traces, _permit: permit }
    }

    /// The traces of the request.
    pub(crate) fn traces(&self) -> Option<Traces> {
        self.traces.clone()
    }

    /// Returns the request's deadline.
    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Takes an item to send it; `None` if its request has given up.
    pub(crate) fn start(&self, index: usize, effect: &Arc<PossibleEffect>) -> Option<I> {
        let mut state = self.lock();
        let slot = state.slots.get_mut(index)?;
        match std::mem::replace(slot, Slot::Sent(effect.clone())) {
            Slot::Queued(item) => Some(item),
            other @ (Slot::Sent(_) | Slot::Done(_)) => {
                *slot = other;
                None
            }
        }
    }

    /// Whether the request still waits for an item that was sent.
    pub(crate) fn is_waiting(&self, index: usize) -> bool {
        matches!(self.lock().slots.get(index), Some(Slot::Sent(_)))
    }

    /// Stores the result of an item, unless its request has given up.
    pub(crate) fn finish(&self, index: usize, result: Result<A, Failure>) {
        let mut state = self.lock();
        if let Some(slot @ Slot::Sent(_)) = state.slots.get_mut(index) {
            *slot = Slot::Done(result);
            state.open -= 1;
            if state.open == 0 {
                self.responded.notify_one();
            }
        }
    }

    /// Waits for all results or for the deadline. Must be called only once.
    pub(crate) async fn wait(&self) -> Vec<Result<A, Failure>> {
        let ended = CancelGuard(self);
        // On timeout, `give_up` produces a result for each outstanding item.
        let _elapsed = tokio::time::timeout_at(self.deadline, self.responded.notified()).await;
        ended.0.give_up()
    }

    /// Ends the submission: an item that was not sent never will be.
    fn give_up(&self) -> Vec<Result<A, Failure>> {
        let shard = self.shard;
        // The lock covers the decision: an attempt that starts now has either marked its items as
        // sent, or finds that the request no longer waits.
        let mut state = self.lock();
        let slots = std::mem::take(&mut state.slots);
        let conclude = |slot| match slot {
            Slot::Done(result) => result,
            Slot::Sent(effect) if effect.is_possible() => {
                Err(Failure::Unknown { shard, reason: "the deadline passed".into() })
            }
            Slot::Sent(_) => {
                Err(Failure::Unavailable { shard, reason: "no leader before the deadline".into() })
            }
            Slot::Queued(_) => {
                Err(Failure::Unavailable { shard, reason: "queued until the deadline".into() })
            }
        };
        slots.into_iter().map(conclude).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State<I, A>> {
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// Cancels the submission on drop.
struct CancelGuard<'a, I, A>(&'a Submission<I, A>);

impl<I, A> Drop for CancelGuard<'_, I, A> {
    fn drop(&mut self) {
        self.0.lock().slots.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::Semaphore;

    use super::*;

    const SHARD: ShardId = ShardId(1);

    fn submission(items: Vec<u32>) -> Submission<u32, u32> {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        Submission::new(SHARD, items, Instant::now() + Duration::from_millis(1), permit)
    }

    #[tokio::test(start_paused = true)]
    async fn after_the_deadline_unsent_items_had_no_effect_and_sent_ones_are_unknown() {
        let submission = submission(vec![10, 11, 12, 13]);
        let (open, closed) =
            (Arc::new(PossibleEffect::default()), Arc::new(PossibleEffect::default()));
        open.set(true);
        assert_eq!(submission.start(0, &open), Some(10));
        assert_eq!(submission.start(1, &closed), Some(11));
        assert_eq!(submission.start(2, &open), Some(12));
        submission.finish(2, Ok(99));
        let results = submission.wait().await;
        assert!(results[0].as_ref().is_err_and(Failure::is_unknown));
        assert!(matches!(results[1], Err(Failure::Unavailable { .. })));
        assert_eq!(results[2], Ok(99));
        assert!(matches!(results[3], Err(Failure::Unavailable { .. })));
        assert_eq!(submission.start(3, &open), None, "a cancelled item is never sent");
        submission.finish(0, Ok(1));
    }

    /// Regression test for simulation seed 301. A batch was retried for other requests after one
    /// request had reported no effect, so a rejected delete was applied.
    #[tokio::test(start_paused = true)]
    async fn an_item_that_was_refused_between_two_attempts_is_not_in_the_next_one() {
        let submission = submission(vec![10]);
        let effect = Arc::new(PossibleEffect::default());
        assert_eq!(submission.start(0, &effect), Some(10));
        assert!(submission.is_waiting(0));
        assert!(matches!(submission.wait().await[0], Err(Failure::Unavailable { .. })));
        effect.set(true);
        assert!(!submission.is_waiting(0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_request_is_not_sent() {
        let submission = submission(vec![10]);
        {
            let waiting = submission.wait();
            tokio::pin!(waiting);
            assert!(futures_util::poll!(waiting.as_mut()).is_pending());
        }
        assert_eq!(submission.start(0, &Arc::new(PossibleEffect::default())), None);
    }
}
