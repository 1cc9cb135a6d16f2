//! Proposes repair commands to a shard's leader.

use platbook_protocol::command::{Outcome, Response};
use platbook_protocol::repair::{ProposeRepairs, Repair};
use platbook_protocol::{ShardId, codec};
use tokio::time::Instant;

use super::Leaders;
use crate::error::Failure;

/// Applies one command. It changes no listing, so a failure is never an unknown outcome.
pub(crate) async fn propose(
    leaders: &Leaders,
    shard: ShardId,
    repair: Repair,
    deadline: Instant,
) -> Result<(), Failure> {
    propose_all(leaders, shard, &[repair], deadline).await
}

/// Like [`propose`], for as many commands as fit in a request.
pub(crate) async fn propose_all(
    leaders: &Leaders,
    shard: ShardId,
    repairs: &[Repair],
    deadline: Instant,
) -> Result<(), Failure> {
    let encode = |deadline_ms| {
        codec::encode(&ProposeRepairs { shard, deadline_ms, repairs: repairs.to_vec() }).into()
    };
    let response: Response = leaders.read(shard, "repair", deadline, encode).await?;
    if response.into_outcomes([]) != vec![Outcome::Noted; repairs.len()] {
        leaders.cluster_view().mark_outdated();
        return Err(Failure::Split { shard, is_lost: false });
    }
    Ok(())
}
