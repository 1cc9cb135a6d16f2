//! Consumer group membership and shard assignment.
//!
//! Every change of assignment starts a new *generation*. It is derived from the command's index in
//! the system shard's log, so it increases even if a group is deleted and re-created. A member must
//! claim a shard with its generation before reading it (see [`super::offset`]).

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::NAME_BYTES_MAX;
use crate::token::Position;
use crate::{ShardId, TimeMs, slot};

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
    /// The group's `GET /v1/changes` query parameters. The store only checks for `shard`.
    pub query: Vec<(String, String)>,
    /// The limits on log retention for the group.
    pub lease: Lease,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ConsumerGroup {
    /// The immutable settings.
    pub settings: GroupSettings,
    /// Who may use it.
    pub ownership: Ownership,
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

/// Whether a group has an [owner](super::owner).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Ownership {
    /// The group has never had an owner, so a writer may adopt it.
    Adoptable,
    /// An operator has removed the owner.
    Open,
    /// The owner's identity.
    Owned(String),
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

impl GroupChange {
    /// Applies the change to the `known` group. `now` is the proposer's clock, and `number` is the
    /// command's position in the system shard's log.
    pub fn apply(self, known: Option<ConsumerGroup>, now: TimeMs, number: u64) -> GroupOutcome {
        let group = match (self, known) {
            (GroupChange::Create { secret, .. }, Some(group)) => {
                return match group.secret == secret {
                    true => GroupOutcome::Stands(Box::new(group)),
                    false => GroupOutcome::Taken(Box::new(group)),
                };
            }
            (GroupChange::Create { settings, secret, start }, None) => ConsumerGroup {
                settings,
                ownership: Ownership::Adoptable,
                secret,
                start,
                origin: number,
                generation: number,
                is_paused: false,
                members: BTreeMap::new(),
            },
            (GroupChange::Delete, _) => return GroupOutcome::Gone,
            (_, None) => return GroupOutcome::Missing,
            (change, Some(mut group)) => {
                group.drop_late(&change, now, number);
                match group.changed(change, now, number) {
                    Some(group) => group,
                    None => return GroupOutcome::Full,
                }
            }
        };
        GroupOutcome::Stands(Box::new(group))
    }
}

impl ConsumerGroup {
    /// Removes members whose sessions have expired, except the one sending a heartbeat. Expiry is
    /// lazy because it only matters once another member can take over or wants to join.
    fn drop_late(&mut self, change: &GroupChange, now: TimeMs, number: u64) {
        let heard = match change {
            GroupChange::Attend { member, .. } => Some(member),
            GroupChange::Create { .. }
            | GroupChange::Leave { .. }
            | GroupChange::Seek { .. }
            | GroupChange::Pause { .. }
            | GroupChange::Delete => None,
        };
        let present = self.members.len();
        self.members.retain(|member, until| *until >= now || Some(member) == heard);
        if self.members.len() != present {
            self.generation = number;
        }
    }

    /// Applies a change to an existing group. Returns `None` if the member limit is reached.
    fn changed(mut self, change: GroupChange, now: TimeMs, number: u64) -> Option<ConsumerGroup> {
        let is_new = match change {
            GroupChange::Attend { member, session_ms } => {
                let until = TimeMs(now.0.saturating_add(u64::from(session_ms)));
                let is_known = self.members.contains_key(&member);
                if !is_known && self.members.len() >= MEMBERS_MAX {
                    return None;
                }
                self.members.insert(member, until).is_none()
            }
            GroupChange::Leave { member } => self.members.remove(&member).is_some(),
            GroupChange::Seek { start } => {
                (self.start, self.origin) = (start, number);
                true
            }
            GroupChange::Pause { is_paused } => {
                std::mem::replace(&mut self.is_paused, is_paused) != is_paused
            }
            // The caller handles these.
            GroupChange::Create { .. } | GroupChange::Delete => false,
        };
        if is_new {
            self.generation = number;
        }
        Some(self)
    }

    /// Assigns shards to members by rendezvous hashing, so that a membership change moves few
    /// shards. No member gets more than an even share, rounded up.
    pub fn shares(&self) -> BTreeMap<&str, Vec<ShardId>> {
        let mut shares: BTreeMap<&str, Vec<ShardId>> =
            self.members.keys().map(|member| (member.as_str(), Vec::new())).collect();
        if self.is_paused || shares.is_empty() {
            return shares;
        }
        let most = self.start.len().div_ceil(shares.len());
        for shard in self.start.keys() {
            let open = shares.iter_mut().filter(|(_, share)| share.len() < most);
            if let Some((_, share)) = open.max_by_key(|(member, _)| affinity(member, *shard)) {
                share.push(*shard);
            }
        }
        shares
    }

    /// Returns the shards assigned to `member`, which are none if it is not in the group.
    pub fn share_of(&self, member: &str) -> Vec<ShardId> {
        self.shares().remove(member).unwrap_or_default()
    }
}

fn affinity(member: &str, shard: ShardId) -> u64 {
    slot::hash(&[member.as_bytes(), &[0], &shard.0.to_le_bytes()].concat())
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
        let made = stands(create(1).apply(None, NOW, 1));
        members.iter().fold(made, |group, member| stands(attend(member).apply(Some(group), NOW, 2)))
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
        let again = stands(attend("a").apply(Some(group.clone()), TimeMs(NOW.0 + 5_000), 3));
        assert_eq!((again.generation, again.members["a"]), (2, TimeMs(NOW.0 + 15_000)));
        let pause = |is_paused| GroupChange::Pause { is_paused };
        assert_eq!(stands(pause(false).apply(Some(group.clone()), NOW, 3)).generation, 2);
        let paused = stands(pause(true).apply(Some(group.clone()), NOW, 3));
        assert_eq!((paused.generation, paused.share_of("a")), (3, Vec::new()));
        let sought =
            stands(GroupChange::Seek { start: group.start.clone() }.apply(Some(group), NOW, 9));
        assert_eq!((sought.generation, sought.origin), (9, 9));
    }

    #[test]
    fn an_expired_member_is_removed_on_the_next_heartbeat() {
        let group = with(&["a", "b"]);
        let later = TimeMs(NOW.0 + 10_001);
        let group = stands(attend("b").apply(Some(group), later, 7));
        assert_eq!((group.generation, group.share_of("b").len()), (7, 16));
        assert_eq!(group.share_of("a"), []);
    }

    #[test]
    fn group_creation_is_idempotent() {
        let made = stands(create(1).apply(None, NOW, 4));
        assert_eq!(
            create(1).apply(Some(made.clone()), NOW, 5),
            GroupOutcome::Stands(made.clone().into())
        );
        assert_eq!(
            create(2).apply(Some(made.clone()), NOW, 5),
            GroupOutcome::Taken(made.clone().into())
        );
        assert_eq!(GroupChange::Delete.apply(Some(made), NOW, 6), GroupOutcome::Gone);
        assert_eq!(attend("a").apply(None, NOW, 7), GroupOutcome::Missing);
    }

    #[test]
    fn a_full_group_accepts_only_existing_members() {
        let names: Vec<String> = (0..MEMBERS_MAX).map(|i| i.to_string()).collect();
        let group = with(&names.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(attend("x").apply(Some(group.clone()), NOW, 3), GroupOutcome::Full);
        assert_eq!(
            stands(attend("7").apply(Some(group.clone()), NOW, 3)).members.len(),
            MEMBERS_MAX
        );
        let later = TimeMs(NOW.0 + 10_001);
        let after = stands(attend("x").apply(Some(group), later, 4));
        assert_eq!(after.members.len(), 1, "the dead are in nobody's way");
    }
}
