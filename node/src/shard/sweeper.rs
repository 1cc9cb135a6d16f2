//! Background maintenance on a shard's leader: collects expired tombstones and registers,
//! migrates rows and checks consumer groups. Other tasks complete [`abandoned`] writes,
//! check [`unconfirmed`] decisions and lower [`future`] times.

pub(super) mod abandoned;
pub(super) mod future;
mod schedule;
pub(super) mod turns;
pub(super) mod unconfirmed;

use std::time::Duration;

use platbook_protocol::command::{Operation, Outcome};
use platbook_protocol::rpc::RpcError;
use tokio::time::Instant;
use tracing::debug;

use self::schedule::Conditions;
use super::client::ShardClient;
use super::{Shard, consumers};
use crate::health::Health;

const INTERVAL: Duration = Duration::from_secs(5);
/// Maximum keys collected per log entry.
const COLLECT_MAX: u32 = 512;
const COLLECT_ROUNDS_MAX: u32 = 64;
const MIGRATE_ROUNDS_MAX: u32 = 32;
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until the task is cancelled.
pub(super) async fn run(shard: Shard, client: ShardClient, health: Health) {
    let first = Instant::now() + shard.aligned(INTERVAL);
    let mut ticks = tokio::time::interval_at(first, INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut known = consumers::CheckState::default();
    let mut finished = None;
    let retention = || shard.store().horizons().retention;
    loop {
        if shard.id() == platbook_protocol::ShardId::SYSTEM || !shard.group().is_leader() {
            shard.lag().set(0, Vec::new());
            finished = None;
            ticks.tick().await;
            continue;
        }
        let level = client.level();
        let found = Conditions { level, incarnation: client.incarnation(), retention: retention() };
        if found.is_due(finished, shard.clock().estimate()) {
            let is_finished = sweep(&shard, &health).await;
            finished = is_finished.then(|| Conditions { retention: retention(), ..found });
        }
        if let Err(error) = consumers::look(&shard, &client, &mut known).await {
            debug!(shard = %shard.id(), %error, "failed to check consumer groups");
        }
        ticks.tick().await;
    }
}

/// Collects expired keys and migrates rows. Returns whether no work is left.
async fn sweep(shard: &Shard, health: &Health) -> bool {
    // A sweep stops counting keys at a row that is not migrated, so another must follow.
    let was_migrated = shard.store().is_migrated().unwrap_or(false);
    let is_collected = collect(shard).await.unwrap_or_else(|error| {
        debug!(shard = %shard.id(), %error, "sweep failed");
        false
    });
    if let Err(error) = migrate(shard, health).await {
        debug!(shard = %shard.id(), %error, "row migration failed");
    }
    // Each sweep reports only a page of half-written listings.
    was_migrated && is_collected && shard.abandoned_writes() == 0
}

/// Returns whether everything that has expired was collected.
async fn collect(shard: &Shard) -> Result<bool, RpcError> {
    for _ in 0..COLLECT_ROUNDS_MAX {
        match propose_one(shard, Operation::Sweep { collect_max: COLLECT_MAX }).await? {
            Outcome::Swept { more: true, .. } => {}
            _ => return Ok(true),
        }
    }
    Ok(false)
}

/// Continues adding metadata keys to old rows, unless the disk is nearly full.
async fn migrate(shard: &Shard, health: &Health) -> Result<(), RpcError> {
    for _ in 0..MIGRATE_ROUNDS_MAX {
        // An unreadable cursor is reported when the step is applied.
        if health.space().is_read_only() || shard.store().is_migrated().unwrap_or(false) {
            break;
        }
        if let Outcome::Migrated { more: false } =
            propose_one(shard, Operation::MigrateRows).await?
        {
            break;
        }
    }
    Ok(())
}

pub(super) async fn propose_one(shard: &Shard, op: Operation<'_>) -> Result<Outcome, RpcError> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    let outcomes = shard.propose(op.encode(), 1, deadline).await?;
    outcomes
        .into_iter()
        .next()
        .ok_or(RpcError::Unknown { shard: shard.id(), reason: "no outcome".into() })
}
