//! Consumer group membership and shard assignment.
//!
//! Every change of assignment starts a new *generation*. It is derived from the command's index in
//! the system shard's log, so it increases even if a group is deleted and re-created. A member must
//! claim a shard with its generation before reading it (see [`super::offset`]).

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::NAME_BYTES_MAX;
use crate::token::Position;
use crate::{ShardId, TimeMs};

/// Maximum number of groups per cluster.
pub const GROUPS_MAX: usize = 400;
/// Maximum number of members per group.
pub const MEMBERS_MAX: usize = 256;
/// Maximum encoded size of a group change, including the settings, which every member heartbeat
/// rewrites.
pub const CHANGE_BYTES_MAX: usize = 16 << 10;

// Nodes and routers read all groups in one response.
const _: () = assert!(
    GROUPS_MAX * (CHANGE_BYTES_MAX + MEMBERS_MAX * (NAME_BYTES_MAX + 16)) < 16 << 20,
    "all groups must fit in one response"
);

/// Minimum session timeout, after which a silent member is removed.
pub const SESSION_MS_MIN: u32 = 3_000;
/// Maximum session timeout.
pub const SESSION_MS_MAX: u32 = 10 * 60 * 1_000;

/// The limits within which the log is retained for a lagging group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Lease {
    /// The maximum age of changes retained for the group.
    pub ms: u64,
    /// The node's log size above which no changes are retained for the group.
    pub bytes: u64,
}

/// Settings that are fixed when a group is created.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct GroupSettings {
    /// The group's `GET /v1/changes` query parameters. The store only checks for `shard`. In a
    /// [`ConsumerGroup`], the list also holds the [owner](ConsumerGroup::owner).
    pub query: Vec<(String, String)>,
    /// The limits on log retention for the group.
    pub lease: Lease,
}

/// A consumer group, as it is stored in the system shard and sent to routers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct ConsumerGroup {
    /// The immutable settings.
    pub settings: GroupSettings,
    /// The key that seals the group's resume tokens, generated at creation.
    pub secret: [u8; 32],
    /// The shards that the group consumes and the start position in each.
    pub start: BTreeMap<ShardId, Position>,
    /// The generation that set `start`. Offsets from an earlier origin are ignored.
    pub origin: u64,
    /// The number of the command that last changed the shard assignment.
    pub generation: u64,
    /// Whether consumption is paused.
    pub is_paused: bool,
    /// The members and the expiry times of their sessions.
    pub members: BTreeMap<String, TimeMs>,
}

/// A change to a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum GroupChange {
    /// Creates the group. Repeating this with the same secret is idempotent.
    Create {
        /// The immutable settings.
        settings: GroupSettings,
        /// A random key for sealing resume tokens.
        secret: [u8; 32],
        /// The shards to consume and the start position in each.
        start: BTreeMap<ShardId, Position>,
    },
    /// Adds a member or renews its session.
    Attend {
        /// Its name.
        member: String,
        /// The session timeout.
        session_ms: u32,
    },
    /// Removes a member.
    Leave {
        /// Its name.
        member: String,
    },
    /// Repositions the group in all its shards.
    Seek {
        /// The new position in each shard.
        start: BTreeMap<ShardId, Position>,
    },
    /// Pauses or resumes consumption.
    Pause {
        /// `true` to pause, `false` to resume.
        is_paused: bool,
    },
    /// Deletes the group.
    Delete,
}

/// The result of a [`GroupChange`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum GroupOutcome {
    /// The change succeeded. Contains the updated group.
    Stands(Box<ConsumerGroup>),
    /// The group was deleted or did not exist.
    Gone,
    /// There is no such group.
    Missing,
    /// A different request has already created a group with this name.
    Taken(Box<ConsumerGroup>),
    /// The limit of [`GROUPS_MAX`] groups or [`MEMBERS_MAX`] members has been reached.
    Full,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seq;

    const NOW: TimeMs = TimeMs(1_000_000);

    fn create(secret: u8) -> GroupChange {
        let lease = Lease { ms: 1, bytes: 1 };
        let settings = GroupSettings { query: Vec::new(), lease };
        let start = (1..=16).map(|shard| (ShardId(shard), Position::Follow { seq: Seq(0) }));
        GroupChange::Create { settings, secret: [secret; 32], start: start.collect() }
    }

    fn attend(member: &str) -> GroupChange {
        GroupChange::Attend { member: member.into(), session_ms: 10_000 }
    }

    fn stands(outcome: GroupOutcome) -> ConsumerGroup {
        match outcome {
            GroupOutcome::Stands(group) => *group,
            other => panic!("the group does not stand: {other:?}"),
        }
    }

    fn with(members: &[&str]) -> ConsumerGroup {
        let made = stands(create(1).on(None, NOW, 1));
        members.iter().fold(made, |group, member| stands(attend(member).on(Some(group), NOW, 2)))
    }

    #[test]
    fn shards_are_shared_evenly_and_each_is_read_by_one() {
        for count in 1..=20 {
            let names: Vec<String> = (0..count).map(|i| format!("host-{i}")).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let group = with(&names);
            let shares = group.shares();
            let mut all: Vec<ShardId> = shares.values().flatten().copied().collect();
            all.sort_unstable();
            assert_eq!(all, group.start.keys().copied().collect::<Vec<_>>());
            assert!(shares.values().all(|share| share.len() <= 16_usize.div_ceil(count)));
        }
    }

    #[test]
    fn a_joining_member_leaves_most_shards_of_the_others_in_place() {
        let (before, after) = (with(&["a", "b", "c"]), with(&["a", "b", "c", "d"]));
        let reader = |group: &ConsumerGroup, shard: ShardId| {
            let shares = group.shares();
            let found = shares.iter().find(|(_, share)| share.contains(&shard));
            found.map(|(member, _)| (*member).to_string())
        };
        let moved = before.start.keys().filter(|s| reader(&before, **s) != reader(&after, **s));
        assert!(moved.count() <= 8, "a quarter has to move, and a few for balance");
    }

    #[test]
    fn only_assignment_changes_start_a_new_generation() {
        let group = with(&["a"]);
        assert_eq!(group.generation, 2);
        let again = stands(attend("a").on(Some(group.clone()), TimeMs(NOW.0 + 5_000), 3));
        assert_eq!((again.generation, again.members["a"]), (2, TimeMs(NOW.0 + 15_000)));
        let pause = |is_paused| GroupChange::Pause { is_paused };
        assert_eq!(stands(pause(false).on(Some(group.clone()), NOW, 3)).generation, 2);
        let paused = stands(pause(true).on(Some(group.clone()), NOW, 3));
        assert_eq!((paused.generation, paused.share_of("a")), (3, Vec::new()));
        let sought =
            stands(GroupChange::Seek { start: group.start.clone() }.on(Some(group), NOW, 9));
        assert_eq!((sought.generation, sought.origin), (9, 9));
    }

    #[test]
    fn an_expired_member_is_removed_on_the_next_heartbeat() {
        let group = with(&["a", "b"]);
        let later = TimeMs(NOW.0 + 10_001);
        let group = stands(attend("b").on(Some(group), later, 7));
        assert_eq!((group.generation, group.share_of("b").len()), (7, 16));
        assert_eq!(group.share_of("a"), []);
    }

    #[test]
    fn group_creation_is_idempotent() {
        let made = stands(create(1).on(None, NOW, 4));
        assert_eq!(
            create(1).on(Some(made.clone()), NOW, 5),
            GroupOutcome::Stands(made.clone().into())
        );
        assert_eq!(
            create(2).on(Some(made.clone()), NOW, 5),
            GroupOutcome::Taken(made.clone().into())
        );
        assert_eq!(GroupChange::Delete.on(Some(made), NOW, 6), GroupOutcome::Gone);
        assert_eq!(attend("a").on(None, NOW, 7), GroupOutcome::Missing);
    }

    #[test]
    fn a_full_group_accepts_only_existing_members() {
        let names: Vec<String> = (0..MEMBERS_MAX).map(|i| i.to_string()).collect();
        let group = with(&names.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(attend("x").on(Some(group.clone()), NOW, 3), GroupOutcome::Full);
        assert_eq!(stands(attend("7").on(Some(group.clone()), NOW, 3)).members.len(), MEMBERS_MAX);
        let later = TimeMs(NOW.0 + 10_001);
        let after = stands(attend("x").on(Some(group), later, 4));
        assert_eq!(after.members.len(), 1, "the dead are in nobody's way");
    }
}
