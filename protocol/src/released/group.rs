//! The released [`ConsumerGroup`], as an adapter of [`Group`].
//!
//! It keeps the owner as the last parameter of its query. An empty value means that an operator has
//! removed the owner.

use std::collections::BTreeMap;

use crate::group::owner::{GroupRequest, Requester};
use crate::group::state::{Group, GroupResult, Ownership};
use crate::group::{ConsumerGroup, GroupChange, GroupOutcome, GroupSettings};
use crate::{ShardId, TimeMs};

const PARAMETER: &str = "owner";

impl From<ConsumerGroup> for Group {
    fn from(group: ConsumerGroup) -> Group {
        let ownership = match group.stored_owner() {
            None => Ownership::Adoptable,
            Some("") => Ownership::Open,
            Some(owner) => Ownership::Owned(owner.to_string()),
        };
        let ConsumerGroup { mut settings, secret, start, origin, generation, is_paused, members } =
            group;
        settings.query.retain(|(name, _)| name != PARAMETER);
        Group { settings, ownership, secret, start, origin, generation, is_paused, members }
    }
}

impl Group {
    /// Converts the group to the type that is stored and sent.
    pub fn into_released(self) -> ConsumerGroup {
        let Group { mut settings, secret, start, origin, generation, is_paused, members, .. } =
            self;
        let owner = match self.ownership {
            Ownership::Adoptable => None,
            Ownership::Open => Some(String::new()),
            Ownership::Owned(owner) => Some(owner),
        };
        settings.query.extend(owner.map(|owner| (PARAMETER.to_string(), owner)));
        ConsumerGroup { settings, secret, start, origin, generation, is_paused, members }
    }
}

impl From<GroupOutcome> for GroupResult {
    fn from(outcome: GroupOutcome) -> GroupResult {
        match outcome {
            GroupOutcome::Stands(group) => GroupResult::Stands(Box::new(Group::from(*group))),
            GroupOutcome::Taken(group) => GroupResult::Taken(Box::new(Group::from(*group))),
            GroupOutcome::Gone => GroupResult::Gone,
            GroupOutcome::Missing => GroupResult::Missing,
            GroupOutcome::Full => GroupResult::Full,
        }
    }
}

impl GroupResult {
    /// Converts the result to the type that is sent.
    pub fn into_released(self) -> GroupOutcome {
        match self {
            GroupResult::Stands(group) => GroupOutcome::Stands(Box::new(group.into_released())),
            GroupResult::Taken(group) => GroupOutcome::Taken(Box::new(group.into_released())),
            GroupResult::Gone => GroupOutcome::Gone,
            GroupResult::Missing => GroupOutcome::Missing,
            GroupResult::Full => GroupOutcome::Full,
        }
    }
}

impl GroupChange {
    /// Applies the change to the `known` group. `now` is the proposer's clock, and `number` is the
    /// command's position in the system shard's log.
    pub fn on(self, known: Option<ConsumerGroup>, now: TimeMs, number: u64) -> GroupOutcome {
        self.apply(known.map(Group::from), now, number).into_released()
    }
}

impl GroupRequest {
    /// Like [`GroupChange::on`], but returns [`GroupOutcome::Taken`] with the unchanged group if
    /// the requester lacks access to it.
    pub fn on(self, known: Option<ConsumerGroup>, now: TimeMs, number: u64) -> GroupOutcome {
        self.apply(known.map(Group::from), now, number).into_released()
    }
}

impl Requester {
    /// Returns whether this requester becomes the owner of an existing group by using it.
    pub fn adopts(&self, group: &ConsumerGroup) -> bool {
        Group::from(group.clone()).is_adopted_by(self)
    }
}

impl GroupSettings {
    /// Returns the settings with which the group was created, which exclude its owner.
    pub fn without_owner(&self) -> GroupSettings {
        let query = self.query.iter().filter(|(name, _)| name != PARAMETER).cloned().collect();
        GroupSettings { query, lease: self.lease }
    }
}

impl ConsumerGroup {
    /// Returns the identity that owns the group.
    pub fn owner(&self) -> Option<&str> {
        self.stored_owner().filter(|owner| !owner.is_empty())
    }

    /// Returns whether the group has no owner, and no operator has decided that it should not.
    pub fn is_adoptable(&self) -> bool {
        self.stored_owner().is_none()
    }

    /// Assigns shards to members by rendezvous hashing, so that a membership change moves few
    /// shards. No member gets more than an even share, rounded up.
    pub fn shares(&self) -> BTreeMap<&str, Vec<ShardId>> {
        // Both maps have every member, in the same order.
        let members = self.members.keys().map(String::as_str);
        members.zip(Group::from(self.clone()).shares().into_values()).collect()
    }

    /// Returns the shards assigned to `member`, which are none if it is not in the group.
    pub fn share_of(&self, member: &str) -> Vec<ShardId> {
        Group::from(self.clone()).share_of(member)
    }

    fn stored_owner(&self) -> Option<&str> {
        let found = self.settings.query.iter().find(|(name, _)| name == PARAMETER);
        found.map(|(_, owner)| owner.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::Lease;

    #[test]
    fn each_ownership_has_its_released_form_and_stays_out_of_the_query() {
        let zip = ("zip".to_string(), "98103".to_string());
        let settings = GroupSettings { query: vec![zip.clone()], lease: Lease { ms: 1, bytes: 1 } };
        let create = GroupChange::Create { settings, secret: [0; 32], start: BTreeMap::new() };
        let GroupResult::Stands(created) = create.apply(None, TimeMs(0), 1) else { panic!() };
        for (ownership, stored) in [
            (Ownership::Adoptable, None),
            (Ownership::Open, Some("")),
            (Ownership::Owned("cert:a".into()), Some("cert:a")),
        ] {
            let group = Group { ownership, ..*created.clone() };
            let released = group.clone().into_released();
            let mut query = vec![zip.clone()];
            query.extend(stored.map(|owner| ("owner".to_string(), owner.to_string())));
            assert_eq!(released.settings.query, query);
            assert_eq!(released.owner(), group.owner());
            assert_eq!(Group::from(released), group);
        }
    }
}
