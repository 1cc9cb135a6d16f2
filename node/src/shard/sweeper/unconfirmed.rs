//! Finds writes that were abandoned by a sender that had promised to resend them.
//!
//! The register holds no body for such a write, and is settled as soon as it has decided, which
//! saves the feed a round trip. The store records these decisions instead, and the leader checks
//! their rows in bulk some seconds later. A missing row makes the listing a suspect.

use std::collections::BTreeMap;
use std::time::Duration;

use platbook_engine::store::Unconfirmed;
use platbook_protocol::command::Outcome;
use platbook_protocol::repair::{REPAIRS_MAX, Repair};
use platbook_protocol::row::Row;
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{ShardId, Slot};
use platbook_server::blocking::blocking;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::{INTERVAL, STEP_TIMEOUT};
use crate::shard::{Shard, ShardClient};

/// Decisions per round. With the rest of the last entry, they fit in one read of rows.
const PAGE: usize = 2_048;
/// The number of shards up to which a round takes place every [`INTERVAL`].
const FEW_SHARDS: u32 = 16;
const INTERVAL_MAX: Duration = Duration::from_secs(120);

/// In a round, every shard asks every other. Rounds therefore become rarer with the square of their
/// number, or a large cluster would spend a call on each decision.
fn interval(shards: u32) -> Duration {
    (INTERVAL * shards.saturating_pow(2) / FEW_SHARDS.pow(2)).clamp(INTERVAL, INTERVAL_MAX)
}

/// Runs until the task is cancelled.
pub(in crate::shard) async fn run(shard: Shard, client: ShardClient) {
    let applied = || shard.store().applied().position.map_or(0, |position| position.index);
    loop {
        // The log index serves as the age of a decision, so that no wall clock is involved.
        let through = applied();
        tokio::time::sleep(interval(client.data_shards())).await;
        if let Err(error) = check(&shard, &client, through).await {
            debug!(shard = %shard.id(), %error, "failed to check unconfirmed decisions");
        }
    }
}

/// Checks the decisions of the log entries up to `through`.
async fn check(shard: &Shard, client: &ShardClient, through: u64) -> Result<(), RpcError> {
    let failed = |reason: String| RpcError::Unavailable { shard: shard.id(), reason };
    while shard.group().is_leader() {
        let store = shard.store().clone();
        let page = blocking(move || store.unconfirmed(through, PAGE)).await;
        let page = page.map_err(|e| failed(e.to_string()))?.map_err(|e| failed(e.to_string()))?;
        let Some((decisions, through)) = page else { break };
        let missing = without_rows(client, decisions).await?;
        if !missing.is_empty() {
            warn!(shard = %shard.id(), count = missing.len(), "found half-written listings");
            report(client, missing).await?;
        }
        shard.repair(vec![Repair::Confirmed { through }], Instant::now() + STEP_TIMEOUT).await?;
    }
    Ok(())
}

/// Returns the decisions whose rows have neither been written nor superseded.
async fn without_rows(
    client: &ShardClient,
    decisions: Vec<Unconfirmed>,
) -> Result<Vec<Unconfirmed>, RpcError> {
    let mut missing = Vec::new();
    for (target, decisions) in by_shard(client, decisions, |one| Slot::of_zip(&one.zip))? {
        let keys = decisions.iter().map(|one| (one.zip, one.id.as_str())).collect();
        let rows = client.read_rows(target, keys).await?;
        let checked = decisions.into_iter().zip(rows);
        let is_missing = |(one, row): &(Unconfirmed, Option<Row>)| {
            row.is_none_or(|row| row.revision() < one.revision)
        };
        missing.extend(checked.filter(is_missing).map(|(one, _)| one));
    }
    Ok(missing)
}

/// Reports listings to their registers, which a split may have moved to another shard.
async fn report(client: &ShardClient, missing: Vec<Unconfirmed>) -> Result<(), RpcError> {
    for (target, decisions) in by_shard(client, missing, |one| Slot::of_id(&one.id))? {
        let repair = |Unconfirmed { id, revision, .. }| Repair::HalfWritten { id, revision };
        let repairs: Vec<Repair> = decisions.into_iter().map(repair).collect();
        for repairs in repairs.chunks(REPAIRS_MAX) {
            if client.repair(target, repairs.to_vec()).await?.contains(&Outcome::WrongShard) {
                return Err(RpcError::Split { shard: target });
            }
        }
    }
    Ok(())
}

fn by_shard(
    client: &ShardClient,
    decisions: Vec<Unconfirmed>,
    slot_of: impl Fn(&Unconfirmed) -> Slot,
) -> Result<BTreeMap<ShardId, Vec<Unconfirmed>>, RpcError> {
    let unowned = || RpcError::Unavailable { shard: ShardId::SYSTEM, reason: "no map".into() };
    let mut groups: BTreeMap<ShardId, Vec<Unconfirmed>> = BTreeMap::new();
    for one in decisions {
        groups.entry(client.owner_of(slot_of(&one)).ok_or_else(unowned)?).or_default().push(one);
    }
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_calls_per_second_do_not_grow_with_the_square_of_the_shards() {
        let seconds = [0, 16, 32, 64, 400].map(|shards| interval(shards).as_secs());
        assert_eq!(seconds, [5, 5, 20, 80, 120]);
    }
}
