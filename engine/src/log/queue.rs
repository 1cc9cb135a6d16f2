//! The writer's FIFO queue, bounded by total bytes.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::error::LogError;
use super::event;
use super::group::{EntryId, Flushed, Group, Record};
use super::layout::RECORD_HEADER;

/// A write requested by a group.
pub(crate) enum Work {
    Entries { records: Vec<Record>, moved: bool },
    Vote(Bytes),
    Truncate(Option<EntryId>),
    Purge(EntryId),
    Remove,
}

impl Work {
    /// Bytes of its records in a round.
    pub(crate) fn body_bytes(&self) -> usize {
        match self {
            Work::Entries { records, .. } => {
                records.iter().map(|r| RECORD_HEADER + r.payload.len()).sum()
            }
            Work::Vote(vote) => RECORD_HEADER + vote.len(),
            Work::Truncate(_) | Work::Purge(_) | Work::Remove => RECORD_HEADER,
        }
    }

    /// Returns the number of records.
    pub(crate) fn records(&self) -> u32 {
        match self {
            Work::Entries { records, .. } => records.len() as u32,
            Work::Vote(_) | Work::Truncate(_) | Work::Purge(_) | Work::Remove => 1,
        }
    }

    /// Returns an upper bound on the resulting growth of the segment footer.
    pub(crate) fn footer_bytes(&self) -> usize {
        match self {
            Work::Entries { records, .. } => event::footer_growth(records.len(), 0),
            Work::Vote(vote) => event::footer_growth(0, vote.len()),
            Work::Truncate(_) | Work::Purge(_) | Work::Remove => event::footer_growth(0, 0),
        }
    }
}

/// A unit of work, which is never split across rounds.
pub(crate) struct Op {
    pub(crate) group: Arc<Group>,
    pub(crate) work: Work,
    pub(crate) done: Option<Flushed>,
    /// Queue capacity, released once the work is synced.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
}

impl Op {
    /// Releases the queue capacity and invokes the completion callback.
    pub(crate) fn finish(self, result: Result<(), LogError>) {
        drop(self.permit);
        if let Some(done) = self.done {
            done(result);
        }
    }
}

/// The result of taking work from the queue.
pub(crate) enum Taken {
    Ops(VecDeque<Op>),
    /// The queue is closed and empty. `marked` indicates a clean shutdown.
    Closed {
        marked: bool,
    },
}

struct State {
    ops: VecDeque<Op>,
    closed: Option<LogError>,
    marked: bool,
}

/// The queue between all groups and the one writer.
pub(crate) struct Queue {
    state: Mutex<State>,
    wake: Notify,
    capacity: Arc<Semaphore>,
    capacity_bytes: u32,
}

impl Queue {
    pub(crate) fn new(bytes_max: usize) -> Queue {
        let capacity_bytes = u32::try_from(bytes_max).expect("checked by the configuration");
        Queue {
            state: Mutex::new(State { ops: VecDeque::new(), closed: None, marked: false }),
            wake: Notify::new(),
            capacity: Arc::new(Semaphore::new(bytes_max)),
            capacity_bytes,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the queue lock is not poisoned")
    }

    fn closed(&self) -> LogError {
        self.state().closed.clone().unwrap_or(LogError::Closed)
    }

    /// Waits for capacity. Work that is larger than the queue reserves all of it.
    pub(crate) async fn acquire(&self, bytes: usize) -> Result<OwnedSemaphorePermit, LogError> {
        let wanted = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.capacity_bytes);
        self.capacity.clone().acquire_many_owned(wanted).await.map_err(|_| self.closed())
    }

    /// Reserves capacity if it is available immediately.
    pub(crate) fn try_acquire(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let wanted = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.capacity_bytes);
        self.capacity.clone().try_acquire_many_owned(wanted).ok()
    }

    /// Enqueues work, or returns it with an error if the queue is closed.
    pub(crate) fn push(&self, ops: Vec<Op>) -> Result<(), (LogError, Vec<Op>)> {
        let mut state = self.state();
        if let Some(error) = &state.closed {
            return Err((error.clone(), ops));
        }
        state.ops.extend(ops);
        drop(state);
        self.wake.notify_one();
        Ok(())
    }

    /// Waits for work and dequeues up to about `bytes_max` bytes of it.
    pub(crate) async fn take(&self, bytes_max: usize) -> Taken {
        loop {
            if let Some(taken) = self.take_now(bytes_max) {
                return taken;
            }
            self.wake.notified().await;
        }
    }

    fn take_now(&self, bytes_max: usize) -> Option<Taken> {
        let mut state = self.state();
        let (mut count, mut bytes) = (0, 0);
        for op in &state.ops {
            bytes += op.work.body_bytes();
            if count > 0 && bytes > bytes_max {
                break;
            }
            count += 1;
        }
        if count > 0 {
            return Some(Taken::Ops(state.ops.drain(..count).collect()));
        }
        state.closed.as_ref().map(|_| Taken::Closed { marked: state.marked })
    }

    /// Closes the queue. Work that is already queued is still written.
    pub(crate) fn close(&self, marked: bool) {
        let mut state = self.state();
        if state.closed.is_none() {
            state.closed = Some(LogError::Closed);
            state.marked = marked;
        }
        drop(state);
        self.capacity.close();
        self.wake.notify_one();
    }

    /// Closes the queue with an error and returns the unwritten work.
    pub(crate) fn fail(&self, error: LogError) -> Vec<Op> {
        let mut state = self.state();
        state.closed = Some(error);
        state.marked = false;
        let ops = state.ops.drain(..).collect();
        drop(state);
        self.capacity.close();
        self.wake.notify_one();
        ops
    }
}
