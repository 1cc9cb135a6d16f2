//! The per-shard handle, which applies entries and reads registers, rows and ZIP totals.
//!
//! Reads see the last applied batch. The caller is responsible for any freshness guarantee.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, RwLock, TryLockError};

use platbook_protocol::coordination::Coordination;
use platbook_protocol::future::shard_times::ShardTimes;
use platbook_protocol::late::Received;
use platbook_protocol::map::ShardMap;
use platbook_protocol::register::Register;
use platbook_protocol::rpc::{RowView, ZipState};
use platbook_protocol::time::Horizons;
use platbook_protocol::{ReplicaId, Seq, ShardId, SlotRange, Zip};
use tokio::sync::watch;

use super::apply::ApplyBatch;
use super::capture::CaptureSlot;
use super::contents::ZIP_LOST;
use super::contents::condemned::Condemned;
use super::contents::doubt::Doubt;
use super::contents::ledger::{Ledger, is_zip_lost};
use super::db::{Batch, Db, MayWait, Snapshot};
use super::headcount::Counter;
use super::key::{self, Key};
use super::layout::LayoutError;
use super::node::Shared;
use super::prefetch::{Prefetcher, Reach};
use super::value::map;
use super::value::register::RegisterRecord;
use super::value::row::{RowRecord, TotalsByZip, ZipTotals, decode_migration};
use super::value::state::{Membership, State, decode_replica, encode_replica};
use super::working_set::WorkingSet;
use super::{AppliedState, Entry, Position, Reply};
use crate::error::StoreError;

/// The state of one shard on this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ShardStore {
    pub(super) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) shared: Arc<Shared>,
    pub(super) shard: ShardId,
    /// The shard's initial slots, used until its state records a split.
    given: Option<SlotRange>,
    pub(super) replica: ReplicaId,
    /// Held while entries are applied or a snapshot is installed.
    writing: Mutex<Lifecycle>,
    shown: RwLock<VisibleState>,
    /// A cache of stored ZIP totals for the write path.
    pub(super) totals: Mutex<TotalsByZip>,
    pub(super) counter: Counter,
    prefetcher: Prefetcher,
    pub(super) doubt: Doubt,
    pub(super) capture: CaptureSlot,
    /// Publishes the last applied change to waiting consumers.
    newest: watch::Sender<Seq>,
}

/// Whether the shard may still be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lifecycle {
    Alive,
    /// The replica was deleted, and another may now own its key ranges.
    Destroyed,
}

/// The state after the last batch that was written.
#[derive(Clone, Debug, Default)]
struct VisibleState {
    state: State,
    membership: Option<Membership>,
    ledger: Arc<Ledger>,
}

impl Inner {
    pub(super) fn open(
        shared: Arc<Shared>,
        shard: ShardId,
        given: Option<SlotRange>,
        replica: ReplicaId,
    ) -> Result<Inner, StoreError> {
        let owner = Key::Replica(shard);
        match read(&shared.db, &owner, decode_replica)? {
            Some(found) if found != replica => {
                return Err(StoreError::WrongReplica { shard, found, wanted: replica });
            }
            Some(_) => {}
            None => {
                // This write is flushed no later than any entry that is applied afterwards.
                let mut batch = Batch::default();
                batch.put(&owner.encode(), &encode_replica(replica));
                shared.db.write(batch)?;
            }
        }
        let shown = load(&shared.db, shard)?;
        let doubt = Doubt::new(shard);
        if let Err(LayoutError::Contradiction { what }) = shown.ledger.verify(shown.state.contents)
        {
            doubt.raise(what);
        } else if Condemned::within(&shared, shard, replica).is_damaged()? {
            doubt.raise("it was found damaged before the node restarted");
        }
        let newest = watch::Sender::new(shown.state.seq);
        let counter = Counter::new(shown.state.position.is_none());
        let (shown, writing) = (RwLock::new(shown), Mutex::new(Lifecycle::Alive));
        let totals = Mutex::default();
        let prefetcher = Prefetcher::new(!shared.is_simulated());
        Ok(Inner {
            shared,
            shard,
            given,
            replica,
            writing,
            shown,
            totals,
            counter,
            prefetcher,
            doubt,
            capture: CaptureSlot::default(),
            newest,
        })
    }

    pub(super) fn db(&self) -> &Db {
        &self.shared.db
    }

    /// The slots that the shard has now; `None` for the system shard.
    pub(super) fn slots(&self) -> Option<SlotRange> {
        self.slots_in(&self.shown.read().unwrap_or_else(PoisonError::into_inner).state)
    }

    /// Returns the shard's slots according to `state`.
    pub(super) fn slots_in(&self, state: &State) -> Option<SlotRange> {
        state.split.map(|split| split.slots).or(self.given)
    }

    /// Applies entries if that is possible without blocking.
    fn apply_at_once(&self, entries: &[Entry]) -> Result<Vec<Reply>, StoreError> {
        let life = match self.writing.try_lock() {
            Ok(life) => life,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(StoreError::WouldBlock),
        };
        let is_captured = |entry: &Entry| self.capture.wants(entry.position.index);
        match *life {
            Lifecycle::Alive if entries.iter().any(is_captured) => Err(StoreError::WouldBlock),
            // Starting a flush can block on a previous one.
            Lifecycle::Alive if self.shared.flush_is_due() => Err(StoreError::WouldBlock),
            Lifecycle::Alive if entries.iter().any(Entry::is_split) => Err(StoreError::WouldBlock),
            Lifecycle::Alive => self.apply(entries, MayWait::No, WorkingSet::default()),
            Lifecycle::Destroyed => Err(StoreError::Destroyed { shard: self.shard }),
        }
    }

    /// Runs `write` under the shard's write lock.
    pub(super) fn write_alone<T>(
        &self,
        write: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let life = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        match *life {
            Lifecycle::Alive => write(),
            Lifecycle::Destroyed => Err(StoreError::Destroyed { shard: self.shard }),
        }
    }

    /// Deletes the stored state and rejects further writes through this handle.
    pub(super) fn destroy(&self) -> Result<(), StoreError> {
        let mut life = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if *life == Lifecycle::Alive {
            *life = Lifecycle::Destroyed;
            destroy(self.db(), self.shard, self.slots())?;
            self.reload()?;
            self.shared.forget(self);
        }
        Ok(())
    }

    /// Reloads the cached state after the stored state was replaced.
    pub(super) fn reload(&self) -> Result<(), StoreError> {
        let (before, shown) = (self.slots(), load(self.db(), self.shard)?);
        let newest = shown.state.seq;
        self.totals.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.counter.reset();
        *self.shown.write().unwrap_or_else(PoisonError::into_inner) = shown;
        self.tell_newest(newest);
        if self.slots() != before {
            self.shared.splits.send_modify(|count| *count += 1);
        }
        Ok(())
    }

    fn tell_newest(&self, seq: Seq) {
        self.newest.send_if_modified(|newest| std::mem::replace(newest, seq) != seq);
    }

    fn apply(
        &self,
        entries: &[Entry],
        may_wait: MayWait,
        prefetched: WorkingSet<'_>,
    ) -> Result<Vec<Reply>, StoreError> {
        let VisibleState { state: before, ledger, .. } = self.shown();
        let mut known = self.totals.lock().unwrap_or_else(PoisonError::into_inner);
        let stored = (&*known, &*ledger);
        let mut applying =
            ApplyBatch::new((self.shard, self.slots()), self.db(), before, stored, may_wait);
        applying.use_prefetched(prefetched);
        let applied = entries
            .iter()
            .map(|entry| applying.entry(entry))
            .collect::<Result<Vec<Reply>, StoreError>>()
            .inspect_err(|error| {
                if let StoreError::Corrupt { source: LayoutError::Contradiction { what }, .. } =
                    error
                {
                    self.doubt.raise(what);
                }
            })?;
        let outcome = applying.finish()?;
        if outcome.has_lost_zip {
            self.doubt.raise(ZIP_LOST);
        }
        let batch_bytes = outcome.batch.bytes() as u64;
        self.db().write_with(may_wait, outcome.batch)?;
        known.extend(outcome.totals);
        self.counter.on_applied(&outcome.headcounts);
        self.prefetcher.on_applied(outcome.admissions, outcome.suspicions);
        {
            let mut shown = self.shown.write().unwrap_or_else(PoisonError::into_inner);
            shown.state = outcome.state;
            shown.ledger = Arc::new(outcome.ledger);
            if let Some(membership) = outcome.membership {
                shown.membership = Some(membership);
            }
        }
        self.tell_newest(outcome.state.seq);
        let totals = &self.shared.totals;
        let changes = outcome.state.seq.0 - before.seq.0;
        totals.batches.fetch_add(1, Ordering::Relaxed);
        totals.batch_bytes.fetch_add(batch_bytes, Ordering::Relaxed);
        totals.entries.fetch_add(entries.len() as u64, Ordering::Relaxed);
        totals.operations.fetch_add(outcome.operations, Ordering::Relaxed);
        totals.changes.fetch_add(changes, Ordering::Relaxed);
        self.shared.on_applied(entries.len() as u64, outcome.operations, may_wait)?;
        Ok(applied)
    }

    /// The state after the last batch.
    pub(super) fn shown_state(&self) -> State {
        self.shown.read().unwrap_or_else(PoisonError::into_inner).state
    }

    /// Publishes the state of a batch that has been written.
    pub(super) fn show(&self, state: State, ledger: Ledger) {
        let mut shown = self.shown.write().unwrap_or_else(PoisonError::into_inner);
        shown.state = state;
        shown.ledger = Arc::new(ledger);
    }

    /// The ledger after the last batch.
    pub(super) fn ledger(&self) -> Arc<Ledger> {
        self.shown().ledger
    }

    fn shown(&self) -> VisibleState {
        self.shown.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl ShardStore {
    /// The shard.
    pub fn id(&self) -> ShardId {
        self.inner.shard
    }

    /// Returns the shard's metadata as of the last applied entry.
    pub fn applied(&self) -> AppliedState {
        let VisibleState { state, membership, .. } = self.inner.shown();
        AppliedState {
            position: state.position,
            membership: membership.map(|m| (m.position, m.bytes)),
            seq: state.seq,
            horizon: state.horizon,
            floor: state.floor,
            register_horizon: state.register_horizon,
            quarantine_count: state.quarantine_count,
            quarantine_bytes: state.quarantine_bytes,
            dictionary: state.dictionary,
        }
    }

    /// Returns the times that decide what has expired.
    pub fn horizons(&self) -> Horizons {
        self.inner.shown_state().horizons()
    }

    /// Returns the times of a shard, or `None` below format level 8.
    pub fn times(&self) -> Option<ShardTimes> {
        self.inner.shown_state().times
    }

    /// Returns the last flushed position, from which recovery would replay. The log must retain
    /// every later entry.
    pub fn flushed(&self) -> Result<Option<Position>, StoreError> {
        let key = Key::State(self.inner.shard);
        let Some(value) = self.inner.db().get_persisted(&key.encode())? else { return Ok(None) };
        let state = State::decode(&value).map_err(|source| key.corrupt(source))?;
        Ok(state.position)
    }

    /// Applies committed entries and returns one result for each. The entries form one atomic batch
    /// unless they include a split or the replica is being compared. Calls block and are
    /// serialised.
    ///
    /// # Errors
    ///
    /// A batch that fails to apply has no visible effect. After any error, the shard must stop.
    pub fn apply(&self, entries: &[Entry]) -> Result<Vec<Reply>, StoreError> {
        self.inner.write_alone(|| {
            let mut applied = Vec::with_capacity(entries.len());
            // A split changes the slots, so the entries after it need a new batch.
            let capture = &self.inner.capture;
            let share_batch = |a: &Entry, b: &Entry| {
                !a.is_split() && !b.is_split() && !capture.wants(a.position.index)
            };
            for entries in entries.chunk_by(share_batch) {
                applied.extend(match entries {
                    [entry] if entry.is_split() => vec![self.inner.split(entry)?],
                    entries => {
                        let apply = |values| self.inner.apply(entries, MayWait::Yes, values);
                        let has_all_metadata = self.inner.ledger().has_all_metadata();
                        let reach = Reach { slots: self.inner.slots(), has_all_metadata };
                        self.inner.prefetcher.run(self.inner.db(), entries, reach, apply)?
                    }
                });
                if let Some(last) = entries.last() {
                    capture.on_applied(self.inner.db(), last.position.index);
                }
            }
            Ok(applied)
        })
    }

    /// Applies entries without blocking, or fails with [`StoreError::WouldBlock`] and has no
    /// effect.
    pub fn apply_at_once(&self, entries: &[Entry]) -> Result<Vec<Reply>, StoreError> {
        self.inner.apply_at_once(entries)
    }

    /// Returns a receiver for the sequence number of the last applied change.
    pub fn newest_change(&self) -> watch::Receiver<Seq> {
        self.inner.newest.subscribe()
    }

    /// Returns a listing's register, or `None` if it never existed or has been collected.
    pub fn register(&self, id: &str) -> Result<Option<Register>, StoreError> {
        self.with(MayWait::Yes).register(id)
    }

    /// Returns the message that has decided an unsettled register, with its send time.
    pub fn deciding_message(&self, id: &str) -> Result<Option<Received>, StoreError> {
        let record = read(self.inner.db(), &Key::Register(id), RegisterRecord::decode)?;
        Ok(record.and_then(|RegisterRecord { register, trail, .. }| {
            Some(trail.date(Coordination::finishing(&register)?.message()))
        }))
    }

    /// Returns a row. The summary and frame are included only if `with_body` is set.
    pub fn row(&self, zip: Zip, id: &str, with_body: bool) -> Result<Option<RowView>, StoreError> {
        self.with(MayWait::Yes).row(zip, id, with_body)
    }

    /// Returns a handle for blocking or non-blocking point lookups.
    pub fn with(&self, may_wait: MayWait) -> Lookup<'_> {
        Lookup { db: self.inner.db(), may_wait }
    }

    /// Returns the shard's current slots.
    pub fn slots(&self) -> Option<SlotRange> {
        self.inner.slots()
    }

    /// Returns the last change before the latest split that involved this shard, if any.
    pub fn last_split(&self) -> Option<Seq> {
        self.inner.shown_state().split.map(|split| split.parted)
    }

    /// Reads a ZIP's totals and the shard's sequence number from one snapshot.
    pub fn zip_state(&self, zip: Zip) -> Result<ZipState, StoreError> {
        zip_state_at(&self.inner.db().snapshot(), &self.inner, zip)
    }

    /// The cluster's map (system shard); `None` while the cluster is not formed.
    pub fn map(&self) -> Result<Option<ShardMap>, StoreError> {
        read(self.inner.db(), &Key::Map(self.inner.shard), map::decode)
    }

    /// Returns a compression dictionary from the system shard.
    pub fn dictionary(&self, id: u32) -> Result<Option<Vec<u8>>, StoreError> {
        let key = Key::Dictionary(self.inner.shard, id);
        read(self.inner.db(), &key, map::decode_opaque)
    }

    /// The id of the newest dictionary (system shard); 0 before the first.
    pub fn latest_dictionary(&self) -> u32 {
        self.inner.shown().state.dictionary
    }

    /// A setting (system shard).
    pub fn setting(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        read(self.inner.db(), &Key::Setting(self.inner.shard, name), map::decode_opaque)
    }

    /// Returns whether the migration to metadata keys has visited every row.
    pub fn is_migrated(&self) -> Result<bool, StoreError> {
        let next = read(self.inner.db(), &Key::Migration(self.inner.shard), decode_migration)?;
        Ok(next.is_some_and(|next| next.is_empty()))
    }

    /// Returns the approximate size of the shard on disk.
    pub fn file_bytes(&self) -> u64 {
        self.inner.db().file_bytes(&key::ranges_of(self.inner.shard, self.inner.slots()))
    }

    /// Durably deletes the replica's state. This handle can no longer apply entries, and the shard
    /// can be reopened for another replica.
    pub fn destroy(&self) -> Result<(), StoreError> {
        self.inner.destroy()
    }
}

/// Looks up single keys.
#[derive(Clone, Copy, Debug)]
pub struct Lookup<'a> {
    db: &'a Db,
    may_wait: MayWait,
}

impl Lookup<'_> {
    /// As [`ShardStore::register`].
    pub fn register(&self, id: &str) -> Result<Option<Register>, StoreError> {
        let record = self.get(&Key::Register(id), RegisterRecord::decode)?;
        Ok(record.map(|record| record.register))
    }

    /// As [`ShardStore::row`].
    pub fn row(&self, zip: Zip, id: &str, with_body: bool) -> Result<Option<RowView>, StoreError> {
        let state = |value: &[u8]| Ok(RowRecord::decode_metadata(value)?.0.row);
        if !with_body && let Some(row) = self.get(&Key::RowMetadata(zip, id), state)? {
            return Ok(Some(RowView { row, summary: Vec::new(), frame: Vec::new() }));
        }
        self.get(&Key::Row(zip, id), |value| {
            let (record, frame) = RowRecord::decode(value)?;
            let (summary, frame) = match with_body {
                true => (record.summary.to_vec(), frame.to_vec()),
                false => (Vec::new(), Vec::new()),
            };
            Ok(RowView { row: record.row, summary, frame })
        })
    }

    fn get<T>(
        &self,
        key: &Key<'_>,
        decode: impl Fn(&[u8]) -> Result<T, LayoutError>,
    ) -> Result<Option<T>, StoreError> {
        let found = self.db.get_cached(self.may_wait, &key.encode(), decode)?;
        found.transpose().map_err(|source| key.corrupt(source))
    }
}

/// Removes both key ranges of a shard, durably.
pub(super) fn destroy(db: &Db, shard: ShardId, slots: Option<SlotRange>) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    for range in key::ranges_of(shard, slots) {
        batch.delete_range(&range.lower, &range.upper);
    }
    db.write(batch)?;
    db.flush()
}

/// The totals of a ZIP in a snapshot.
pub(super) fn zip_state_at(
    snapshot: &Snapshot,
    inner: &Inner,
    zip: Zip,
) -> Result<ZipState, StoreError> {
    let shard = inner.shard;
    let totals = read_at(snapshot, &Key::Zip(zip), ZipTotals::decode)?;
    let state = read_at(snapshot, &Key::State(shard), State::decode)?.unwrap_or_default();
    if totals.is_none() && state.contents.is_some() {
        let exists = |key: &Key<'_>| Ok(snapshot.get(&key.encode(), |_| ())?.is_some());
        inner.doubt.require(!is_zip_lost(shard, zip, exists)?, ZIP_LOST)?;
    }
    let ZipTotals { count, bytes, seq } = totals.unwrap_or_default();
    Ok(ZipState { count, bytes, seq, shard_seq: state.seq })
}

/// Reads and decodes the current value of a key.
pub(super) fn read<T>(
    db: &Db,
    key: &Key<'_>,
    decode: impl FnOnce(&[u8]) -> Result<T, LayoutError>,
) -> Result<Option<T>, StoreError> {
    let found = db.get(&key.encode(), decode)?;
    found.transpose().map_err(|source| key.corrupt(source))
}

/// Reads and decodes a value from a snapshot.
pub(super) fn read_at<T>(
    snapshot: &Snapshot,
    key: &Key<'_>,
    decode: impl FnOnce(&[u8]) -> Result<T, LayoutError>,
) -> Result<Option<T>, StoreError> {
    let found = snapshot.get(&key.encode(), decode)?;
    found.transpose().map_err(|source| key.corrupt(source))
}

fn load(db: &Db, shard: ShardId) -> Result<VisibleState, StoreError> {
    Ok(VisibleState {
        state: read(db, &Key::State(shard), State::decode)?.unwrap_or_default(),
        membership: read(db, &Key::Membership(shard), Membership::decode)?,
        ledger: Arc::new(Ledger::load(&db.snapshot(), shard)?),
    })
}
