//! Records when entries were committed, so that lag can be measured in time.
//!
//! A count of entries says little: a thousand can be a second of a burst or a day of a quiet shard.
//! Every append and heartbeat carries the leader's commit index, so both sides learn the times
//! without further messages, each by its own clock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use platbook_protocol::replication::ReplicaState;
use tokio::time::Instant;

use super::types::{self, Types};

/// Commits that are this close together share a mark.
const RESOLUTION: Duration = Duration::from_millis(100);
/// At this length, marks are merged if their distance is small for their age.
const MARKS_MAX: usize = 512;
/// A lag of this many tolerances is no longer put down to a burst.
const FAR_BEHIND_FACTOR: u32 = 20;

/// The entries after the previous mark, up to `index`.
#[derive(Clone, Copy, Debug)]
struct Mark {
    index: u64,
    /// The last announcement that lacked them. They may have been committed at any time since.
    absent_at: Option<Instant>,
    /// The first announcement that had any of them.
    seen_at: Instant,
}

/// The commit indexes that a replica has announced as a leader, or received as a follower.
#[derive(Debug)]
pub(super) struct Timeline {
    tolerance: Duration,
    /// Ordered by index and by time.
    marks: Vec<Mark>,
    heard_at: Option<Instant>,
    /// The term of the last announcement, and the time of the first in that term.
    term: Option<(u64, Instant)>,
    /// The index of a snapshot that was offered, until the replica is current again.
    snapshot: Option<u64>,
}

impl Timeline {
    fn new(tolerance: Duration) -> Timeline {
        Timeline { tolerance, marks: Vec::new(), heard_at: None, term: None, snapshot: None }
    }

    pub(super) fn tolerance(&self) -> Duration {
        self.tolerance
    }

    fn announce(&mut self, term: u64, index: u64, now: Instant) {
        if self.marks.last().is_some_and(|last| index < last.index) {
            // Heartbeats and appends overtake each other. If the higher index is never repeated,
            // however, the shard was rewound, and nobody will reach it.
            if self.is_connected(now) {
                return;
            }
            *self = Timeline::new(self.tolerance);
        }
        if self.term.is_none_or(|(known, _)| known != term) {
            self.term = Some((term, now));
        }
        let absent_at = self.heard_at.replace(now);
        match self.marks.last_mut() {
            Some(last) if last.index == index => {}
            // A mark that follows a silence counts as old, so new entries must not join it.
            Some(last) if last.absent_at.is_some_and(|at| now - at < RESOLUTION) => {
                last.index = index;
            }
            Some(_) | None => self.marks.push(Mark { index, absent_at, seen_at: now }),
        }
        if self.marks.len() >= MARKS_MAX {
            self.marks.dedup_by(|later, earlier| {
                let is_close = later.seen_at - earlier.seen_at <= (now - later.seen_at) / 8;
                if is_close {
                    earlier.index = later.index;
                }
                is_close
            });
        }
    }

    pub(super) fn on_snapshot(&mut self, index: u64) {
        self.snapshot = Some(index);
    }

    fn is_connected(&self, now: Instant) -> bool {
        self.heard_at.is_some_and(|at| now - at <= self.tolerance)
    }

    /// Returns whether the leader of `term` has had the time to hear from every follower.
    pub(super) fn is_established(&self, term: u64, now: Instant) -> bool {
        self.term.is_some_and(|(known, since)| known == term && now - since > self.tolerance)
    }

    fn first_after(&self, index: u64) -> Option<&Mark> {
        self.marks.get(self.marks.partition_point(|mark| mark.index <= index))
    }

    /// Returns whether an entry after `index` may have been committed before the tolerance.
    pub(super) fn is_behind(&self, index: u64, now: Instant) -> bool {
        let is_old = |mark: &Mark| mark.absent_at.is_none_or(|at| now - at > self.tolerance);
        self.first_after(index).is_some_and(is_old)
    }

    /// Returns whether a leader has been offering the entries after `index` for a long time.
    pub(super) fn is_far_behind(&self, index: u64, now: Instant) -> bool {
        let is_old = |mark: &Mark| now - mark.seen_at > self.tolerance * FAR_BEHIND_FACTOR;
        self.is_connected(now) && self.first_after(index).is_some_and(is_old)
    }

    /// Counts the committed entries after `index`.
    pub(super) fn lag_entries(&self, index: u64, now: Instant) -> Option<u64> {
        let newest = self.marks.last().filter(|_| self.is_connected(now))?;
        Some(newest.index.saturating_sub(index))
    }

    /// Returns for how long the entry after `index` has been known to be committed.
    pub(super) fn lag_ms(&self, index: u64, now: Instant) -> Option<u64> {
        let age = self.first_after(index).map_or(Duration::ZERO, |mark| now - mark.seen_at);
        self.is_connected(now).then_some(age.as_millis() as u64)
    }

    /// Judges the replica that keeps this timeline, and notes the end of a snapshot's catch-up.
    pub(super) fn judge(&mut self, applied: u64, now: Instant) -> ReplicaState {
        let state = if !self.is_connected(now) {
            ReplicaState::Disconnected
        } else if self.is_behind(applied, now) {
            ReplicaState::Behind
        } else {
            ReplicaState::Current
        };
        self.snapshot.take_if(|index| state == ReplicaState::Current && *index <= applied);
        self.snapshot.map_or(state, |_| ReplicaState::Snapshot)
    }
}

/// A replica's [`Timeline`]. Clones share it.
#[derive(Clone)]
pub(crate) struct Commits(Arc<Mutex<Timeline>>);

impl Commits {
    /// A replica is current if it has all entries that were committed more than `tolerance` ago.
    pub(crate) fn new(tolerance: Duration) -> Commits {
        Commits(Arc::new(Mutex::new(Timeline::new(tolerance))))
    }

    pub(super) fn timeline(&self) -> MutexGuard<'_, Timeline> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the commit index of a request that this replica sends or receives.
    pub(super) fn note(&self, request: &AppendEntriesRequest<Types>) {
        // A leader knows what its predecessors committed only once it has committed an entry too.
        if let Some((term, index)) = request.leader_commit.as_ref().map(types::parts)
            && term == request.vote.leader_id().term
        {
            self.note_index(term, index);
        }
    }

    /// Records that the leader of `term` has committed its own entry at `index`.
    pub(super) fn note_index(&self, term: u64, index: u64) {
        self.timeline().announce(term, index, Instant::now());
    }

    /// Ends a snapshot's catch-up on time even if nobody asks for the replica's state. A later
    /// burst would otherwise be taken for a part of it.
    pub(super) fn note_applied(&self, applied: impl FnOnce() -> u64) {
        let mut timeline = self.timeline();
        if timeline.snapshot.is_some() {
            timeline.judge(applied(), Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::replication::ReplicaState::{Behind, Current, Disconnected, Snapshot};

    use super::*;

    /// Returns a timeline, and a clock in seconds.
    fn start() -> (Timeline, impl Fn(u64) -> Instant) {
        let began = Instant::now();
        (Timeline::new(Duration::from_secs(3)), move |second| began + Duration::from_secs(second))
    }

    #[test]
    fn entries_from_before_a_start_or_a_silence_get_no_tolerance() {
        let (mut timeline, at) = start();
        assert_eq!(timeline.judge(1, at(0)), Disconnected);
        timeline.announce(1, 586, at(0));
        assert_eq!(timeline.lag_entries(1, at(0)), Some(585));
        assert_eq!([585, 586].map(|index| timeline.judge(index, at(0))), [Behind, Current]);
        assert_eq!(timeline.judge(586, at(4)), Disconnected);
        assert_eq!(timeline.lag_entries(586, at(4)), None);
        timeline.announce(2, 587, at(100));
        assert_eq!(timeline.judge(586, at(100)), Behind);
        assert!(!timeline.is_far_behind(586, at(100)), "the others may have been down");
    }

    #[test]
    fn lag_is_judged_by_time_and_in_bounded_memory() {
        let (mut timeline, at) = start();
        for second in 0..=9_000 {
            timeline.announce(1, second * 5_000, at(second));
            assert!(timeline.marks.len() < MARKS_MAX);
        }
        let now = at(9_000);
        let ago = |seconds: u64| (9_000 - seconds) * 5_000;
        assert_eq!([3, 4].map(|seconds| timeline.judge(ago(seconds), now)), [Current, Behind]);
        assert!(!timeline.is_far_behind(ago(40), now) && timeline.is_far_behind(ago(62), now));
        assert!((3_599_000..4_800_000).contains(&timeline.lag_ms(ago(3_600), now).unwrap()));
    }

    #[test]
    fn a_snapshot_counts_until_the_entries_after_it_are_applied() {
        let (mut timeline, at) = start();
        (0..=10).for_each(|second| timeline.announce(1, second, at(second)));
        timeline.on_snapshot(10);
        assert_eq!(timeline.judge(9, at(10)), Snapshot);
        (11..=20).for_each(|second| timeline.announce(1, second, at(second)));
        assert_eq!([10, 19].map(|index| timeline.judge(index, at(20))), [Snapshot, Current]);
    }

    #[test]
    fn a_lower_commit_index_is_believed_only_if_it_lasts() {
        let (mut timeline, at) = start();
        timeline.announce(1, 50, at(0));
        timeline.announce(1, 20, at(1));
        assert_eq!(timeline.judge(20, at(1)), Behind);
        timeline.announce(1, 20, at(4));
        assert_eq!(timeline.judge(20, at(4)), Current);
    }
}
