//! Ends the sessions of group members that were renewed while the cluster time was ahead.
//!
//! A dead member would otherwise keep its shards until the present reaches that time. A live one
//! joins again, as it does after any expiry.

use std::time::Duration;

use platbook_engine::system::SystemAnswer;
use platbook_protocol::TimeMs;
use platbook_protocol::command::SystemOperation;
use platbook_protocol::correction::CORRECTION_MS;
use platbook_protocol::group::owner::{GroupAction, GroupRequest, Rank, Requester};
use platbook_protocol::group::roster::SESSION_MS_MAX;
use platbook_protocol::group::{ConsumerGroup, GroupChange, GroupOutcome};
use platbook_protocol::rpc::RpcError;
use tracing::{debug, info};

use crate::shard::Shard;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Removes such members from the group that a change has returned, and returns the result.
pub(super) async fn end_future(
    shard: &Shard,
    name: &str,
    mut outcome: GroupOutcome,
) -> GroupOutcome {
    while let GroupOutcome::Stands(group) = &outcome
        && let Some(now) = shard.clock().now()
        && let Some(member) = future_member(group, now)
    {
        info!(group = name, member, "ending a session that expires in the distant future");
        match remove(shard, name, member, now).await {
            Ok(SystemAnswer::Group(after @ GroupOutcome::Stands(_))) => outcome = after,
            // The caller's own change has succeeded, and the next one repeats this attempt.
            other => {
                debug!(group = name, error = ?other.err(), "failed to end a session");
                break;
            }
        }
    }
    outcome
}

/// Returns a member whose session lasts longer than any session can.
fn future_member(group: &ConsumerGroup, now: TimeMs) -> Option<&str> {
    let limit = TimeMs(now.0 + u64::from(SESSION_MS_MAX) + CORRECTION_MS);
    group.members.iter().find(|(_, until)| **until > limit).map(|(member, _)| member.as_str())
}

async fn remove(
    shard: &Shard,
    name: &str,
    member: &str,
    now: TimeMs,
) -> Result<SystemAnswer, RpcError> {
    let name = name.to_string();
    let change = GroupChange::Leave { member: member.to_string() };
    let requester = Requester { identity: None, rank: Rank::Operator, wants_ownership: false };
    let request = GroupRequest { requester, action: GroupAction::Change(change) };
    shard.propose_system(SystemOperation::RequestGroup { name, now, request }, TIMEOUT).await
}
