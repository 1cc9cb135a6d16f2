//! A stable external merge sort of key-value records.
//!
//! Sorted runs are appended to one unlinked scratch file as compressed blocks. A merge holds one
//! block of each run in memory, so an extra pass is needed only if there are too many runs.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use zstd::bulk::{Compressor, Decompressor};

/// The uncompressed size at which a block is closed.
const BLOCK_BYTES: usize = 128 << 10;
/// The number of runs that are merged together even under the lowest memory limit.
const FAN_IN_MIN: usize = 64;
/// Records and blocks both start with two lengths (u32 LE).
const HEADER_BYTES: usize = 8;

pub(super) struct Sorter {
    scratch: Scratch,
    memory: usize,
    buffer: Vec<u8>,
    /// The position of each record in `buffer`.
    offsets: Vec<usize>,
    /// The byte ranges of the runs in the scratch file, oldest first.
    runs: Vec<Range<u64>>,
}

impl Sorter {
    /// Creates a sorter that buffers about `memory` bytes and spills the rest to `dir`.
    pub(super) fn new(dir: &Path, memory: usize) -> io::Result<Sorter> {
        let mut compressor = Compressor::new(2)?;
        compressor.include_checksum(true)?;
        let file = tempfile::tempfile_in(dir)?;
        let scratch = Scratch { file, end: 0, block: Vec::new(), compressor };
        Ok(Sorter { scratch, memory, buffer: Vec::new(), offsets: Vec::new(), runs: Vec::new() })
    }

    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.offsets.push(self.buffer.len());
        append(&mut self.buffer, key, value);
        if self.buffer.len() + size_of_val(&self.offsets[..]) >= self.memory {
            self.spill()?;
        }
        Ok(())
    }

    /// Visits the records in key order. Records with equal keys keep their insertion order.
    pub(super) fn finish(
        mut self,
        mut each: impl FnMut(&[u8], &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if self.runs.is_empty() {
            self.sort();
            let mut records = self.offsets.iter().map(|at| record(&self.buffer[*at..]));
            return records.try_for_each(|(key, value)| each(key, value));
        }
        self.spill()?;
        self.buffer = Vec::new();
        self.offsets = Vec::new();
        let file = self.scratch.file.try_clone()?;
        let fan_in = (self.memory / BLOCK_BYTES).max(FAN_IN_MIN);
        while self.runs.len() > fan_in {
            for runs in std::mem::take(&mut self.runs).chunks(fan_in) {
                let start = self.scratch.end;
                merge(&file, runs, |key, value| Ok(self.scratch.push(key, value)?))?;
                self.runs.push(start..self.scratch.flush()?);
            }
        }
        merge(&file, &self.runs, each)
    }

    fn sort(&mut self) {
        let buffer = &self.buffer;
        self.offsets.sort_unstable_by_key(|at| (record(&buffer[*at..]).0, *at));
    }

    fn spill(&mut self) -> io::Result<()> {
        self.sort();
        let start = self.scratch.end;
        for at in self.offsets.drain(..) {
            let (key, value) = record(&self.buffer[at..]);
            self.scratch.push(key, value)?;
        }
        self.buffer.clear();
        self.runs.push(start..self.scratch.flush()?);
        Ok(())
    }
}

fn header(first: usize, second: usize) -> [u8; HEADER_BYTES] {
    (first as u64 | (second as u64) << 32).to_le_bytes()
}

fn lengths(bytes: &[u8]) -> (usize, usize) {
    let header = u64::from_le_bytes(*bytes.first_chunk().expect("the header is complete"));
    (header as u32 as usize, (header >> 32) as usize)
}

/// Visits records that were joined by [`append`].
pub(super) fn records(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let (key, value) = (!bytes.is_empty()).then(|| record(bytes))?;
        bytes = &bytes[HEADER_BYTES + key.len() + value.len()..];
        Some((key, value))
    })
}

pub(super) fn append(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    out.extend_from_slice(&header(key.len(), value.len()));
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

/// Returns the key and value of the record at the start of `bytes`.
fn record(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (key, value) = lengths(bytes);
    bytes[HEADER_BYTES..][..key + value].split_at(key)
}

struct Scratch {
    file: File,
    end: u64,
    block: Vec<u8>,
    compressor: Compressor<'static>,
}

impl Scratch {
    fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        append(&mut self.block, key, value);
        if self.block.len() >= BLOCK_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Writes the open block and returns the size of the file.
    fn flush(&mut self) -> io::Result<u64> {
        if !self.block.is_empty() {
            let compressed = self.compressor.compress(&self.block)?;
            for part in [&header(compressed.len(), self.block.len())[..], &compressed] {
                self.file.write_all_at(part, self.end)?;
                self.end += part.len() as u64;
            }
            self.block.clear();
        }
        Ok(self.end)
    }
}

struct RunReader {
    unread: Range<u64>,
    block: Vec<u8>,
    at: usize,
}

impl RunReader {
    /// Returns the key of the next record, loading its block if necessary.
    fn peek(&mut self, file: &File, zstd: &mut Decompressor<'_>) -> io::Result<Option<Vec<u8>>> {
        if self.at == self.block.len() {
            if self.unread.is_empty() {
                return Ok(None);
            }
            let mut header = [0; HEADER_BYTES];
            file.read_exact_at(&mut header, self.unread.start)?;
            let (stored, size) = lengths(&header);
            let mut compressed = vec![0; stored];
            file.read_exact_at(&mut compressed, self.unread.start + HEADER_BYTES as u64)?;
            self.unread.start += (HEADER_BYTES + stored) as u64;
            self.block = zstd.decompress(&compressed, size)?;
            self.at = 0;
        }
        Ok(Some(record(&self.block[self.at..]).0.to_vec()))
    }
}

fn merge(
    file: &File,
    runs: &[Range<u64>],
    mut each: impl FnMut(&[u8], &[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut zstd = Decompressor::new()?;
    let mut readers = Vec::new();
    let mut heap = BinaryHeap::new();
    for (run, range) in runs.iter().enumerate() {
        let mut reader = RunReader { unread: range.clone(), block: Vec::new(), at: 0 };
        heap.extend(reader.peek(file, &mut zstd)?.map(|key| Reverse((key, run))));
        readers.push(reader);
    }
    while let Some(Reverse((_, run))) = heap.pop() {
        let reader = &mut readers[run];
        let (key, value) = record(&reader.block[reader.at..]);
        each(key, value)?;
        reader.at += HEADER_BYTES + key.len() + value.len();
        heap.extend(reader.peek(file, &mut zstd)?.map(|key| Reverse((key, run))));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn the_sort_is_stable_in_memory_and_with_any_number_of_merge_passes() {
        for memory in [1, 2_000, 400_000, usize::MAX] {
            let mut rng = StdRng::seed_from_u64(memory as u64);
            let mut sorter = Sorter::new(&std::env::temp_dir(), memory).unwrap();
            let mut expected = Vec::new();
            for number in 0..5_000 {
                let key = rng.random_range(0..700_u32).to_string().into_bytes();
                let value = number.to_string().repeat(rng.random_range(0..90)).into_bytes();
                sorter.push(&key, &value).unwrap();
                expected.push((key, value));
            }
            expected.sort_by(|one, other| one.0.cmp(&other.0));
            let mut found = Vec::new();
            let collect = |key: &[u8], value: &[u8]| {
                found.push((key.to_vec(), value.to_vec()));
                Ok(())
            };
            sorter.finish(collect).unwrap();
            assert!(found == expected, "seed and memory limit {memory}");
        }
    }
}
