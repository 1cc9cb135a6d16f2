//! The record of a run in the log, and the choice of runs to merge. This module performs no I/O.

use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use platbook_delta::action::{Action, Add, Domain};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::SlotRange;
use serde::{Deserialize, Serialize};

use crate::compact::removed;
use crate::month::Month;
use crate::ranges;

/// Domain key prefix for a run. The table's name, a random number and the range follow.
const RUN: &str = "platbook.run-";
/// A run joins a merge if it is at most this many times as large as the other inputs together.
const GROWTH: u64 = 2;

#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) key: String,
    /// The month of the round that wrote it.
    pub(super) written_in: Month,
    /// The files, in the order of their ZIPs.
    pub(super) files: Vec<Add>,
    pub(super) sources: BTreeSet<i64>,
}

/// The value of a run's domain. Changing it requires a new format level.
#[derive(Serialize, Deserialize)]
struct Stored {
    written_in: String,
    files: Vec<String>,
    /// Eight little-endian bytes per source, in Base64.
    sources: String,
}

impl Run {
    pub(super) fn new(table: &str, range: SlotRange, written_in: Month) -> Run {
        let key = ranges::domain(&format!("{RUN}{table}-{:016x}", rand::random::<u64>()), range);
        Run { key, written_in, files: Vec::new(), sources: BTreeSet::new() }
    }

    /// Returns the keys of a table's runs in all ranges.
    pub(super) fn keys<'a>(copies: &'a Snapshot, table: &str) -> Vec<&'a String> {
        let prefix = format!("{RUN}{table}-");
        let keys = copies.domains.range(prefix.clone()..).map(|(key, _)| key);
        keys.take_while(|key| key.starts_with(&prefix)).collect()
    }

    /// Returns `None` if the record is damaged, or the table lacks one of its files.
    pub(super) fn read(copies: &Snapshot, key: &str) -> Option<Run> {
        let stored: Stored = serde_json::from_str(copies.domains.get(key)?).ok()?;
        let bytes = BASE64_STANDARD.decode(stored.sources).ok()?;
        let files = stored.files.iter().map(|path| copies.files.get(path).cloned());
        Some(Run {
            key: key.to_string(),
            written_in: stored.written_in.parse().ok()?,
            files: files.collect::<Option<_>>()?,
            sources: bytes.as_chunks().0.iter().copied().map(i64::from_le_bytes).collect(),
        })
    }

    /// Returns the bytes that rewriting the run would write.
    pub(super) fn bytes(&self) -> u64 {
        let files: u64 = self.files.iter().map(|file| file.size.unsigned_abs()).sum();
        files + 8 * self.sources.len() as u64
    }

    fn record(&self) -> String {
        let bytes: Vec<u8> = self.sources.iter().flat_map(|id| id.to_le_bytes()).collect();
        let stored = Stored {
            written_in: self.written_in.to_string(),
            files: self.files.iter().map(|file| file.path.clone()).collect(),
            sources: BASE64_STANDARD.encode(bytes),
        };
        serde_json::to_string(&stored).expect("strings serialize")
    }
}

/// Returns the actions that make `runs` the only ones that overlap a range. `copies` must list only
/// the files that overlap it.
pub(super) fn replace(
    copies: &Snapshot,
    range: SlotRange,
    runs: &[Run],
    now_ms: i64,
) -> Vec<Action> {
    let domain = |key: &str, configuration: String, removed: bool| {
        Action::DomainMetadata(Domain { domain: key.to_string(), configuration, removed })
    };
    let mut actions = Vec::new();
    for key in copies.domains.keys().filter(|key| key.starts_with(RUN)) {
        if ranges::touches(key, &[range]) && runs.iter().all(|run| run.key != *key) {
            actions.push(domain(key, String::new(), true));
        }
    }
    let kept: BTreeSet<&String> =
        runs.iter().flat_map(|run| &run.files).map(|file| &file.path).collect();
    let old = copies.files.values().filter(|file| !kept.contains(&file.path));
    actions.extend(old.map(|file| removed(file, now_ms, true)));
    for run in runs.iter().filter(|run| !copies.domains.contains_key(&run.key)) {
        actions.push(domain(&run.key, run.record(), false));
        actions.extend(run.files.iter().cloned().map(Action::Add));
    }
    actions
}

/// Returns how many of the runs with the ascending `sizes` join a merge of `bytes`.
pub(super) fn joining(sizes: &[u64], mut bytes: u64) -> usize {
    let joins = |size: &&u64| {
        let is_similar = **size <= GROWTH * bytes;
        bytes += **size;
        is_similar
    };
    sizes.iter().take_while(joins).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_change_leaves_large_runs_alone() {
        let sizes = [10, 30, 1_000];
        // The second run joins only together with the first: 30 is twice 5 + 10.
        assert_eq!([4, 5, 459, 460].map(|bytes| joining(&sizes, bytes)), [0, 2, 2, 3]);
    }
}
