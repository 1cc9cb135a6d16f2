//! Reports the progress and lag of consumer groups.

use std::collections::BTreeMap;

use platbook_protocol::group::{ConsumerGroup, calls};
use platbook_protocol::status::{GroupShard, GroupStatus, GroupSummary, MemberStatus, Progress};
use platbook_protocol::token::Position;
use platbook_protocol::{Seq, ShardId, TimeMs};
use serde_json::{Map, Value, json};

use crate::error::Failure;

/// Each shard's offsets, or the error from reading them.
pub(crate) type Offsets = BTreeMap<ShardId, Result<calls::Offsets, Failure>>;

/// The progress of a group in one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShardProgress {
    /// Everything up to this position is acknowledged.
    pub(crate) position: Position,
    newest: Seq,
    /// When the position last advanced; `None` if no member has read the shard yet.
    moved: Option<TimeMs>,
    waiting_since: Option<TimeMs>,
    is_overtaken: bool,
}

impl ShardProgress {
    fn behind(&self) -> u64 {
        self.newest.0.saturating_sub(self.position.seq().0)
    }

    /// Returns the age of the oldest unacknowledged change in seconds, or `None` if it is unknown
    /// or the group is still reading a snapshot.
    fn behind_seconds(&self, now: TimeMs) -> Option<u64> {
        let is_done = self.behind() == 0 && self.position.cursor().is_none();
        let since = self.waiting_since.or(is_done.then_some(now))?;
        Some(now.0.saturating_sub(since.0) / 1_000)
    }
}

/// The progress of the group in each of its shards. An offset from before the last seek does not
/// count.
pub(crate) fn progress_by_shard(
    group: &ConsumerGroup,
    read: &Offsets,
) -> BTreeMap<ShardId, Result<ShardProgress, String>> {
    let progress = |(shard, start): (&ShardId, &Position)| {
        let report = match read.get(shard) {
            Some(Ok(report)) => report,
            Some(Err(failure)) => return (*shard, Err(failure.to_string())),
            None => return (*shard, Err("not in the shard map".to_string())),
        };
        let found = report.offsets.iter().find(|(_, found)| found.offset.origin == group.origin);
        let progress = match found {
            Some((_, calls::GroupProgress { offset, waiting_since, is_overtaken })) => {
                ShardProgress {
                    position: offset.position.clone(),
                    newest: report.newest,
                    moved: Some(offset.moved),
                    waiting_since: *waiting_since,
                    is_overtaken: *is_overtaken,
                }
            }
            None => ShardProgress {
                position: start.clone(),
                newest: report.newest,
                moved: None,
                waiting_since: None,
                is_overtaken: false,
            },
        };
        (*shard, Ok(progress))
    };
    group.start.iter().map(progress).collect()
}

/// Returns the status of a group.
pub(crate) fn shown(name: &str, group: &ConsumerGroup, read: &Offsets, now: TimeMs) -> GroupStatus {
    let progress_by_shard = progress_by_shard(group, &of_group(name, read));
    // The total is unknown if any shard is unreachable, because it may have the largest lag.
    let of_all = |lag: fn(&ShardProgress, TimeMs) -> Option<u64>| -> Option<Vec<u64>> {
        progress_by_shard.values().map(|progress| lag(progress.as_ref().ok()?, now)).collect()
    };
    let behind = of_all(|progress, _| Some(progress.behind()));
    let seconds = of_all(ShardProgress::behind_seconds);
    let overtaken =
        progress_by_shard.values().flatten().filter(|progress| progress.is_overtaken).count();
    let shares = group.shares();
    let members = group.members.iter().map(|(member, until)| {
        let shards = shares.get(member.as_str()).into_iter().flatten().copied().collect();
        MemberStatus { member: member.clone(), until: *until, shards }
    });
    let lease_bytes = Some(group.settings.lease.bytes).filter(|bytes| *bytes != u64::MAX);
    let state = match (group.is_paused, group.members.is_empty()) {
        (true, _) => "paused",
        (false, true) => "idle",
        (false, false) => "reading",
    };
    let mut summary = GroupSummary::default();
    summary.name = name.to_string();
    summary.state = state.to_string();
    summary.owner = group.owner().map(str::to_string);
    summary.generation = group.generation;
    summary.query = query(group);
    summary.lease_hours = group.settings.lease.ms / (60 * 60 * 1_000);
    summary.lease_bytes = lease_bytes;
    summary.members = members.collect();
    summary.lag = behind.map(|behind| behind.iter().sum());
    summary.lag_seconds = seconds.and_then(|seconds| seconds.into_iter().max());
    summary.overtaken = overtaken;
    let shards = progress_by_shard.into_iter().map(|(shard, progress)| GroupShard {
        shard,
        progress: progress.map(|progress| of_shard(&progress, now)),
    });
    GroupStatus { summary, shards: shards.collect(), warning: None }
}

/// Filters every shard's offsets down to one group.
fn of_group(name: &str, read: &Offsets) -> Offsets {
    let only = |report: &calls::Offsets| calls::Offsets {
        newest: report.newest,
        offsets: report.offsets.iter().filter(|(found, _)| found == name).cloned().collect(),
    };
    read.iter()
        .map(|(shard, report)| (*shard, report.as_ref().map(only).map_err(Clone::clone)))
        .collect()
}

fn of_shard(progress: &ShardProgress, now: TimeMs) -> Progress {
    Progress {
        seq: progress.position.seq().0,
        newest: progress.newest.0,
        is_in_snapshot: progress.position.cursor().is_some(),
        lag: progress.behind(),
        lag_seconds: progress.behind_seconds(now),
        overtaken: progress.is_overtaken,
        moved: progress.moved,
    }
}

/// The query of the group; a parameter that repeats is a list.
fn query(group: &ConsumerGroup) -> Map<String, Value> {
    let mut object = Map::new();
    for (name, value) in &group.settings.query {
        match object.get_mut(name) {
            None => drop(object.insert(name.clone(), value.as_str().into())),
            Some(Value::Array(values)) => values.push(value.as_str().into()),
            Some(single) => *single = json!([single.take(), value]),
        }
    }
    object
}

#[cfg(test)]
mod tests {
    use platbook_protocol::group::roster::Lease;
    use platbook_protocol::group::{GroupSettings, Offset};

    use super::*;

    const NOW: TimeMs = TimeMs(60_000);

    /// A shard with 9 changes, and an offset.
    fn shard(position: Position, waiting_since: Option<TimeMs>) -> Result<calls::Offsets, Failure> {
        let lease = Lease { ms: 1, bytes: 1 };
        let offset = Offset { origin: 1, generation: 1, position, moved: TimeMs(1), lease };
        let progress = calls::GroupProgress { offset, waiting_since, is_overtaken: false };
        Ok(calls::Offsets { newest: Seq(9), offsets: vec![("g".to_string(), progress)] })
    }

    /// Returns the lag of a group with these shards, in changes and in seconds.
    fn lag(shards: impl IntoIterator<Item = Result<calls::Offsets, Failure>>) -> (Value, Value) {
        let read: Offsets = (1..).map(ShardId).zip(shards).collect();
        let group = ConsumerGroup {
            settings: GroupSettings { query: Vec::new(), lease: Lease { ms: 1, bytes: 1 } },
            ownership: platbook_protocol::group::Ownership::Adoptable,
            secret: [0; 32],
            start: read.keys().map(|shard| (*shard, Position::Follow { seq: Seq(0) })).collect(),
            origin: 1,
            generation: 1,
            is_paused: false,
            members: BTreeMap::new(),
        };
        let shown = json!(shown("g", &group, &read, NOW));
        (shown["lag"].clone(), shown["lag_seconds"].clone())
    }

    #[test]
    fn an_unknown_lag_is_not_reported_as_zero() {
        let done = || shard(Position::Follow { seq: Seq(9) }, None);
        let late = || shard(Position::Follow { seq: Seq(4) }, Some(TimeMs(50_000)));
        let unread = || shard(Position::State { seq: Seq(9), cursor: Vec::new() }, None);
        let silent =
            || Err(Failure::Unavailable { shard: ShardId(2), reason: "it has no leader".into() });
        assert_eq!(lag([done(), done()]), (json!("0"), json!(0)));
        assert_eq!(lag([done(), late()]), (json!("5"), json!(10)));
        assert_eq!(lag([done(), unread()]), (json!("0"), Value::Null));
        assert_eq!(lag([late(), silent()]), (Value::Null, Value::Null));
    }
}
