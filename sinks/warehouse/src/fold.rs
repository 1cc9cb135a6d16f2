//! Tells readers which months of `listing_history` are complete.
//!
//! Each past month of history is committed with a fingerprint of the files of `listing_changes` in
//! that month and all earlier ones. The month is complete for as long as the fingerprint matches.
//! Each slot range has its own fingerprints.

use std::collections::{BTreeMap, HashSet};

use platbook_protocol::{SlotRange, TimeMs};
use xxhash_rust::xxh3::xxh3_128;

use crate::month::Month;
use crate::ranges;
use crate::table::Table;

/// Domain key prefix for a month's fingerprint.
pub(crate) const SOURCE: &str = "platbook.source-";

/// The path and the range of the files in each month.
pub(crate) type Paths<'a> = BTreeMap<Month, Vec<(&'a str, SlotRange)>>;

pub(crate) fn paths(changes: &Table) -> Paths<'_> {
    let mut paths = Paths::new();
    for (month, file) in changes.files() {
        let files = paths.entry(month.unwrap_or(Month::of(TimeMs(0)))).or_default();
        files.push((&file.path, ranges::of(&file.path)));
    }
    paths
}

pub(crate) fn key(month: Month, range: SlotRange) -> String {
    ranges::domain(&format!("{SOURCE}{month}"), range)
}

/// Returns a range's fingerprint of every month from its first change to the one before `now`.
pub(crate) fn fingerprints(all: &Paths<'_>, range: SlotRange, now: TimeMs) -> Vec<(Month, String)> {
    let mut paths: BTreeMap<Month, Vec<&str>> = BTreeMap::new();
    for (month, files) in all {
        for (path, _) in files.iter().filter(|(_, own)| ranges::overlap(*own, range)) {
            paths.entry(*month).or_default().push(path);
        }
    }
    let mut fingerprints = Vec::new();
    let Some(mut month) = paths.keys().next().copied() else { return fingerprints };
    let mut fingerprint = String::new();
    while month < Month::of(now) {
        // Readers of release `2d7497f` compute the same text.
        let text =
            format!("{fingerprint} 0 {}", paths.remove(&month).unwrap_or_default().join(" "));
        fingerprint = format!("{:032x}", xxh3_128(text.as_bytes()));
        fingerprints.push((month, fingerprint.clone()));
        month = month.next();
    }
    fingerprints
}

/// Returns the last month before that of `at` up to which `listing_history` is up to date.
pub fn last_whole_month(changes: &Table, history: &Table, at: TimeMs) -> Option<Month> {
    let domains = &history.snapshot().domains;
    let keys = domains.keys().filter(|key| key.starts_with(SOURCE));
    let derived: HashSet<SlotRange> = keys.map(|key| ranges::of(key)).collect();
    // A range without fingerprints lies between the others.
    let starts = derived.iter().flat_map(|range| [range.first.0, range.last.0.wrapping_add(1)]);
    let paths = paths(changes);
    let mut months: BTreeMap<Month, bool> = BTreeMap::new();
    for range in ranges::Layout::new(starts).divide(ranges::ALL) {
        for (month, fingerprint) in fingerprints(&paths, range, at.min(changes.clock().wall())) {
            *months.entry(month).or_insert(true) &=
                domains.get(&key(month, range)) == Some(&fingerprint);
        }
    }
    months.into_iter().take_while(|(_, is_whole)| *is_whole).last().map(|(month, _)| month)
}
