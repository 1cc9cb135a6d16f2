//! Reads the keys of a batch together before the batch is applied.
//!
//! RocksDB looks up many sorted keys faster than it does one at a time. Applying is also
//! sequential, so each cache miss would stall the shard for one disk read. While batches read from
//! disk, their keys are therefore divided among threads. The caller holds the shard's write lock
//! throughout, so the values are those that applying would have read.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use platbook_protocol::command::{Command, Operation, Submission};
use platbook_protocol::register::Message;
use platbook_protocol::{Slot, SlotRange};
use tokio::runtime::Handle;

use super::apply::rules::Rules;
use super::db::Db;
use super::key::Key;
use super::working_set::{CellId, WorkingSet};
use super::{Entry, EntryBody};
use crate::error::StoreError;

/// Maximum number of concurrent reads per shard.
const THREADS_MAX: usize = 8;
/// The number of keys per lookup, which is RocksDB's own batch size. A thread gets at least one.
const KEYS_PER_CALL: usize = 32;
/// Threads are used if a batch read at least one byte from disk per this many entry bytes.
/// For typical listings, that is about one block per 30 updates.
const ENTRY_BYTES_PER_READ_BYTE: u64 = 4;
/// The keys that a batch uses for each prefetched one, and those that it uses once.
const KEYS_PER_PREFETCHED: usize = 2;
const KEYS_PER_BATCH: usize = 32;

/// What a shard knows about the keys that a batch can read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reach {
    pub(super) slots: Option<SlotRange>,
    /// Whether a row without metadata cannot exist.
    pub(super) has_all_metadata: bool,
}

/// The prefetching state of one shard.
#[derive(Debug)]
pub(super) struct Prefetcher {
    may_use_threads: bool,
    /// Whether the previous batch read from disk.
    is_cold: AtomicBool,
    /// Whether the previous batch found many of its listings suspect.
    is_suspicious: AtomicBool,
}

impl Prefetcher {
    pub(super) fn new(may_use_threads: bool) -> Prefetcher {
        Prefetcher { may_use_threads, is_cold: false.into(), is_suspicious: false.into() }
    }

    /// Notes how many admissions of a batch have looked up their listing among the suspects. That
    /// is rare, but one fault of a feed can affect all its messages.
    pub(super) fn on_applied(&self, admissions: u64, suspicions: u64) {
        // A batch that only writes rows says nothing about the feed.
        if admissions > 0 {
            self.is_suspicious.store(suspicions * 4 > admissions, Ordering::Relaxed);
        }
    }

    /// Calls `apply` with the values of the keys that `entries` will read.
    pub(super) fn run<'a, T>(
        &self,
        db: &Db,
        entries: &[Entry],
        reach: Reach,
        apply: impl FnOnce(WorkingSet<'a>) -> T,
    ) -> T {
        let before = thread_read_bytes();
        let is_cold = self.may_use_threads && self.is_cold.load(Ordering::Relaxed);
        let keys = keys_of(entries, reach, self.is_suspicious.load(Ordering::Relaxed));
        let mut set = WorkingSet::with_capacity(keys.len() * KEYS_PER_PREFETCHED + KEYS_PER_BATCH);
        let mut missed: Vec<CellId> = keys.iter().map(|key| set.cell(key)).collect();
        db.ordering_cache().load(&mut set, &missed);
        missed.retain(|id| set.stored(*id).is_none());
        let mut helped_bytes = read(db, &mut set, missed, is_cold);
        if !reach.has_all_metadata {
            let rows = rows_without_metadata(&mut set, &keys);
            helped_bytes += read(db, &mut set, rows, is_cold);
        }
        let result = apply(set);
        let read_bytes = helped_bytes + thread_read_bytes() - before;
        let entry_bytes: usize = payloads(entries).map(<[u8]>::len).sum();
        let is_cold = read_bytes * ENTRY_BYTES_PER_READ_BYTE > entry_bytes as u64;
        self.is_cold.store(is_cold, Ordering::Relaxed);
        result
    }
}

fn payloads(entries: &[Entry]) -> impl Iterator<Item = &[u8]> {
    entries.iter().filter_map(|entry| match &entry.body {
        EntryBody::Command(payload) => Some(&payload[..]),
        EntryBody::Blank | EntryBody::Membership(_) => None,
    })
}

/// Returns the keys of listings that the entries will read.
fn keys_of(entries: &[Entry], reach: Reach, with_suspects: bool) -> Vec<Key<'_>> {
    let mut keys = Vec::new();
    for payload in payloads(entries) {
        let Ok(Some((header, operations))) = Command::decode_batch(payload) else { continue };
        let row =
            if Rules::of(header.level).adds_row_metadata { Key::RowMetadata } else { Key::Row };
        for op in operations.flatten() {
            match op {
                Operation::Admit(Submission { id, .. })
                | Operation::Deliver(Submission { id, .. }) => {
                    keys.push(Key::Register(id));
                    keys.extend(with_suspects.then_some(Key::Suspect(id)));
                }
                Operation::Report { id, .. } | Operation::Settle { id, .. } => {
                    keys.push(Key::Register(id));
                }
                Operation::Write { id, zip, .. } | Operation::Erase { id, zip, .. } => {
                    keys.push(row(zip, id));
                }
                _ => {}
            }
            // Without a body, as in a reload, or with the row in another shard, only the register
            // is read.
            if let Operation::Deliver(Submission { id, message, body: Some(_), .. }) = op
                && let Message::Upsert(upsert) = message
                && reach.slots.is_some_and(|slots| slots.contains(Slot::of_zip(&upsert.zip)))
            {
                keys.push(row(upsert.zip, id));
            }
        }
    }
    keys
}

/// Returns the rows that must be looked up under their own key. They are usually new, and absent.
fn rows_without_metadata(set: &mut WorkingSet<'_>, keys: &[Key<'_>]) -> Vec<CellId> {
    let row = |key: &Key<'_>| {
        let Key::RowMetadata(zip, id) = *key else { return None };
        let metadata = set.cell(key);
        (set.stored(metadata) == Some(None)).then(|| set.cell(&Key::Row(zip, id)))
    };
    keys.iter().filter_map(row).collect()
}

/// The values of one call's keys.
type Values = Vec<Result<Option<Vec<u8>>, StoreError>>;

/// Reads `cells` from RocksDB, and returns the bytes that other threads have read from disk.
fn read(db: &Db, set: &mut WorkingSet<'_>, mut cells: Vec<CellId>, is_cold: bool) -> u64 {
    cells.sort_unstable_by(|one, other| set.key(*one).cmp(set.key(*other)));
    cells.dedup();
    let keep = |set: &mut WorkingSet<'_>, cells: &[CellId], values: Values| {
        // After an error, applying repeats the lookup and reports it.
        let found = cells.iter().zip(values).filter_map(|(id, value)| Some((*id, value.ok()?)));
        found.for_each(|(id, value)| set.set_stored(id, value.as_deref()));
    };
    let threads = if is_cold { (cells.len() / KEYS_PER_CALL).min(THREADS_MAX) } else { 1 };
    let Some(runtime) = Handle::try_current().ok().filter(|_| threads > 1) else {
        for cells in cells.chunks(KEYS_PER_CALL) {
            let values = db.get_many(cells.iter().map(|id| set.key(*id)));
            keep(set, cells, values);
        }
        return 0;
    };
    let keys = cells.iter().map(|id| set.key(*id).to_vec()).collect();
    let lookups = Arc::new(Lookups { db: db.clone(), keys, next: AtomicUsize::new(0) });
    let mut claimed_by_helpers = cells.len().div_ceil(KEYS_PER_CALL);
    let (sender, finished) = mpsc::sync_channel(claimed_by_helpers);
    for _ in 1..threads {
        // A helper that starts late must not keep the database open.
        let (lookups, sender) = (Arc::downgrade(&lookups), sender.clone());
        runtime.spawn_blocking(move || {
            let mut before = thread_read_bytes();
            while let Some((first, values)) = lookups.upgrade().and_then(|it| it.read_next()) {
                let now = thread_read_bytes();
                // The receiver waits for every call that has been claimed.
                let _ = sender.send((first, values, now - std::mem::replace(&mut before, now)));
            }
        });
    }
    drop(sender);
    // This thread claims calls too, so it never waits for a helper that the pool has not started.
    while let Some((first, values)) = lookups.read_next() {
        keep(set, &cells[first..], values);
        claimed_by_helpers -= 1;
    }
    let mut helped_bytes = 0;
    for (first, values, bytes) in finished.iter().take(claimed_by_helpers) {
        keep(set, &cells[first..], values);
        helped_bytes += bytes;
    }
    helped_bytes
}

/// Sorted keys that several threads look up.
struct Lookups {
    db: Db,
    keys: Vec<Vec<u8>>,
    /// The index of the first key that no thread has claimed.
    next: AtomicUsize,
}

impl Lookups {
    /// Claims and makes one call. Returns the index of its first key, and the values.
    fn read_next(&self) -> Option<(usize, Values)> {
        let first = self.next.fetch_add(KEYS_PER_CALL, Ordering::Relaxed);
        let keys = self.keys.get(first..)?.chunks(KEYS_PER_CALL).next()?;
        Some((first, self.db.get_many(keys.iter().map(Vec::as_slice))))
    }
}

/// Returns the number of bytes that the calling thread has read from disk.
#[cfg(target_os = "linux")]
fn thread_read_bytes() -> u64 {
    use nix::sys::resource::{UsageWho, getrusage};
    const SECTOR_BYTES: u64 = 512;
    let sectors = getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| usage.block_reads());
    u64::try_from(sectors).unwrap_or(0) * SECTOR_BYTES
}

#[cfg(not(target_os = "linux"))]
fn thread_read_bytes() -> u64 {
    0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::StoreConfig;
    use crate::store::db::Batch;

    #[test]
    fn every_key_gets_its_own_value_whether_or_not_the_pool_has_a_free_thread() {
        let dir = tempfile::tempdir().unwrap();
        let config = StoreConfig::at(dir.path());
        let db = Db::open(&config, dir.path()).unwrap();
        let ids: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
        let mut batch = Batch::default();
        for id in ids.iter().step_by(2) {
            batch.put(&Key::Register(id).encode(), id.as_bytes());
        }
        db.write(batch).unwrap();
        for threads in [1, THREADS_MAX] {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.max_blocking_threads(threads).build().unwrap();
            let (db, ids) = (db.clone(), ids.clone());
            let check = runtime.spawn_blocking(move || {
                let mut set = WorkingSet::default();
                let cells: Vec<_> = ids.iter().map(|id| set.cell(&Key::Register(id))).collect();
                read(&db, &mut set, cells.clone(), true);
                for (at, (id, cell)) in ids.iter().zip(cells).enumerate() {
                    assert_eq!(set.stored(cell), Some((at % 2 == 0).then_some(id.as_bytes())));
                }
            });
            runtime.block_on(check).unwrap();
        }
    }
}
