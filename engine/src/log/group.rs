//! One Raft group's part of the shared log.

use std::ops::Range;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use platbook_protocol::{ReplicaId, ShardId};
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

use super::error::LogError;
use super::event::Event;
use super::index::GroupIndex;
use super::queue::{Op, Work};
use super::shared::Handle;
use super::tail::Tail;

/// Maximum size of a vote, in bytes.
pub(crate) const VOTE_BYTES_MAX: usize = 1024;

/// Term and index of an entry.
pub type EntryId = (u64, u64);

/// A callback invoked once, when the work has been synced or has failed.
pub type Flushed = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// Receives the result passed to a [`Flushed`] callback.
type Synced = oneshot::Receiver<Result<(), LogError>>;

fn synced() -> (Flushed, Synced) {
    let (sender, synced) = oneshot::channel();
    let done = move |result| {
        // The work is synced even if the caller has stopped waiting.
        let _ = sender.send(result);
    };
    (Box::new(done), synced)
}

/// One entry of a Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Term in which it was proposed.
    pub term: u64,
    /// The entry's index in the group's log.
    pub index: u64,
    /// The entry type, opaque to the log.
    pub kind: u8,
    /// Its content; opaque to the log.
    pub payload: Bytes,
}

/// A group's metadata, including submitted changes that are not synced yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// The last vote.
    pub vote: Option<Bytes>,
    /// The last entry that was purged.
    pub purged: Option<EntryId>,
    /// The last entry, or the last purged entry if none remains.
    pub last: Option<EntryId>,
}

/// The state of a group, shared by the writer and the group's handles.
pub(crate) struct Group {
    pub(crate) replica: ReplicaId,
    pub(crate) shard: ShardId,
    inner: Mutex<Inner>,
    durable: watch::Sender<Option<u64>>,
}

/// Invariant: every live entry of `view` is in `tail`, or else `index` holds that same entry.
pub(crate) struct Inner {
    /// The submitted state, which callers see.
    view: GroupState,
    /// The first live index, as submitted.
    first: u64,
    pub(crate) tail: Tail,
    /// The synced state, which survives a crash.
    pub(crate) index: GroupIndex,
    /// Number of unsynced truncations. While there are any, `index` may hold obsolete entries at
    /// indexes that have been reused.
    truncations: usize,
    removed: bool,
}

impl Inner {
    /// The greatest index such that the entries up to it are synced.
    fn durable(&self) -> Option<u64> {
        let synced = self.index.state().last.map(|(_, index)| index);
        let wanted = self.view.last.map(|(_, index)| index);
        // During a pending truncation, the synced entry at an index may be an obsolete one.
        let limit = if self.truncations == 0 { wanted } else { None };
        synced.min(limit)
    }

    fn term(&self, index: u64) -> Option<u64> {
        match self.tail.get(index) {
            Some(record) => Some(record.term),
            None => self.index.location(index).map(|location| location.term()),
        }
    }

    fn term_of_live(&self, replica: ReplicaId, index: u64) -> Result<u64, LogError> {
        self.term(index).ok_or(LogError::MissingIndex { replica, index })
    }

    /// The live indexes, as submitted.
    pub(crate) fn live(&self) -> Range<u64> {
        self.first..self.view.last.map_or(0, |(_, last)| last + 1)
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed
    }

    /// Whether the entry is live in the view.
    pub(crate) fn is_live(&self, (term, index): EntryId) -> bool {
        !self.removed && self.live().contains(&index) && self.term(index) == Some(term)
    }

    /// If any record can be evicted, returns the oldest record's stamp and the highest evictable
    /// index.
    pub(crate) fn evictable(&self) -> Option<(u64, u64)> {
        let durable = self.durable()?;
        (self.tail.first()? <= durable).then_some((self.tail.first_stamp()?, durable))
    }
}

/// Splits records into parts of about `bytes_max`. Empty input yields one empty part.
pub(crate) fn split(records: Vec<Record>, bytes_max: usize) -> Vec<Vec<Record>> {
    let (mut parts, mut part, mut bytes) = (Vec::new(), Vec::new(), 0);
    for record in records {
        if !part.is_empty() && bytes + record.payload.len() > bytes_max {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
        bytes += record.payload.len();
        part.push(record);
    }
    parts.push(part);
    parts
}

impl Group {
    pub(crate) fn new(
        replica: ReplicaId,
        shard: ShardId,
        index: GroupIndex,
        tail_bytes: Arc<AtomicUsize>,
    ) -> Group {
        let view = index.state().clone();
        let first = index.first();
        let tail = Tail::new(tail_bytes);
        let inner = Inner { view, first, tail, index, truncations: 0, removed: false };
        let durable = watch::Sender::new(inner.durable());
        Group { replica, shard, inner: Mutex::new(inner), durable }
    }

    pub(crate) fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("the group lock is not poisoned")
    }

    /// Applies newly synced events to the index.
    pub(crate) fn on_synced(&self, segment: u32, events: &[Event]) -> Result<(), &'static str> {
        let mut inner = self.inner();
        for event in events {
            inner.index.apply(segment, event)?;
            if let Event::Truncate(_) = event {
                inner.truncations -= 1;
            }
        }
        self.publish(&inner);
        Ok(())
    }

    fn publish(&self, inner: &Inner) {
        let durable = match inner.truncations {
            0 => inner.durable(),
            // The durable index was lowered when the truncation was submitted, and may rise only
            // once it is synced.
            _ => return,
        };
        self.durable.send_if_modified(|value| std::mem::replace(value, durable) != durable);
    }
}

/// A group's handle to the shared log. Clones share the group.
#[derive(Clone)]
pub struct GroupLog {
    pub(crate) group: Arc<Group>,
    pub(crate) handle: Arc<Handle>,
}

impl GroupLog {
    /// The group's replica.
    pub fn replica(&self) -> ReplicaId {
        self.group.replica
    }

    /// The shard that the replica is a copy of.
    pub fn shard(&self) -> ShardId {
        self.group.shard
    }

    /// Vote, purged and last entry as submitted so far.
    pub fn state(&self) -> GroupState {
        self.group.inner().view.clone()
    }

    /// Returns the size of the segment that holds entry `index` plus all newer segments, or `None`
    /// if the entry is not on disk. The entry is purged once this exceeds the log's size limit.
    pub fn disk_bytes_from(&self, index: u64) -> Option<u64> {
        let first = self.group.inner().index.location(index)?.segment;
        let sizes = self.handle.core.segments.sizes();
        Some(sizes.iter().filter(|(number, _)| *number >= first).map(|(_, bytes)| bytes).sum())
    }

    /// Returns the last entry of each term among the live entries in `range`, without reading the
    /// disk.
    pub fn term_ends(&self, range: Range<u64>) -> Result<Vec<EntryId>, LogError> {
        let inner = self.group.inner();
        let term_at = |index| inner.term_of_live(self.group.replica, index);
        let (mut ends, live) = (Vec::new(), inner.live());
        let (mut first, end) = (range.start.max(live.start), range.end.min(live.end));
        while first < end {
            // Terms never decrease, and a log can have millions of entries, so bisect.
            let (term, mut last, mut after) = (term_at(first)?, first, end);
            while last + 1 < after {
                let middle = last.midpoint(after);
                match term_at(middle)? == term {
                    true => last = middle,
                    false => after = middle,
                }
            }
            ends.push((term, last));
            first = last + 1;
        }
        Ok(ends)
    }

    /// Returns the reason that the log is poisoned, if any. Later appends were not persisted.
    pub fn fault(&self) -> Option<String> {
        self.handle.core.fault.borrow().clone()
    }

    /// Watches the highest index up to which all entries are synced, or `None` if there is none. A
    /// truncation lowers the value.
    pub fn durable_index(&self) -> watch::Receiver<Option<u64>> {
        self.group.durable.subscribe()
    }

    /// Appends records and returns once they are readable, waiting only for queue capacity.
    /// `flushed` is called when they are synced or the append fails.
    pub async fn append(&self, records: Vec<Record>, flushed: Flushed) {
        if let Err((error, flushed)) = self.try_append(records, flushed).await {
            flushed(Err(error));
        }
    }

    async fn try_append(
        &self,
        records: Vec<Record>,
        flushed: Flushed,
    ) -> Result<(), (LogError, Flushed)> {
        let bytes_max = self.handle.core.config.record_bytes_max();
        if let Some(bytes) = records.iter().map(|r| r.payload.len()).find(|b| *b > bytes_max) {
            return Err((LogError::TooLarge { bytes, bytes_max }, flushed));
        }
        let mut works = Vec::new();
        for records in split(records, bytes_max) {
            works.push(Work::Entries { records, moved: false });
        }
        let bytes = works.iter().map(Work::body_bytes).sum();
        let permit = match self.handle.core.queue.acquire(bytes).await {
            Ok(permit) => permit,
            Err(error) => return Err((error, flushed)),
        };
        let mut inner = self.group.inner();
        if let Err(error) = self.check_next(&inner, &works) {
            return Err((error, flushed));
        }
        let stamp = self.handle.core.next_stamp();
        for work in &works {
            let Work::Entries { records, .. } = work else { continue };
            for record in records {
                if inner.view.last.is_none() {
                    inner.first = record.index;
                }
                inner.view.last = Some((record.term, record.index));
                inner.tail.push(stamp, record.clone());
            }
        }
        let mut ops: Vec<Op> = works.into_iter().map(|work| self.op(work)).collect();
        let last = ops.last_mut().expect("there is at least one part");
        last.permit = Some(permit);
        last.done = Some(flushed);
        let pushed = self.handle.core.queue.push(ops);
        drop(inner);
        match pushed {
            Ok(()) => Ok(()),
            Err((error, mut ops)) => {
                let flushed = ops.pop().and_then(|op| op.done).expect("the value was set above");
                Err((error, flushed))
            }
        }
    }

    fn op(&self, work: Work) -> Op {
        Op { group: self.group.clone(), work, done: None, permit: None }
    }

    fn check_next(&self, inner: &Inner, works: &[Work]) -> Result<(), LogError> {
        let replica = self.group.replica;
        if inner.removed {
            return Err(LogError::Removed { replica });
        }
        let mut expected = inner.view.last.map(|(_, last)| last + 1);
        for work in works {
            let Work::Entries { records, .. } = work else { continue };
            for record in records {
                let found = record.index;
                match expected {
                    Some(expected) if expected != found => {
                        return Err(LogError::NotContiguous { replica, expected, found });
                    }
                    Some(_) | None => expected = Some(found + 1),
                }
            }
        }
        Ok(())
    }

    /// Saves the vote; resolves when it is synced.
    pub async fn save_vote(&self, vote: Bytes) -> Result<(), LogError> {
        if vote.len() > VOTE_BYTES_MAX {
            let bytes = vote.len();
            return Err(LogError::TooLarge { bytes, bytes_max: VOTE_BYTES_MAX });
        }
        let (done, synced) = synced();
        let work = Work::Vote(vote.clone());
        self.submit(work, Some(done), |inner| inner.view.vote = Some(vote)).await?;
        synced.await.unwrap_or(Err(LogError::Closed))
    }

    /// Removes the entries after `keep`, or all entries, and waits until the truncation is synced.
    ///
    /// A snapshot may be installed next, and the replica could not restart with both that snapshot
    /// and the conflicting entries on disk.
    pub async fn truncate_after(&self, keep: Option<u64>) -> Result<(), LogError> {
        let permit = self.handle.core.queue.acquire(Work::Truncate(None).body_bytes()).await?;
        match self.truncate(keep, permit)? {
            Some(synced) => synced.await.unwrap_or(Err(LogError::Closed)),
            None => Ok(()),
        }
    }

    /// Truncates the visible log and queues the record. Returns `None` if there is nothing to
    /// remove.
    fn truncate(
        &self,
        keep: Option<u64>,
        permit: OwnedSemaphorePermit,
    ) -> Result<Option<Synced>, LogError> {
        let replica = self.group.replica;
        let mut inner = self.group.inner();
        if inner.removed {
            return Err(LogError::Removed { replica });
        }
        let last = match keep {
            Some(keep) if inner.view.last.is_none_or(|(_, last)| last <= keep) => return Ok(None),
            Some(keep) if keep >= inner.first => Some((inner.term_of_live(replica, keep)?, keep)),
            // Purged entries are committed, so truncation stops at the purge point.
            Some(_) | None => inner.view.purged,
        };
        let end = last.map_or(inner.first, |(_, index)| index + 1);
        inner.tail.truncate(end);
        inner.view.last = last;
        inner.truncations += 1;
        let kept = last.map(|(_, index)| index);
        self.group.durable.send_if_modified(|value| {
            let falls = *value > kept;
            *value = kept.min(*value);
            falls
        });
        let (done, synced) = synced();
        let mut op = self.op(Work::Truncate(last));
        (op.permit, op.done) = (Some(permit), Some(done));
        self.handle.core.queue.push(vec![op]).map_err(|(error, _)| error)?;
        Ok(Some(synced))
    }

    /// Purges the entries up to `(term, index)`. The purge is visible immediately and is written in
    /// order, but this does not wait for the sync.
    pub async fn purge(&self, term: u64, index: u64) -> Result<(), LogError> {
        let id = (term, index);
        self.submit(Work::Purge(id), None, |inner| {
            if inner.view.purged.is_some_and(|(_, purged)| index <= purged) {
                return;
            }
            inner.view.purged = Some(id);
            inner.first = inner.first.max(index + 1);
            inner.tail.drop_before(index + 1);
            if inner.view.last.is_none_or(|(_, last)| last <= index) {
                inner.view.last = Some(id);
            }
        })
        .await
    }

    async fn submit(
        &self,
        work: Work,
        done: Option<Flushed>,
        change: impl FnOnce(&mut Inner),
    ) -> Result<(), LogError> {
        let permit = self.handle.core.queue.acquire(work.body_bytes()).await?;
        let mut inner = self.group.inner();
        if inner.removed {
            return Err(LogError::Removed { replica: self.group.replica });
        }
        change(&mut inner);
        let mut op = self.op(work);
        op.done = done;
        op.permit = Some(permit);
        self.handle.core.queue.push(vec![op]).map_err(|(error, _)| error)
    }

    /// Queues the group's removal after all its earlier work.
    pub(crate) fn remove(&self) -> Result<(), LogError> {
        let mut inner = self.group.inner();
        inner.removed = true;
        inner.tail.truncate(0);
        self.handle.core.queue.push(vec![self.op(Work::Remove)]).map_err(|(error, _)| error)
    }
}
