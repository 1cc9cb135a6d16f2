//! The version of `listing_changes` that the derived tables reflect, and the changes since then.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStoreExt;
use platbook_delta::action::{Action, Add, CommitInfo};
use platbook_protocol::{SlotRange, TimeMs};
use serde::{Deserialize, Serialize};

use super::plan::Census;
use super::{Input, input};
use crate::calendar::Calendar;
use crate::error::WarehouseError;
use crate::table::{Table, month_of};
use crate::{audit, ranges};

/// Domain key of a range's watermark in the state table. Before its first round, the value is null.
///
/// The public table that a round commits to last has a copy, which tells what readers can see.
pub(super) const WATERMARK: &str = "platbook.watermark";
/// Increase this when the layout of the state or the definition of a derived column changes. A
/// state with another value is rebuilt from `listing_changes`, and is read as it is until then.
const DEFINITIONS: u32 = 4;
/// A previous round that is further ahead of the clock is taken to have had the wrong time.
const AHEAD_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// The number of commits that are read concurrently.
const READS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Watermark {
    definitions: u32,
    time_zone: String,
    /// The id and version of `listing_changes`.
    table: String,
    pub(crate) version: u64,
    /// The commit with that version, which reveals whether the table was rolled back.
    commit: Option<CommitInfo>,
    /// The time of the round, in milliseconds since 1970.
    time: u64,
    /// Whether the round used rows whose columns must be recomputed.
    pub(super) has_outdated_rows: bool,
    /// Whether the range has an index, as every range of the current definitions does.
    #[serde(default)]
    pub(crate) has_index: bool,
    /// The [`audit::count`] at that version.
    #[serde(default)]
    commits: Option<i64>,
    /// `None` until the round has read the ledger, and in a state of earlier definitions.
    #[serde(default)]
    pub(super) ledger: Option<LedgerPosition>,
    /// The round reflects every message that reached the store before this time.
    #[serde(default)]
    pub(crate) complete_until: Option<u64>,
}

/// The commits of the ledger that a round has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LedgerPosition {
    pub(super) version: u64,
    /// Later commits, which the round has made itself.
    pub(super) own: Vec<u64>,
}

/// The changes to `listing_changes` since a watermark.
#[derive(Debug, Default)]
pub(super) struct Increment {
    /// The files with new rows. Compaction may have removed them, but vacuum keeps them for a week.
    pub(super) files: Vec<Input>,
    /// The ZIPs from which rows were removed.
    pub(super) stale: BTreeSet<String>,
}

impl Watermark {
    pub(crate) fn of(state: &Table, range: SlotRange) -> Option<Watermark> {
        serde_json::from_str(state.snapshot().domains.get(&ranges::domain(WATERMARK, range))?).ok()
    }

    /// Returns the ranges into which the derived tables are divided.
    pub(crate) fn ranges(state: &Table) -> Vec<SlotRange> {
        let keys = state.snapshot().domains.range(WATERMARK.to_string()..).map(|(key, _)| key);
        let found: Vec<_> =
            keys.take_while(|key| key.starts_with(WATERMARK)).map(|key| ranges::of(key)).collect();
        if found.is_empty() { vec![ranges::ALL] } else { found }
    }

    /// Returns the watermarks of all slots, or `None` if a range has none in this table.
    pub(crate) fn all(table: &Table) -> Option<Vec<Watermark>> {
        let ranges = Watermark::ranges(table);
        let width = |range: &SlotRange| usize::from(range.last.0 - range.first.0) + 1;
        // The pieces of a divided range can be published separately.
        if ranges.iter().map(width).sum::<usize>() != width(&ranges::ALL) {
            return None;
        }
        ranges.into_iter().map(|range| Watermark::of(table, range)).collect()
    }

    /// Returns the watermark of a round that starts now. Its time does not follow a clock that is
    /// slightly behind that of the previous round.
    pub(super) fn next(
        changes: &Table,
        calendar: &Calendar,
        previous: Option<&Watermark>,
    ) -> Watermark {
        let now = changes.clock().wall().0;
        let previous = previous.map(|previous| previous.time);
        Watermark {
            definitions: DEFINITIONS,
            time_zone: calendar.name().to_string(),
            table: changes.id().to_string(),
            version: changes.snapshot().version,
            commit: changes.head().cloned(),
            time: previous.filter(|time| *time <= now + AHEAD_MS_MAX).unwrap_or(0).max(now),
            has_outdated_rows: false,
            has_index: true,
            commits: Some(audit::count(changes.snapshot())),
            ledger: None,
            complete_until: None,
        }
    }

    pub(crate) fn time(&self) -> TimeMs {
        TimeMs(self.time)
    }

    /// Returns the domain's key and value.
    pub(super) fn domain(watermark: Option<&Watermark>, range: SlotRange) -> (String, String) {
        let value = serde_json::to_string(&watermark).expect("strings and numbers serialize");
        (ranges::domain(WATERMARK, range), value)
    }

    /// Returns the changes up to `next`, or `None` if the derived tables must be rebuilt.
    pub(super) async fn increment(
        &self,
        changes: &Table,
        next: &Watermark,
        range: SlotRange,
    ) -> Result<Option<Increment>, WarehouseError> {
        let day = |time: TimeMs| Calendar::of(changes).map(|calendar| calendar.day(time));
        let is_continued = self.definitions == next.definitions
            && (&self.time_zone, &self.table) == (&next.time_zone, &next.table)
            && self.version <= next.version
            && self.time <= next.time
            // In a few time zones, the end of daylight saving time repeats a day.
            && day(self.time())? <= day(next.time())?
            && !self.has_outdated_rows;
        if !is_continued || changes.commit_info(self.version).await? != self.commit {
            return Ok(None);
        }
        let mut increment = Increment::default();
        let versions = stream::iter(self.version + 1..=next.version);
        let mut commits =
            versions.map(|version| changes.commit_actions(version)).buffered(READS_MAX);
        let mut count = self.commits;
        while let Some(actions) = commits.try_next().await? {
            let actions = actions.filter(|actions| audit::continues(&mut count, actions));
            match actions.map_or(Effect::Unknown, |actions| Effect::of(actions, range)) {
                Effect::Append(files) => increment.files.extend(files),
                Effect::Delete { removed, added } => {
                    increment.stale.extend(shrunk_zips(changes, range, &removed, &added).await?);
                }
                Effect::Unknown => return Ok(None),
            }
        }
        Ok(count.is_none_or(|_| count == next.commits).then_some(increment))
    }
}

/// The effect of a commit on the rows of the table.
enum Effect {
    Append(Vec<Input>),
    /// Files were replaced by copies that lack some rows.
    Delete {
        removed: Vec<String>,
        added: Vec<Input>,
    },
    Unknown,
}

impl Effect {
    fn of(actions: Vec<Action>, range: SlotRange) -> Effect {
        let is_own = |path: &str| ranges::touches(path, &[range]);
        let mut operation = None;
        let mut added = Vec::new();
        let mut removed = Vec::new();
        for action in actions {
            match action {
                Action::CommitInfo(info) if info.engine_info.starts_with("Platbook/") => {
                    operation = Some(info.operation);
                }
                Action::Add(file) if file.data_change && is_own(&file.path) => {
                    added.push(input(month_of(&file), file));
                }
                Action::Remove(file) if file.data_change && is_own(&file.path) => {
                    removed.push(file.path)
                }
                _ => {}
            }
        }
        match operation.as_deref() {
            Some(audit::RECOVER) => Effect::Unknown,
            Some("DELETE") => Effect::Delete { removed, added },
            Some(_) if removed.is_empty() => Effect::Append(added),
            None if removed.is_empty() && added.is_empty() => Effect::Append(added),
            _ => Effect::Unknown,
        }
    }
}

/// Returns the ZIPs that have fewer rows in the `added` files than in the `removed` ones.
async fn shrunk_zips(
    changes: &Table,
    range: SlotRange,
    removed: &[String],
    added: &[Input],
) -> Result<Vec<String>, WarehouseError> {
    let mut files = Vec::new();
    for path in removed {
        let size = changes.storage().head(&changes.resolve(path)).await?.size;
        let file = Add {
            path: path.clone(),
            partition_values: BTreeMap::new(),
            size: size as i64,
            modification_time: 0,
            data_change: true,
            stats: None,
        };
        files.push(input(None, file));
    }
    let before = Census::take(changes, range, &files, None).await?.rows;
    let after = Census::take(changes, range, added, None).await?.rows;
    let shrunk = before.into_iter().filter(|(zip, rows)| after.get(zip) != Some(rows));
    Ok(shrunk.map(|(zip, _)| zip).collect())
}
