//! Describes the caller of a group route for the [ownership rules](platbook_protocol::group::owner)
//! and explains their refusals.

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use http::request::Parts;
use platbook_protocol::group::ConsumerGroup;
use platbook_protocol::group::owner::{Access, PREFERENCE, Rank, Requester, is_identity};
use platbook_protocol::problem::Code;
use platbook_server::{Caller, Permission};

use crate::params;
use crate::problem::ApiError;

/// The requester of the changes that the router makes on its own authority.
pub(crate) const UNRESTRICTED: Requester =
    Requester { identity: None, rank: Rank::Unrestricted, wants_ownership: false };

/// Extracts the requester of a group route.
pub(crate) struct GroupCaller(pub(crate) Requester);

impl<S: Sync> FromRequestParts<S> for GroupCaller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<GroupCaller, Infallible> {
        let caller = parts.extensions.get::<Caller>();
        let rank = match caller {
            None => Rank::Unrestricted,
            Some(caller) if caller.has(Permission::Operate) => Rank::Operator,
            Some(caller) if caller.has(Permission::Write) && !caller.is_limited() => Rank::Writer,
            Some(_) => Rank::Consumer,
        };
        // Another token of the owner's subject does not control the group without `follow`.
        let follower = caller.filter(|caller| caller.has(Permission::Follow));
        let identity = follower.and_then(Caller::identity).filter(|identity| is_identity(identity));
        let wants_ownership = params::prefers(&parts.headers, PREFERENCE.1);
        Ok(GroupCaller(Requester { identity, rank, wants_ownership }))
    }
}

/// Returns the error for a requester that lacks `access` to a group with this owner.
pub(crate) fn refusal(
    name: &str,
    owner: Option<&str>,
    requester: &Requester,
    access: Access,
) -> ApiError {
    let Some(owner) = owner else {
        let detail =
            format!("group {name} has no owner, so this requires the `operate` permission");
        return ApiError::new(Code::Forbidden, detail);
    };
    let remedy = match (access, &requester.identity) {
        (Access::Consume | Access::Maintain, Some(identity)) => format!(
            "use a group of your own, or have an operator run `platbook group owner {name} --to \
             {identity}`, which disconnects the current owner"
        ),
        (Access::Consume | Access::Maintain, None) => "use a group of your own".to_string(),
        (Access::Control | Access::Administer, _) => {
            "use its credentials or the `operate` permission".to_string()
        }
    };
    let mut members = serde_json::Map::new();
    members.insert("owner".into(), owner.into());
    ApiError::new(Code::Forbidden, format!("group {name} belongs to {owner}; {remedy}"))
        .with_members(members)
}

/// Returns a warning if the requester asked to own `group` and needs an operator to get it.
pub(crate) fn warning(name: &str, group: &ConsumerGroup, requester: &Requester) -> Option<String> {
    let identity = requester.identity.as_ref()?;
    let is_denied =
        requester.wants_ownership && group.is_adoptable() && !group.is_adopted_by(requester);
    is_denied.then(|| {
        format!(
            "group {name} has no owner, and adopting it requires the `write` permission; once any \
             upgrade is finished, have an operator run \
             `platbook group owner {name} --to {identity}`"
        )
    })
}
