//! Asks shards to compare rows with registers, and to repair those that differ.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use platbook_protocol::agreement::calls::{
    CompareRows, ComparedRows, ComparisonCursor, DOUBTS_MAX, Difference, Doubted, RealignListings,
};
use platbook_protocol::{ShardId, Slot, codec};
use tokio::time::Instant;

use super::Leaders;
use super::split::by_slot;
use crate::error::Failure;

/// Has listings examined and repaired, and returns those that differed.
pub(crate) async fn realign(
    leaders: &Leaders,
    listings: &[Doubted],
    deadline: Instant,
) -> Result<Vec<Difference>, Failure> {
    by_slot(deadline, || async move {
        let mut by_shard: BTreeMap<ShardId, Vec<Doubted>> = BTreeMap::new();
        for one in listings {
            by_shard.entry(owner(leaders, Slot::of_id(&one.id))?).or_default().push(one.clone());
        }
        let mut calls = Vec::new();
        for (shard, listings) in by_shard {
            calls.push(realign_in(leaders, shard, listings, deadline));
        }
        Ok(try_join_all(calls).await?.concat())
    })
    .await
}

async fn realign_in(
    leaders: &Leaders,
    shard: ShardId,
    listings: Vec<Doubted>,
    deadline: Instant,
) -> Result<Vec<Difference>, Failure> {
    let mut differences = Vec::new();
    for chunk in listings.chunks(DOUBTS_MAX) {
        let encode = |deadline_ms| {
            let listings = chunk.to_vec();
            codec::encode(&RealignListings { shard, deadline_ms, is_dry_run: false, listings })
                .into()
        };
        let found: Vec<Difference> = leaders.read(shard, "realign", deadline, encode).await?;
        differences.extend(found);
    }
    Ok(differences)
}

/// Has the page at `cursor` compared.
pub(crate) async fn compare_page(
    leaders: &Leaders,
    cursor: &ComparisonCursor,
    is_dry_run: bool,
    deadline: Instant,
) -> Result<ComparedRows, Failure> {
    by_slot(deadline, || async move {
        let shard = owner(leaders, Slot(cursor.slot))?;
        let encode = |deadline_ms| {
            let cursor = cursor.clone();
            codec::encode(&CompareRows { shard, deadline_ms, is_dry_run, cursor }).into()
        };
        leaders.read(shard, "compare-rows", deadline, encode).await
    })
    .await
}

fn owner(leaders: &Leaders, slot: Slot) -> Result<ShardId, Failure> {
    let reason = "no shard map received yet".into();
    leaders
        .cluster_view()
        .shard_of(slot)
        .ok_or(Failure::Unavailable { shard: ShardId::SYSTEM, reason })
}
