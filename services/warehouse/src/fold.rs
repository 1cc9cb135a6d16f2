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

/// The paths of the files in each month, in order. Adjacent ones of the same range are grouped.
pub(crate) type Paths<'a> = BTreeMap<Month, Vec<(SlotRange, Vec<&'a str>)>>;
/// The domain keys and fingerprints with which each month is complete.
pub(crate) type Expected = BTreeMap<Month, Vec<(String, String)>>;

pub(crate) fn paths(changes: &Table) -> Paths<'_> {
    let mut paths = Paths::new();
    for (month, file) in changes.files() {
        let groups = paths.entry(month.unwrap_or(Month::of(TimeMs(0)))).or_default();
        let range = ranges::of(&file.path);
        match groups.last_mut() {
            Some((last, group)) if *last == range => group.push(&file.path),
            _ => groups.push((range, vec![&file.path])),
        }
    }
    paths
}

pub(crate) fn key(month: Month, range: SlotRange) -> String {
    ranges::domain(&format!("{SOURCE}{month}"), range)
}

/// Returns a range's fingerprint of every month from its first change to the one before `now`.
pub(crate) fn fingerprints(all: &Paths<'_>, range: SlotRange, now: TimeMs) -> Vec<(Month, String)> {
    let mut paths: BTreeMap<Month, Vec<&str>> = BTreeMap::new();
    for (month, groups) in all {
        for (_, group) in groups.iter().filter(|(own, _)| ranges::overlap(*own, range)) {
            paths.entry(*month).or_default().extend(group);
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
    let now = at.min(changes.clock().wall());
    last_match(&expected(changes, &ranges_of(history), now), history)
}

/// Returns the ranges for which `listing_history` needs fingerprints.
pub(crate) fn ranges_of(history: &Table) -> Vec<SlotRange> {
    let keys = history.snapshot().domains.keys().filter(|key| key.starts_with(SOURCE));
    let derived: HashSet<SlotRange> = keys.map(|key| ranges::of(key)).collect();
    // A range without fingerprints lies between the others.
    let starts = derived.iter().flat_map(|range| [range.first.0, range.last.0.wrapping_add(1)]);
    ranges::Layout::new(starts).divide(ranges::ALL)
}

pub(crate) fn expected(changes: &Table, ranges: &[SlotRange], now: TimeMs) -> Expected {
    let paths = paths(changes);
    let mut months = Expected::new();
    for range in ranges {
        for (month, fingerprint) in fingerprints(&paths, *range, now) {
            months.entry(month).or_default().push((key(month, *range), fingerprint));
        }
    }
    months
}

/// Returns the last month up to which `listing_history` has the expected fingerprints.
pub(crate) fn last_match(expected: &Expected, history: &Table) -> Option<Month> {
    let has = |(key, text): &(String, String)| history.snapshot().domains.get(key) == Some(text);
    expected.iter().take_while(|(_, all)| all.iter().all(has)).last().map(|(month, _)| *month)
}
