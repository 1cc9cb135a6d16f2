//! The state of a consumer group, and the rules of its [roster](super::roster).

use std::collections::BTreeMap;

use super::roster::{GroupChange, GroupSettings, MEMBERS_MAX};
use crate::token::Position;
use crate::{ShardId, TimeMs, slot};

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Group {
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

/// The result of a [`GroupChange`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupResult {
    /// The change succeeded. Contains the updated group.
    Stands(Box<Group>),
    /// The group was deleted or did not exist.
    Gone,
    /// There is no such group.
    Missing,
    /// A different request has already created a group with this name.
    Taken(Box<Group>),
    /// The limit on groups or members has been reached.
    Full,
}

impl GroupChange {
    /// Applies the change to the `known` group. `now` is the proposer's clock, and `number` is the
    /// command's position in the system shard's log.
    #[doc(hidden)]
    pub fn apply(self, known: Option<Group>, now: TimeMs, number: u64) -> GroupResult {
        let group = match (self, known) {
            (GroupChange::Create { secret, .. }, Some(group)) => {
                return match group.secret == secret {
                    true => GroupResult::Stands(Box::new(group)),
                    false => GroupResult::Taken(Box::new(group)),
                };
            }
            (GroupChange::Create { settings, secret, start }, None) => Group {
                settings,
                ownership: Ownership::Adoptable,
                secret,
                start,
                origin: number,
                generation: number,
                is_paused: false,
                members: BTreeMap::new(),
            },
            (GroupChange::Delete, _) => return GroupResult::Gone,
            (_, None) => return GroupResult::Missing,
            (change, Some(mut group)) => {
                group.drop_late(&change, now, number);
                match group.changed(change, now, number) {
                    Some(group) => group,
                    None => return GroupResult::Full,
                }
            }
        };
        GroupResult::Stands(Box::new(group))
    }
}

impl Group {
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
    fn changed(mut self, change: GroupChange, now: TimeMs, number: u64) -> Option<Group> {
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
