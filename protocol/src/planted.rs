//! Deliberate bugs for mutation testing. `make bite` verifies that a test catches each one, which
//! shows that the test can fail.
//!
//! The bugs exist only in debug builds with the `planted-bugs` feature. The workspace's tests
//! enable it, so that `make bite` needs no build of its own. `PLATBOOK_BUG` selects one bug at run
//! time. In any other build, every check is the constant `false`.

pub mod repair;
pub mod serving;

/// A bug that can be injected. Most have occurred in other systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The log reports a round as durable without having synced it.
    AckBeforeSync,
    /// A vote is kept in memory only.
    VolatileVote,
    /// A read skips the leadership check.
    StaleRead,
    /// A leader's lease never ends.
    EndlessLease,
    /// A restarted replica forgets its lease promise.
    ForgottenPromise,
    /// An fdatasync error is ignored.
    SyncErrorDropped,
    /// The applied position is written with the next batch, not with its own.
    AppliedApart,
    /// Entries are applied before this replica's own log has them on disk.
    ApplyAheadOfSync,
    /// An unreachable follower counts towards the quorum.
    QuorumOffByOne,
    /// A retried write is treated as a new write.
    RetryUnderNewKey,
    /// An erase skips a sequence number.
    SeqOffByOne,
    /// A snapshot reads the current state instead of its point-in-time view.
    SnapshotOfTwoStates,
    /// A node that lost its disk starts its old replicas again.
    ReplicaIdReused,
    /// A log round's checksum is not verified.
    ChecksumIgnored,
    /// A resume token from another cluster is accepted.
    ForeignToken,
}

impl Bug {
    /// Every bug.
    pub const ALL: [Bug; 15] = [
        Bug::AckBeforeSync,
        Bug::VolatileVote,
        Bug::StaleRead,
        Bug::EndlessLease,
        Bug::ForgottenPromise,
        Bug::SyncErrorDropped,
        Bug::AppliedApart,
        Bug::ApplyAheadOfSync,
        Bug::QuorumOffByOne,
        Bug::RetryUnderNewKey,
        Bug::SeqOffByOne,
        Bug::SnapshotOfTwoStates,
        Bug::ReplicaIdReused,
        Bug::ChecksumIgnored,
        Bug::ForeignToken,
    ];

    /// Returns the value of `PLATBOOK_BUG` that selects this bug.
    pub fn name(self) -> &'static str {
        match self {
            Bug::AckBeforeSync => "ack-before-sync",
            Bug::VolatileVote => "volatile-vote",
            Bug::StaleRead => "stale-read",
            Bug::EndlessLease => "endless-lease",
            Bug::ForgottenPromise => "forgotten-promise",
            Bug::SyncErrorDropped => "sync-error-dropped",
            Bug::AppliedApart => "applied-apart",
            Bug::ApplyAheadOfSync => "apply-ahead-of-sync",
            Bug::QuorumOffByOne => "quorum-off-by-one",
            Bug::RetryUnderNewKey => "retry-under-new-key",
            Bug::SeqOffByOne => "seq-off-by-one",
            Bug::SnapshotOfTwoStates => "snapshot-of-two-states",
            Bug::ReplicaIdReused => "replica-id-reused",
            Bug::ChecksumIgnored => "checksum-ignored",
            Bug::ForeignToken => "foreign-token",
        }
    }

    /// Whether this process has the bug.
    #[inline]
    pub fn is_planted_for_test(self) -> bool {
        chosen().is_some_and(|name| name == self.name())
    }
}

/// An injectable bug in the rules that order writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OrderingBug {
    /// A row that keeps its body gets a new revision without a change event.
    SilentRevision,
    /// A process stamps writes with its own wall clock.
    OwnClock,
    /// A write without a timestamp loses to an earlier write with a later one.
    NeverReordered,
    /// A condition is refused because of a write that readers cannot see yet.
    EarlyRefusal,
    /// Any conditional write with the same body counts as a retry.
    AnyRepeat,
    /// A decision whose body is not held is never checked against its row.
    NeverConfirmed,
    /// A position from before a rewind of the disks is accepted.
    UnnoticedRewind,
    /// A register keeps its future times after the clocks have been corrected.
    FutureKept,
    /// A resolved timestamp stays in the future after the clocks have been corrected.
    ResolvedNeverFalls,
    /// A late message is acknowledged without a report.
    DropLateVersions,
    /// A message that loses to a send time in the future is acknowledged as stale.
    FutureWins,
}

impl OrderingBug {
    /// Every bug.
    pub const ALL: &[OrderingBug] = &[
        OrderingBug::SilentRevision,
        OrderingBug::OwnClock,
        OrderingBug::NeverReordered,
        OrderingBug::EarlyRefusal,
        OrderingBug::AnyRepeat,
        OrderingBug::NeverConfirmed,
        OrderingBug::UnnoticedRewind,
        OrderingBug::FutureKept,
        OrderingBug::ResolvedNeverFalls,
        OrderingBug::DropLateVersions,
        OrderingBug::FutureWins,
    ];

    /// Returns the value of `PLATBOOK_BUG` that selects this bug.
    pub fn name(self) -> &'static str {
        match self {
            OrderingBug::SilentRevision => "silent-revision",
            OrderingBug::OwnClock => "own-clock",
            OrderingBug::NeverReordered => "never-reordered",
            OrderingBug::EarlyRefusal => "early-refusal",
            OrderingBug::AnyRepeat => "any-repeat",
            OrderingBug::NeverConfirmed => "never-confirmed",
            OrderingBug::UnnoticedRewind => "unnoticed-rewind",
            OrderingBug::FutureKept => "future-kept",
            OrderingBug::ResolvedNeverFalls => "resolved-never-falls",
            OrderingBug::DropLateVersions => "drop-late-versions",
            OrderingBug::FutureWins => "future-wins",
        }
    }

    /// Whether this process has the bug.
    #[inline]
    pub fn is_planted_for_test(self) -> bool {
        chosen().is_some_and(|name| name == self.name())
    }
}

#[cfg(any(test, all(feature = "planted-bugs", debug_assertions)))]
fn names() -> impl Iterator<Item = &'static str> {
    let ordering = OrderingBug::ALL.iter().map(|bug| bug.name());
    let repair = repair::RepairBug::ALL.iter().map(|bug| bug.name());
    let serving = serving::ServingBug::ALL.iter().map(|bug| bug.name());
    Bug::ALL.into_iter().map(Bug::name).chain(ordering).chain(repair).chain(serving)
}

#[cfg(not(all(feature = "planted-bugs", debug_assertions)))]
#[inline]
fn chosen() -> Option<&'static str> {
    None
}

#[cfg(all(feature = "planted-bugs", debug_assertions))]
fn chosen() -> Option<&'static str> {
    static CHOSEN: std::sync::OnceLock<Option<&'static str>> = std::sync::OnceLock::new();
    *CHOSEN.get_or_init(|| {
        let name = std::env::var("PLATBOOK_BUG").ok().filter(|name| !name.is_empty())?;
        let known = names().find(|known| *known == name);
        Some(known.unwrap_or_else(|| panic!("PLATBOOK_BUG is `{name}`, which is not a known bug")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bug_names_are_unique() {
        let mut names: Vec<&str> = names().collect();
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]));
    }

    #[test]
    fn nothing_is_planted_by_default() {
        assert!(Bug::ALL.into_iter().all(|bug| !bug.is_planted_for_test()));
    }
}
