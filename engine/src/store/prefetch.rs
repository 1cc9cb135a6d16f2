//! Reads the keys of a batch together before the batch is applied.
//!
//! RocksDB looks up many sorted keys faster than it does one at a time. Applying is also
//! sequential, so each cache miss would stall the shard for one disk read. While batches read from
//! disk, their keys are therefore divided among threads. The caller holds the shard's write lock
//! throughout, so the values are those that applying would have read.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use platbook_protocol::op::Op;
use platbook_protocol::register::Message;

use super::db::Db;
use super::key::Key;
use super::{Entry, EntryBody};
use crate::command::{self, Command};

/// Maximum number of concurrent reads per shard.
const THREADS_MAX: usize = 8;
/// Minimum number of keys per thread, below which starting it costs more than it saves.
const KEYS_PER_THREAD: usize = 32;
/// The number of keys per lookup, which is RocksDB's own batch size.
const KEYS_PER_CALL: usize = 32;
/// Larger values are only loaded into the block cache. Registers and row metadata are smaller.
pub(super) const VALUE_BYTES_MAX: usize = 1 << 10;
/// Threads are used if a batch read at least one byte from disk per this many entry bytes.
/// For typical listings, that is about one block per 30 updates.
const ENTRY_BYTES_PER_READ_BYTE: u64 = 4;

/// Stored values by key, with `None` for a key that is known to be absent.
pub(super) type Prefetched = HashMap<Vec<u8>, Option<Vec<u8>>>;

/// The prefetching state of one shard.
#[derive(Debug)]
pub(super) struct Prefetcher {
    may_use_threads: bool,
    /// Whether the previous batch read from disk.
    is_cold: AtomicBool,
}

impl Prefetcher {
    pub(super) fn new(may_use_threads: bool) -> Prefetcher {
        Prefetcher { may_use_threads, is_cold: AtomicBool::new(false) }
    }

    /// Calls `apply` with the values of the keys that `entries` will read.
    pub(super) fn run<T>(
        &self,
        db: &Db,
        entries: &[Entry],
        apply: impl FnOnce(Prefetched) -> T,
    ) -> T {
        let before = thread_read_bytes();
        let is_cold = self.may_use_threads && self.is_cold.load(Ordering::Relaxed);
        let keys = keys_of(entries);
        let threads = if is_cold { (keys.len() / KEYS_PER_THREAD).min(THREADS_MAX) } else { 1 };
        let (values, prefetched) = match threads {
            0 | 1 => (read(db, &keys), 0),
            _ => read_on_threads(db, &keys, threads),
        };
        let result = apply(values);
        let read_bytes = prefetched + thread_read_bytes() - before;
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

/// Returns the registers and row metadata that the entries will read, in key order.
fn keys_of(entries: &[Entry]) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    for payload in payloads(entries) {
        let Ok(Command::Ops { ops, .. }) = command::decode(payload) else { continue };
        let row = if command::is_level_4(payload) { Key::RowMetadata } else { Key::Row };
        for op in ops.flatten() {
            if let Op::Admit { id, .. } | Op::Deliver { id, .. } = op {
                keys.push(Key::Register(id).encode());
            }
            if let Op::Write { id, zip, .. } | Op::Erase { id, zip, .. } = op {
                keys.push(row(zip, id).encode());
            }
            // Without a body, as in a reload, only the register is read.
            if let Op::Deliver { id, admission, body: Some(_) } = op
                && let Message::Upsert(upsert) = admission.message
            {
                keys.push(row(upsert.zip, id).encode());
            }
        }
    }
    keys.sort_unstable();
    keys
}

fn read(db: &Db, keys: &[Vec<u8>]) -> Prefetched {
    let mut values = Prefetched::with_capacity(keys.len());
    read_into(db, keys, &mut values);
    // A row without metadata is looked up under its own key. It is usually new, and absent.
    let absent = keys.iter().filter(|key| values.get(*key) == Some(&None));
    let rows = absent.filter_map(|key| match Key::decode(key) {
        Ok(Key::RowMetadata(zip, id)) => Some(Key::Row(zip, id).encode()),
        _ => None,
    });
    read_into(db, &rows.collect::<Vec<_>>(), &mut values);
    values
}

fn read_into(db: &Db, keys: &[Vec<u8>], values: &mut Prefetched) {
    for keys in keys.chunks(KEYS_PER_CALL) {
        for (key, value) in keys.iter().zip(db.get_many(keys)) {
            // After an error, applying repeats the lookup and reports it.
            if let Ok(value) = value
                && value.as_ref().is_none_or(|value| value.len() <= VALUE_BYTES_MAX)
            {
                values.insert(key.clone(), value);
            }
        }
    }
}

/// Like [`read`], and also returns the number of bytes that came from disk.
fn read_on_threads(db: &Db, keys: &[Vec<u8>], threads: usize) -> (Prefetched, u64) {
    std::thread::scope(|scope| {
        let spawn = |keys| {
            let work = move || (read(db, keys), thread_read_bytes());
            std::thread::Builder::new().spawn_scoped(scope, work).ok()
        };
        let readers: Vec<_> = keys.chunks(keys.len().div_ceil(threads)).filter_map(spawn).collect();
        let (mut all, mut all_bytes) = (Prefetched::with_capacity(keys.len()), 0);
        for (values, bytes) in readers.into_iter().filter_map(|reader| reader.join().ok()) {
            all.extend(values);
            all_bytes += bytes;
        }
        (all, all_bytes)
    })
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
