//! The periods in which the history is incomplete.
//!
//! [`Progress`] has the sequence numbers that a shard's writer has missed. The commit that records
//! them also stores their times, in a domain of its own, which earlier releases ignore. A
//! version whose [place is unknown](crate::late) leaves a gap too, without sequence numbers, and
//! so can the [end of an archive](crate::seam).

use std::collections::BTreeMap;

use platbook_delta::action::{Action, Domain};
use platbook_delta::snapshot::Snapshot;
use platbook_listing::Date;
use platbook_protocol::{Slot, SlotRange, TimeMs};
use serde::{Deserialize, Serialize};

use crate::calendar::Calendar;
use crate::late::unplaced_periods;
use crate::progress::{self, Progress};
use crate::table::Table;

/// Domain key for the [`Span`]s of a shard, after the prefix of its cluster.
const TIMES: &str = "gap-times-";

/// Changes that the warehouse never received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Missed {
    /// The number of the cluster, counted from 1.
    pub cluster: usize,
    /// The shard.
    pub shard: u32,
    /// The first missing sequence number.
    pub first: u64,
    /// The last missing sequence number.
    pub last: u64,
}

/// A period in which the history may lack versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The cause, or `None` for a version without a known place, and for the end of an archive.
    pub missed: Option<Missed>,
    /// The time up to which the history was complete, if that is known.
    pub from: Option<TimeMs>,
    /// The time from which it is complete again, if that is known.
    pub until: Option<TimeMs>,
    /// The days of those two times in the time zone of the statistics.
    pub days: [Option<Date>; 2],
    slots: Option<SlotRange>,
}

impl Gap {
    /// Returns whether the missing changes can concern a ZIP.
    pub fn has_zip(&self, zip: &str) -> bool {
        self.slots.is_none_or(|slots| slots.contains(Slot::of(zip.as_bytes())))
    }

    /// Describes the period, such as `from 2026-12-01T08:00:00Z until 2026-12-03T10:00:00Z`.
    pub fn period(&self) -> String {
        let text = |seconds: u64| {
            let time = jiff::Timestamp::from_second(seconds.cast_signed());
            time.unwrap_or(jiff::Timestamp::MAX).to_string()
        };
        let from = self.from.map(|time| text(time.0 / 1_000));
        match (from, self.until.map(|time| text(time.0.div_ceil(1_000)))) {
            (Some(from), Some(until)) => format!("from {from} until {until}"),
            (Some(from), None) => format!("after {from}"),
            (None, Some(until)) => format!("before {until}"),
            (None, None) => "at an unknown time".to_string(),
        }
    }
}

/// The stored times of the gap with the sequence numbers `first` to `last`, in milliseconds since
/// 1970, and the first and last slot of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    first: u64,
    last: u64,
    from: Option<u64>,
    until: u64,
    slots: Option<(u16, u16)>,
}

fn key(cluster: usize, shard: u32) -> String {
    format!("{}{TIMES}{shard}", progress::prefix(cluster))
}

fn spans(table: &Snapshot, cluster: usize, shard: u32) -> Vec<Span> {
    let text = table.domains.get(&key(cluster, shard));
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Returns the gaps of all clusters. `changes` needs no files.
pub fn gaps(changes: &Table) -> Vec<Gap> {
    let table = changes.snapshot();
    let calendar = Calendar::of(changes).unwrap_or_default();
    let replacements = progress::replacements(table);
    let gap = |missed, from: Option<TimeMs>, until: Option<TimeMs>, slots| {
        let days = [from, until].map(|time| time.map(|time| calendar.day(time)));
        Gap { missed, from, until, days, slots }
    };
    let mut gaps = Vec::new();
    for cluster in 1..=progress::cluster_number(table) {
        let replaced_at = replacements.get(cluster - 1).map(|next| next.at);
        for (shard, progress) in progress::of_cluster(table, cluster) {
            let spans = spans(table, cluster, shard);
            for (first, last) in progress.gaps {
                let span = spans.iter().find(|span| span.first == first);
                let from = span.and_then(|span| span.from).map(TimeMs);
                // An earlier release can widen a gap without recording the time.
                let until = span.filter(|span| span.last == last).map(|span| span.until);
                let until = until.or(replaced_at).map(TimeMs);
                let slots = span.and_then(|span| span.slots);
                let slots = slots.map(|(a, b)| SlotRange { first: Slot(a), last: Slot(b) });
                gaps.push(gap(Some(Missed { cluster, shard, first, last }), from, until, slots));
            }
        }
    }
    let unplaced = unplaced_periods(table).into_iter().chain(crate::seam::gap(table));
    gaps.extend(unplaced.map(|span| gap(None, Some(span.from), Some(span.until), None)));
    gaps
}

/// What a writer knows about the gaps that it has found in a shard since its last commit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extent {
    pub(crate) slots: Option<SlotRange>,
    /// The earliest send time of a late message whose effect is uncertain.
    pub(crate) doubted_from: Option<TimeMs>,
}

/// Returns whether any of the `shards` has a gap without its times.
pub(crate) fn has_undated(table: &Snapshot, shards: &BTreeMap<u32, Progress>) -> bool {
    let cluster = progress::cluster_number(table);
    shards.iter().filter(|(_, it)| !it.gaps.is_empty()).any(|(shard, progress)| {
        let dated = spans(table, cluster, *shard).into_iter().map(|span| (span.first, span.last));
        !dated.eq(progress.gaps.iter().copied())
    })
}

/// Returns the action that dates a shard's `gaps`. The table has every change that the store had at
/// `caught_up_at`.
pub(crate) fn date(
    table: &Snapshot,
    shard: u32,
    gaps: &[(u64, u64)],
    extent: Extent,
    caught_up_at: Option<TimeMs>,
    now: TimeMs,
) -> Action {
    let cluster = progress::cluster_number(table);
    let known = spans(table, cluster, shard);
    let committed = progress::of_shards(table).remove(&shard).unwrap_or_default().gaps;
    // The ledger can be newer than a `listing_changes` that was restored from a copy.
    let bounds = [extent.doubted_from, progress::committed_at(table, shard), Some(now)];
    let from = caught_up_at.map(|at| bounds.into_iter().flatten().fold(at, TimeMs::min).0);
    let slots = extent.slots.map(|slots| (slots.first.0, slots.last.0));
    let span = |&(first, last): &(u64, u64)| {
        let new = Span { first, last, from, until: now.0, slots };
        match known.iter().find(|span| span.first == first) {
            Some(span) if span.last == last => *span,
            Some(span) => Span { from: span.from.min(from), slots: span.slots, ..new },
            // An earlier release has found this gap, at any time before now.
            None if committed.iter().any(|gap| gap.0 == first) => {
                Span { from: None, slots: None, ..new }
            }
            None => new,
        }
    };
    let spans: Vec<Span> = gaps.iter().map(span).collect();
    let configuration = serde_json::to_string(&spans).expect("numbers serialize");
    Action::DomainMetadata(Domain { domain: key(cluster, shard), configuration, removed: false })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::table;

    /// Commits the gaps of shard 1 at `now`, with their times unless `extent` is `None`.
    async fn commit(table: &mut Table, gaps: &[(u64, u64)], extent: Option<Extent>, now: u64) {
        let shards = [(1, Progress { seq: Some(99), state_events: 0, gaps: gaps.to_vec() })].into();
        let mut actions = progress::actions(table.snapshot(), "a", &"t".into(), &shards, now);
        assert!(has_undated(table.snapshot(), &shards));
        let caught_up_at = Some(TimeMs(now - 500));
        let times = |extent| date(table.snapshot(), 1, gaps, extent, caught_up_at, TimeMs(now));
        actions.extend(extent.map(times));
        table.commit("WRITE", &actions, |_| true).await.unwrap();
        assert_eq!(has_undated(table.snapshot(), &shards), extent.is_none());
    }

    fn times(table: &Table) -> Vec<[Option<u64>; 2]> {
        gaps(table).iter().map(|gap| [gap.from, gap.until].map(|time| Some(time?.0))).collect()
    }

    #[tokio::test]
    async fn a_gap_lasts_from_the_last_complete_time_until_its_commit() {
        let mut table = table().await;
        commit(&mut table, &[(2, 3)], None, 1_000).await;
        assert_eq!(times(&table), [[None, None]]);
        let half = Extent { slots: Some(SlotRange::partition(2)[0]), doubted_from: None };
        commit(&mut table, &[(2, 3), (7, 8)], Some(half), 1_200).await;
        assert_eq!(times(&table), [[None, Some(1_200)], [Some(700), Some(1_200)]]);
        let doubt = Extent { slots: None, doubted_from: Some(TimeMs(100)) };
        commit(&mut table, &[(2, 3), (7, 9)], Some(doubt), 5_000).await;
        assert_eq!(times(&table), [[None, Some(1_200)], [Some(100), Some(5_000)]]);

        let found = gaps(&table);
        let zips: Vec<String> = (98_000..98_020).map(|zip| zip.to_string()).collect();
        let count = |gap: &Gap| zips.iter().filter(|zip| gap.has_zip(zip)).count();
        assert!(count(&found[0]) == 20 && (1..20).contains(&count(&found[1])));
        assert_eq!(found[1].period(), "from 1970-01-01T00:00:00Z until 1970-01-01T00:00:05Z");
        let stored = &table.snapshot().domains["platbook.gap-times-1"];
        assert_eq!(stored, include_str!("../tests/stored/gap-times-3.json").trim_end());
    }
}
