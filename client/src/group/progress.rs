//! Waits for a group to catch up.

use std::collections::BTreeMap;
use std::time::Duration;

use platbook_protocol::status::{GroupShard, Progress};

use super::Group;

/// The polling interval.
const LOOK_EVERY: Duration = Duration::from_millis(250);

impl Group {
    /// Waits until the group has acknowledged every change that existed at the first status poll.
    pub async fn caught_up(&self) {
        let mut goal = BTreeMap::new();
        loop {
            match self.status().await {
                Ok(Some(status)) => {
                    if by_shard(status.shards).is_some_and(|shards| has_reached(&mut goal, &shards))
                    {
                        return;
                    }
                }
                Ok(None) => {}
                Err(error) => tracing::debug!(%error, "the group's progress is unknown"),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// Returns the progress in each shard, or `None` if any shard is unreachable.
fn by_shard(shards: Vec<GroupShard>) -> Option<BTreeMap<u32, Progress>> {
    shards.into_iter().map(|shard| Some((shard.shard.0, shard.progress.ok()?))).collect()
}

/// Checks the progress against `goal`, the sequence number to reach in each shard. A shard joins
/// the goal when it is first seen, because a split moves undelivered rows to a new shard.
fn has_reached(goal: &mut BTreeMap<u32, u64>, shards: &BTreeMap<u32, Progress>) -> bool {
    for (shard, progress) in shards {
        goal.entry(*shard).or_insert(progress.newest);
    }
    goal.iter().all(|(shard, seq)| {
        shards.get(shard).is_some_and(|at| !at.is_in_snapshot && at.seq >= *seq)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_splits_off_during_the_snapshot_is_awaited() {
        let at =
            |is_in_snapshot| Progress { seq: 5, newest: 5, is_in_snapshot, ..Progress::default() };
        let mut goal = BTreeMap::new();
        assert!(!has_reached(&mut goal, &[(1, at(true))].into()));
        assert!(!has_reached(&mut goal, &[(1, at(false)), (2, at(true))].into()));
        assert!(has_reached(&mut goal, &[(1, at(false)), (2, at(false))].into()));
    }

    #[test]
    fn a_shard_that_does_not_answer_leaves_the_progress_unknown() {
        let known = GroupShard { shard: 3.into(), progress: Ok(Progress::default()) };
        assert_eq!(by_shard(vec![known.clone()]), Some([(3, Progress::default())].into()));
        let silent = GroupShard { shard: 4.into(), progress: Err("timeout".to_string()) };
        assert_eq!(by_shard(vec![known, silent]), None);
    }
}
