//! Reads the keys of a batch concurrently before the batch is applied.
//!
//! Applying is sequential, so each cache miss stalls the shard for one disk read. Prefetching costs
//! a second lookup per key, and is therefore used only while batches actually read from disk. It
//! only fills the block cache and cannot affect the result.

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
const KEYS_PER_THREAD: usize = 16;
/// Prefetching is enabled if a batch read at least one byte from disk per this many entry bytes.
/// For typical listings, that is about one block per 30 updates.
const ENTRY_BYTES_PER_READ_BYTE: u64 = 4;

/// The prefetching state of one shard.
#[derive(Debug)]
pub(super) struct Prefetcher {
    is_allowed: bool,
    /// Whether the previous batch read from disk.
    is_cold: AtomicBool,
}

impl Prefetcher {
    pub(super) fn new(is_allowed: bool) -> Prefetcher {
        Prefetcher { is_allowed, is_cold: AtomicBool::new(false) }
    }

    /// Calls `apply`, after prefetching the keys of `entries` if that is likely to help.
    pub(super) fn run<T>(&self, db: &Db, entries: &[Entry], apply: impl FnOnce() -> T) -> T {
        let before = thread_read_bytes();
        let is_cold = self.is_allowed && self.is_cold.load(Ordering::Relaxed);
        let prefetched = if is_cold { prefetch(db, &keys_of(entries)) } else { 0 };
        let result = apply();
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
            if let Op::Deliver { id, admission, .. } = op
                && let Message::Upsert(upsert) = admission.message
            {
                keys.push(row(upsert.zip, id).encode());
            }
        }
    }
    keys.sort_unstable();
    keys
}

/// Reads `keys` on several threads, and returns the number of bytes that came from disk.
fn prefetch(db: &Db, keys: &[Vec<u8>]) -> u64 {
    let threads = (keys.len() / KEYS_PER_THREAD).min(THREADS_MAX);
    if threads < 2 {
        return 0;
    }
    let read = |keys: &[Vec<u8>]| {
        for key in keys {
            // Applying repeats the lookup and reports any error.
            drop(db.get(key, |_| ()));
        }
        thread_read_bytes()
    };
    std::thread::scope(|scope| {
        let spawn = |keys| std::thread::Builder::new().spawn_scoped(scope, move || read(keys)).ok();
        let readers: Vec<_> = keys.chunks(keys.len().div_ceil(threads)).filter_map(spawn).collect();
        readers.into_iter().filter_map(|reader| reader.join().ok()).sum()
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
