//! The owner of a consumer group, and the access that it restricts.
//!
//! A router authenticates the caller and describes it as a [`Requester`]. The system shard checks
//! the requester and applies its change in one command, so no request is decided by an outdated
//! owner. A new owner starts a generation without members, which fences the previous members as
//! any other reassignment does.

use bincode::{Decode, Encode};

use super::roster::{ConsumerGroup, GroupChange, GroupOutcome, Ownership};
use crate::TimeMs;

/// The longest identity that can own a group, in bytes.
pub const IDENTITY_BYTES_MAX: usize = 512;
/// The request header and value with which a caller asks to own a group. Routers of earlier
/// releases ignore it, as RFC 7240 specifies for unknown preferences.
pub const PREFERENCE: (&str, &str) = ("prefer", "ownership");

/// Returns whether `text` can own a group: `cert:ID` or `token:ISSUER#SUBJECT`, in printable ASCII.
pub fn is_identity(text: &str) -> bool {
    let has_parts = match text.split_once(':') {
        Some(("cert", id)) => !id.is_empty(),
        Some(("token", rest)) => rest.split_once('#').is_some_and(|(_, name)| !name.is_empty()),
        Some(_) | None => false,
    };
    has_parts && text.len() <= IDENTITY_BYTES_MAX && text.bytes().all(|b| b.is_ascii_graphic())
}

/// The privileges of a requester. Each rank includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Rank {
    /// May own the groups that it creates.
    Consumer,
    /// May also adopt a group that has never had an owner. It can already overwrite every listing,
    /// so it is trusted not to damage other consumers.
    Writer,
    /// May also administer every group, but not consume one that another identity owns.
    Operator,
    /// An anonymous caller of a server that requires no credentials, which may do everything.
    Unrestricted,
}

/// A class of operations on a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Joining and acknowledging.
    Consume,
    /// Removing a member, and repeating the creation.
    Maintain,
    /// Seeking and deleting.
    Control,
    /// Pausing, resuming and changing the owner.
    Administer,
}

/// The caller on whose behalf a router changes a group.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Requester {
    /// Its [identity](is_identity), if it has one.
    pub identity: Option<String>,
    /// Its privileges.
    pub rank: Rank,
    /// Whether it asks to own the group that it creates, joins or seeks.
    pub wants_ownership: bool,
}

impl Requester {
    /// Returns whether this requester has `access` to a group with this owner.
    pub fn may(&self, access: Access, owner: Option<&str>) -> bool {
        let is_owner = owner.is_some() && owner == self.identity.as_deref();
        let is_operator = self.rank >= Rank::Operator;
        match access {
            Access::Consume => owner.is_none() || is_owner || self.rank == Rank::Unrestricted,
            Access::Maintain => owner.is_none() || is_owner || is_operator,
            Access::Control => is_owner || is_operator,
            Access::Administer => is_operator,
        }
    }

    fn candidate(&self) -> Option<&str> {
        self.identity.as_deref().filter(|_| self.wants_ownership)
    }
}

/// What a requester asks for.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum GroupAction {
    /// A change to the group.
    Change(GroupChange),
    /// A seek that the router performs for a member whose position has expired.
    Restart(GroupChange),
    /// Hands the group to an identity. `None` opens it to all and prevents adoption.
    SetOwner(Option<String>),
}

impl GroupAction {
    /// Returns the access that this action requires.
    pub fn access(&self) -> Access {
        match self {
            GroupAction::Restart(_) => Access::Consume,
            GroupAction::SetOwner(_) => Access::Administer,
            GroupAction::Change(change) => match change {
                GroupChange::Attend { .. } => Access::Consume,
                GroupChange::Create { .. } | GroupChange::Leave { .. } => Access::Maintain,
                GroupChange::Seek { .. } | GroupChange::Delete => Access::Control,
                GroupChange::Pause { .. } => Access::Administer,
            },
        }
    }

    fn can_adopt(&self, group: &ConsumerGroup) -> bool {
        match self {
            GroupAction::Change(GroupChange::Create { settings, .. }) => {
                *settings == group.settings
            }
            GroupAction::Change(change) => {
                matches!(change, GroupChange::Attend { .. } | GroupChange::Seek { .. })
            }
            GroupAction::Restart(_) | GroupAction::SetOwner(_) => false,
        }
    }
}

/// An action and its requester.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct GroupRequest {
    /// Who asks.
    pub requester: Requester,
    /// What it asks for.
    pub action: GroupAction,
}

impl GroupRequest {
    /// Like [`GroupChange::apply`], but returns [`GroupOutcome::Taken`] with the unchanged group if
    /// the requester lacks access to it.
    pub fn apply(self, known: Option<ConsumerGroup>, now: TimeMs, number: u64) -> GroupOutcome {
        let GroupRequest { requester, action } = self;
        let Some(mut group) = known else {
            let GroupAction::Change(change) = action else { return GroupOutcome::Missing };
            let mut outcome = change.apply(None, now, number);
            if let (GroupOutcome::Stands(group), Some(owner)) =
                (&mut outcome, requester.candidate())
            {
                group.set_owner(Some(owner), number);
            }
            return outcome;
        };
        if group.is_adopted_by(&requester) && action.can_adopt(&group) {
            group.set_owner(requester.candidate(), number);
            if matches!(action, GroupAction::Change(GroupChange::Create { .. })) {
                return GroupOutcome::Stands(Box::new(group));
            }
        }
        if !requester.may(action.access(), group.owner()) {
            return GroupOutcome::Taken(Box::new(group));
        }
        match action {
            GroupAction::Change(change) | GroupAction::Restart(change) => {
                change.apply(Some(group), now, number)
            }
            GroupAction::SetOwner(owner) => {
                group.set_owner(owner.as_deref(), number);
                GroupOutcome::Stands(Box::new(group))
            }
        }
    }
}

impl ConsumerGroup {
    /// Returns the identity that owns the group.
    pub fn owner(&self) -> Option<&str> {
        match &self.ownership {
            Ownership::Owned(owner) => Some(owner),
            Ownership::Adoptable | Ownership::Open => None,
        }
    }

    /// Returns whether the group has no owner, and no operator has decided that it should not.
    pub fn is_adoptable(&self) -> bool {
        self.ownership == Ownership::Adoptable
    }

    /// Returns whether the requester becomes the owner of this group by using it.
    pub fn is_adopted_by(&self, requester: &Requester) -> bool {
        requester.candidate().is_some() && requester.rank >= Rank::Writer && self.is_adoptable()
    }

    /// Changes the owner and keeps the origin, so the group keeps its offsets.
    fn set_owner(&mut self, owner: Option<&str>, number: u64) {
        if owner.is_some() && owner != self.owner() {
            // Members have no recorded identity, so the owner's members must join again too.
            self.members.clear();
            self.generation = number;
        }
        self.ownership = owner.map_or(Ownership::Open, |owner| Ownership::Owned(owner.into()));
    }
}
