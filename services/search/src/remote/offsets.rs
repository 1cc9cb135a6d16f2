//! Derives the freshness of an index from the offsets of its consumer group.
//!
//! Each poll returns the newest change of every shard. Once the group has acknowledged those
//! changes, the index includes every write that preceded the poll. This needs nothing from the
//! indexers, and also works on an idle store.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use platbook_client::status::{self, GroupShard, GroupStatus};
use platbook_client::{Client, Error, ShardId, TimeMs};
use platbook_server::Clock;
use tokio::time::Instant;

use super::checkpoint::Offsets;
use super::reader::Index;

/// The polling interval while a request waits for `min_at`.
const WAITING_POLL: Duration = Duration::from_millis(100);
/// The number of polls remembered. Beyond it, the lag that the store reports is precise enough.
const POLLS_MAX: usize = 64;
/// A member is stalled if it has a backlog and acknowledges nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Interprets the status of an index's group.
#[derive(Debug)]
pub(super) struct GroupProgress(GroupStatus);

impl GroupProgress {
    /// Returns a sequence number of every shard, or `None` if a shard is unavailable.
    fn offsets(&self, field: fn(&status::Progress) -> u64) -> Option<Offsets> {
        let offset =
            |shard: &GroupShard| Some((shard.shard.0, field(shard.progress.as_ref().ok()?)));
        self.0.shards.iter().map(offset).collect()
    }

    /// Returns whether every shard is available and has finished its snapshot or catch-up.
    pub(super) fn is_following(&self) -> bool {
        self.0.shards.iter().all(GroupShard::is_following)
    }

    /// Returns whether a member's session lasts beyond `now_ms`.
    pub(super) fn has_members(&self, now_ms: u64) -> bool {
        self.0.summary.members.iter().any(|member| member.until.0 > now_ms)
    }

    /// Returns the progress of each member that has a backlog. It changes with every
    /// acknowledgement.
    fn backlogs(&self) -> impl Iterator<Item = (&str, Progress)> {
        self.0.summary.members.iter().filter_map(move |member| {
            let shards = self.0.shards.iter().filter(|shard| member.shards.contains(&shard.shard));
            let mut known = shards.clone().flat_map(|shard| &shard.progress);
            let is_behind = known.any(|at| at.is_in_snapshot || at.lag > 0);
            let moved = |shard: &GroupShard| shard.progress.as_ref().ok()?.moved;
            let progress = shards.map(|shard| (shard.shard, moved(shard)));
            is_behind.then_some((member.member.as_str(), progress.collect()))
        })
    }
}

/// The polls whose newest changes the group has not acknowledged yet, oldest first.
#[derive(Debug, Default)]
struct Polls(VecDeque<(u64, Offsets)>);

impl Polls {
    /// Adds a poll that started at `time`, and returns the time up to which the index is complete.
    fn add(&mut self, time: u64, status: &GroupProgress) -> Option<u64> {
        if self.0.len() == POLLS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((time, status.offsets(|at| at.newest)?));
        let acknowledged = status.offsets(|at| at.seq).filter(|_| status.is_following())?;
        // The store rounds the lag down to whole seconds.
        let lag_ms = status.0.summary.lag_seconds.map(|lag| (lag + 1) * 1_000);
        let mut complete = lag_ms.map(|lag_ms| time.saturating_sub(lag_ms));
        self.0.retain(|(time, newest)| {
            let is_reached = newest.iter().all(|(shard, seq)| acknowledged.get(shard) >= Some(seq));
            if is_reached {
                complete = complete.max(Some(*time));
            }
            !is_reached
        });
        complete
    }
}

/// Follows the consumer group of one index.
#[derive(Debug)]
pub(super) struct GroupTracker {
    pub(super) name: String,
    polls: Mutex<Polls>,
    /// Held by the one waiting request that polls on behalf of all.
    poller: tokio::sync::Mutex<()>,
}

impl GroupTracker {
    pub(super) fn new(name: &str) -> GroupTracker {
        GroupTracker { name: name.to_string(), polls: Mutex::default(), poller: Default::default() }
    }
}

impl Index {
    /// Reads the group's status and advances the time up to which the index is complete. Returns
    /// `None` if there is no group.
    pub(super) async fn poll_group(
        &self,
        client: &Client,
        clock: &Clock,
    ) -> Result<Option<GroupProgress>, Error> {
        let Some(group) = &self.group else { return Ok(None) };
        // A write may be acknowledged later in the current millisecond.
        let time = clock.wall().0.saturating_sub(1);
        let Some(status) = client.group(&group.name).status().await? else { return Ok(None) };
        let status = GroupProgress(status);
        let at = group.polls.lock().unwrap_or_else(PoisonError::into_inner).add(time, &status);
        self.progress.resolve_at_least(at.unwrap_or_default());
        Ok(Some(status))
    }

    /// Waits until the index includes every write acknowledged before this call.
    pub(crate) async fn wait_until_current(
        &self,
        client: &Client,
        clock: &Clock,
    ) -> Result<(), Error> {
        let Some(group) = &self.group else { return std::future::pending().await };
        let requested = clock.wall().0;
        let mut positions = self.progress.positions();
        // The index owns the sender, so the channel cannot close.
        let reached = async { drop(positions.wait_for(|position| position.at >= requested).await) };
        let poll = async {
            let _turn = group.poller.lock().await;
            loop {
                if let Err(error) = self.poll_group(client, clock).await {
                    return error;
                }
                tokio::time::sleep(WAITING_POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = reached => Ok(()),
            error = poll => Err(error),
        }
    }
}

/// The offsets of a member, for each of its shards.
type Progress = Vec<(ShardId, Option<TimeMs>)>;

/// Finds members that hold shards without working on them.
#[derive(Debug, Default)]
pub(super) struct StallDetector(BTreeMap<String, (Progress, Instant)>);

impl StallDetector {
    /// Records a status, and returns a stalled member other than `own`. While `own` is stuck as
    /// well, the engine is the likely cause, and a rebalance would only discard running requests.
    pub(super) fn find(&mut self, status: &GroupProgress, own: &str, now: Instant) -> Option<&str> {
        let mut previous = std::mem::take(&mut self.0);
        for (member, progress) in status.backlogs() {
            let unchanged = previous.remove(member).filter(|(known, _)| *known == progress);
            self.0.insert(member.to_string(), unchanged.unwrap_or((progress, now)));
        }
        if self.0.get(own).is_some_and(|(_, since)| now - *since >= STALL_TIMEOUT / 2) {
            return None;
        }
        let stalled = self.0.iter().find(|(_, (_, since))| now - *since >= STALL_TIMEOUT);
        stalled.map(|(member, _)| member.as_str())
    }
}

#[cfg(test)]
mod tests {
    use platbook_client::status::MemberStatus;

    use super::*;

    /// Member `a` reads an idle shard, and member `b` reads one with these offsets.
    fn status(seq: u64, newest: u64, is_state: bool) -> GroupProgress {
        let mut group = GroupStatus::default();
        group.summary.lag_seconds = Some(if seq == newest { 0 } else { 30 });
        for (member, shard, seq, newest, is_in_snapshot) in
            [("a", ShardId(1), 3, 3, false), ("b", ShardId(2), seq, newest, is_state)]
        {
            let progress = status::Progress {
                seq,
                newest,
                is_in_snapshot,
                lag: newest - seq,
                moved: Some(TimeMs(seq)),
                ..status::Progress::default()
            };
            group.shards.push(GroupShard { shard, progress: Ok(progress) });
            let member =
                MemberStatus { member: member.into(), until: TimeMs(0), shards: vec![shard] };
            group.summary.members.push(member);
        }
        GroupProgress(group)
    }

    #[test]
    fn an_index_is_complete_up_to_the_last_poll_whose_changes_are_acknowledged() {
        let mut polls = Polls::default();
        assert_eq!(polls.add(100_000, &status(5, 5, true)), None);
        assert_eq!(polls.add(101_000, &status(4, 7, false)), Some(70_000));
        assert_eq!(polls.add(102_000, &status(7, 9, false)), Some(101_000));
        let mut unavailable = status(9, 9, false);
        unavailable.0.shards[0].progress = Err("timeout".to_string());
        assert_eq!(polls.add(103_000, &unavailable), None);
        assert_eq!(polls.add(104_000, &status(9, 9, false)), Some(104_000));
        assert!(polls.0.is_empty());
    }

    #[test]
    fn only_another_member_with_an_unchanged_backlog_is_stalled() {
        let start = Instant::now();
        let find = |own: &str, first: GroupProgress, second: GroupProgress| {
            let mut detector = StallDetector::default();
            assert_eq!(detector.find(&first, own, start), None);
            detector.find(&second, own, start + STALL_TIMEOUT).map(str::to_string)
        };
        assert_eq!(find("a", status(4, 7, false), status(4, 9, false)).unwrap(), "b");
        assert_eq!(find("a", status(4, 4, true), status(4, 4, true)).unwrap(), "b");
        assert_eq!(find("b", status(4, 7, false), status(4, 9, false)), None);
        assert_eq!(find("a", status(4, 7, false), status(5, 9, false)), None);
        assert_eq!(find("a", status(4, 4, false), status(4, 9, false)), None);
        let both_stuck = || {
            let mut status = status(4, 7, false);
            status.0.shards[0].progress.as_mut().unwrap().lag = 2;
            status
        };
        assert_eq!(find("a", both_stuck(), both_stuck()), None);
    }
}
