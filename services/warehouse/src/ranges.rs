//! The slot ranges into which the work and the files of a warehouse are divided.
//!
//! A warehouse starts with one range. Its members add the boundaries of the store's shards once
//! they have to share it. Boundaries are never removed. A file's name states its range, because
//! names are the one property of a file that every engine's checkpoints preserve.

use std::collections::BTreeSet;
use std::str::FromStr;

use platbook_delta::action::{Action, Domain};
use platbook_delta::scope::Scope;
use platbook_protocol::{Slot, SlotRange};

use crate::error::WarehouseError;
use crate::table::Table;

/// The range of an undivided warehouse, and of a file whose name states none.
pub(crate) const ALL: SlotRange = SlotRange { first: Slot(0), last: Slot(u16::MAX) };
/// Domain key prefix for a slot at which a range starts.
const BOUNDARY: &str = "platbook.range-";
const LABEL: &str = "/slots-";
/// The length of a range in a name, such as `00000-04095`.
const NAME_BYTES: usize = 11;
const CLUSTERED: &str = "-clustered-";
const SORTED: &str = "-clustered-sorted-";

pub(crate) fn overlap(a: SlotRange, b: SlotRange) -> bool {
    a.first <= b.last && b.first <= a.last
}

pub(crate) fn hull(a: SlotRange, b: SlotRange) -> SlotRange {
    SlotRange { first: a.first.min(b.first), last: a.last.max(b.last) }
}

pub(crate) fn width(range: SlotRange) -> usize {
    usize::from(range.last.0 - range.first.0) + 1
}

pub(crate) fn has_zip(range: SlotRange, zip: &str) -> bool {
    range == ALL || range.contains(Slot::of(zip.as_bytes()))
}

pub(crate) fn any_contains(ranges: &[SlotRange], slot: Slot) -> bool {
    ranges.iter().any(|range| range.contains(slot))
}

fn name(range: SlotRange) -> String {
    format!("{:05}-{:05}", range.first.0, range.last.0)
}

fn parse(name: &str) -> Option<SlotRange> {
    let (first, last) = name.split_once('-')?;
    let range = SlotRange { first: Slot(first.parse().ok()?), last: Slot(last.parse().ok()?) };
    (range.first <= range.last).then_some(range)
}

/// Returns the domain key under which a range stores `key`.
pub(crate) fn domain(key: &str, range: SlotRange) -> String {
    if range == ALL { key.to_string() } else { format!("{key}{LABEL}{}", name(range)) }
}

/// Returns the path of a new file in `folder`.
pub(crate) fn new_path(folder: &str, range: SlotRange, is_clustered: bool) -> String {
    let unique = format!("{:032x}.parquet", rand::random::<u128>());
    format!("{folder}{LABEL}{}{}{unique}", name(range), if is_clustered { CLUSTERED } else { "-" })
}

/// Returns the path of a new file that [`is_sorted`].
pub(crate) fn new_sorted_path(folder: &str, range: SlotRange) -> String {
    new_path(folder, range, true).replacen(CLUSTERED, SORTED, 1)
}

/// Returns the range that a path or a domain key states, and its text up to the end of that range.
pub(crate) fn label(path: &str) -> Option<(SlotRange, &str)> {
    let start = path.find('/')?;
    let range = parse(path[start..].strip_prefix(LABEL)?.get(..NAME_BYTES)?)?;
    Some((range, &path[..start + LABEL.len() + NAME_BYTES]))
}

/// Returns the range of a file or a domain.
pub(crate) fn of(path: &str) -> SlotRange {
    label(path).map_or(ALL, |(range, _)| range)
}

/// Returns whether a file was sorted with all others of its finished month, so that compaction is
/// done with it. Such a file is also clustered.
pub(crate) fn is_sorted(path: &str) -> bool {
    label(path).is_some_and(|(_, prefix)| path[prefix.len()..].starts_with(SORTED))
}

/// Returns whether a file covers few ZIPs. In the derived tables, this name marks the files of
/// settled listings.
pub(crate) fn is_clustered(path: &str) -> bool {
    label(path).is_some_and(|(_, prefix)| path[prefix.len()..].starts_with(CLUSTERED))
}

/// Selects the files that can have rows in any of the `ranges`.
pub(crate) fn scope(ranges: &[SlotRange]) -> Scope {
    let ranges = ranges.to_vec();
    Scope::files(move |path| touches(path, &ranges))
}

pub(crate) fn touches(path: &str, ranges: &[SlotRange]) -> bool {
    let own = of(path);
    ranges.iter().any(|range| overlap(*range, own))
}

/// The first slot of every range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Layout(BTreeSet<u16>);

impl Layout {
    pub(crate) fn new(starts: impl IntoIterator<Item = u16>) -> Layout {
        Layout(starts.into_iter().chain([0]).collect())
    }

    /// Returns the layout that is saved in `listing_changes`.
    pub(crate) fn of(changes: &Table) -> Layout {
        let keys = changes.snapshot().domains.keys();
        Layout::new(keys.filter_map(|key| key.strip_prefix(BOUNDARY)?.parse().ok()))
    }

    pub(crate) fn range_of(&self, Slot(slot): Slot) -> SlotRange {
        let first = self.0.range(..=slot).next_back().copied().unwrap_or(0);
        let last = self.0.range(first..).nth(1).map_or(u16::MAX, |next| next - 1);
        SlotRange { first: Slot(first), last: Slot(last) }
    }

    /// Cuts `outer` at the boundaries.
    pub(crate) fn divide(&self, outer: SlotRange) -> Vec<SlotRange> {
        let inner = self.0.range(outer.first.0..=outer.last.0).map(|first| Slot(*first));
        let starts = [outer.first].into_iter().chain(inner.filter(|first| *first != outer.first));
        let piece = |first| SlotRange { first, last: self.range_of(first).last.min(outer.last) };
        starts.map(piece).collect()
    }

    /// Makes a range start at each of the `shards`.
    pub(crate) async fn refine(
        changes: &mut Table,
        shards: &[SlotRange],
    ) -> Result<(), WarehouseError> {
        let Layout(known) = Layout::of(changes);
        let missing = shards.iter().map(|shard| shard.first.0).filter(|at| !known.contains(at));
        let boundary = |slot| {
            let domain = format!("{BOUNDARY}{slot}");
            Action::DomainMetadata(Domain { domain, configuration: "{}".into(), removed: false })
        };
        let actions: Vec<Action> = missing.map(boundary).collect();
        changes.commit("SET RANGES", &actions, |_| !actions.is_empty()).await.map(drop)
    }
}

/// The slots of one of several jobs that divide the ranges among them, and the number of jobs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Part(pub(crate) SlotRange, pub(crate) u32);

impl FromStr for Part {
    type Err = String;

    fn from_str(text: &str) -> Result<Part, String> {
        let numbers = text.split_once('/').and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
        match numbers {
            Some((index, count @ 1..=4_096_u32)) if count > index => {
                Ok(Part(SlotRange::partition(count)[index as usize], count))
            }
            _ => Err("expected an index from 0 and a count of up to 4096, such as 0/4".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_state_their_range_and_foreign_ones_span_all() {
        let range = "1/16".parse::<Part>().unwrap().0;
        for (range, clustered) in [(range, false), (range, true), (ALL, false), (ALL, true)] {
            let path = new_path("month=2026-12", range, clustered);
            assert_eq!((of(&path), is_clustered(&path)), (range, clustered));
        }
        assert_eq!(domain("a", range), "a/slots-04096-08191");
        for path in ["x", "m/part-00000-00001.parquet", "m/slots-00009-00001-", "m/slots-é"] {
            assert_eq!(of(path), ALL);
        }
        assert!(["4/4", "0/0", "1", "-1/2"].iter().all(|text| text.parse::<Part>().is_err()));
    }

    #[test]
    fn a_layout_divides_a_range_without_gaps() {
        let layout = Layout::new([10, 20, u16::MAX]);
        let pieces = |outer| Vec::from_iter(layout.divide(outer).into_iter().map(name)).join(" ");
        assert_eq!(pieces(ALL), "00000-00009 00010-00019 00020-65534 65535-65535");
        assert_eq!(pieces(parse("5-10").unwrap()), "00005-00009 00010-00010");
    }
}
