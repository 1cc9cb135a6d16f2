//! An external merge sort of records with binary keys, in an unnamed temporary file.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use anyhow::Context;

/// The memory in which records are sorted before they are written as a run.
const RUN_BYTES: usize = 128 << 20;
/// The buffer of each run while they are merged.
const READ_BYTES: usize = 128 << 10;
/// A record starts with the lengths of its key and of its value.
const HEAD_BYTES: usize = 8;

pub(super) struct Sorter {
    buffer: Vec<u8>,
    /// The start of each record in `buffer`.
    starts: Vec<usize>,
    run_bytes: usize,
    file: Option<File>,
    runs: Vec<Range<u64>>,
}

impl Default for Sorter {
    fn default() -> Sorter {
        let run_bytes = RUN_BYTES;
        Sorter { buffer: Vec::new(), starts: Vec::new(), run_bytes, file: None, runs: Vec::new() }
    }
}

fn lengths(head: &[u8]) -> [usize; 2] {
    [0, 4].map(|at| u32::from_le_bytes(std::array::from_fn(|byte| head[at + byte])) as usize)
}

/// Returns the key and the value of the record at the start of `bytes`.
fn split(bytes: &[u8]) -> (&[u8], &[u8]) {
    let [key, value] = lengths(bytes);
    bytes[HEAD_BYTES..HEAD_BYTES + key + value].split_at(key)
}

fn failed() -> String {
    format!("cannot use a temporary file in {}", std::env::temp_dir().display())
}

impl Sorter {
    /// Adds a record, whose value `write` appends to its argument.
    pub(super) fn push(
        &mut self,
        key: &[&[u8]],
        write: impl FnOnce(&mut Vec<u8>),
    ) -> anyhow::Result<()> {
        let start = self.buffer.len();
        self.starts.push(start);
        self.buffer.extend_from_slice(&[0; HEAD_BYTES]);
        key.iter().for_each(|part| self.buffer.extend_from_slice(part));
        let middle = self.buffer.len();
        write(&mut self.buffer);
        let lengths = [middle - start - HEAD_BYTES, self.buffer.len() - middle];
        let head = lengths.map(|length| (length as u32).to_le_bytes());
        self.buffer[start..start + HEAD_BYTES].copy_from_slice(head.as_flattened());
        if self.buffer.len() >= self.run_bytes {
            self.spill().with_context(failed)?;
        }
        Ok(())
    }

    fn sort(&mut self) {
        let buffer = &self.buffer;
        self.starts.sort_unstable_by_key(|start| split(&buffer[*start..]).0);
    }

    fn spill(&mut self) -> io::Result<()> {
        self.sort();
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile()?),
        };
        let first = file.stream_position()?;
        let mut writer = BufWriter::with_capacity(READ_BYTES, file);
        for start in self.starts.drain(..) {
            let [key, value] = lengths(&self.buffer[start..]);
            writer.write_all(&self.buffer[start..start + HEAD_BYTES + key + value])?;
        }
        writer.flush()?;
        self.runs.push(first..first + self.buffer.len() as u64);
        self.buffer.clear();
        Ok(())
    }

    pub(super) fn finish(mut self) -> anyhow::Result<Sorted> {
        if self.file.is_none() {
            self.sort();
            return Ok(Sorted::Memory { buffer: self.buffer, starts: self.starts.into_iter() });
        }
        self.spill().with_context(failed)?;
        let file = Arc::new(self.file.expect("a run has been written"));
        let mut runs = Vec::new();
        let mut heads = BinaryHeap::new();
        for rest in self.runs {
            let mut run = BufReader::with_capacity(READ_BYTES, Run { file: file.clone(), rest });
            heads.extend(head(&mut run, runs.len()).with_context(failed)?);
            runs.push(run);
        }
        Ok(Sorted::Runs { runs, heads, key: Vec::new(), value: Vec::new() })
    }
}

/// The unread part of a run.
pub(super) struct Run {
    file: Arc<File>,
    rest: Range<u64>,
}

impl Read for Run {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = (self.rest.end - self.rest.start).min(buffer.len() as u64);
        self.file.read_exact_at(&mut buffer[..length as usize], self.rest.start)?;
        self.rest.start += length;
        Ok(length as usize)
    }
}

/// The next record of a run, whose value has not been read.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Head {
    key: Vec<u8>,
    run: usize,
    value_bytes: usize,
}

fn head(reader: &mut BufReader<Run>, run: usize) -> io::Result<Option<Reverse<Head>>> {
    if reader.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut bytes = [0; HEAD_BYTES];
    reader.read_exact(&mut bytes)?;
    let [key_bytes, value_bytes] = lengths(&bytes);
    let mut key = vec![0; key_bytes];
    reader.read_exact(&mut key)?;
    Ok(Some(Reverse(Head { key, run, value_bytes })))
}

/// The records in the order of their keys.
pub(super) enum Sorted {
    Memory {
        buffer: Vec<u8>,
        starts: std::vec::IntoIter<usize>,
    },
    Runs {
        runs: Vec<BufReader<Run>>,
        heads: BinaryHeap<Reverse<Head>>,
        key: Vec<u8>,
        value: Vec<u8>,
    },
}

impl Sorted {
    /// Returns the next key and value.
    pub(super) fn try_next(&mut self) -> anyhow::Result<Option<(&[u8], &[u8])>> {
        match self {
            Sorted::Memory { buffer, starts } => Ok(starts.next().map(|at| split(&buffer[at..]))),
            Sorted::Runs { runs, heads, key, value } => {
                let Some(Reverse(first)) = heads.pop() else { return Ok(None) };
                *key = first.key;
                value.resize(first.value_bytes, 0);
                runs[first.run].read_exact(value).with_context(failed)?;
                heads.extend(head(&mut runs[first.run], first.run).with_context(failed)?);
                Ok(Some((key, value)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_sorted_whatever_the_number_of_runs() {
        for run_bytes in [1, 1_000, RUN_BYTES] {
            let mut sorter = Sorter { run_bytes, ..Sorter::default() };
            // 7 and 500 are coprime, so every number occurs once.
            for number in (0..500_u16).map(|at| at * 7 % 500) {
                let value = |bytes: &mut Vec<u8>| bytes.extend(vec![1; number.into()]);
                sorter.push(&[b"k", &number.to_be_bytes()], value).unwrap();
            }
            let mut sorted = sorter.finish().unwrap();
            for number in 0..500_u16 {
                let (key, value) = sorted.try_next().unwrap().unwrap();
                assert_eq!((&key[1..], value.len()), (&number.to_be_bytes()[..], number.into()));
            }
            assert!(sorted.try_next().unwrap().is_none());
        }
    }
}
