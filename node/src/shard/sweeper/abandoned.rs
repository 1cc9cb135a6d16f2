//! Completes writes whose router died, such as a move that left a listing in two ZIPs.
//!
//! Each register gets the same [`Coordination`] that a router would run. A page of them advances in
//! lockstep, with one batch per shard and step. The protocol's model lets the sweeper start at any
//! time, race with live routers and stop at any step, so the delays here affect only efficiency.
//!
//! Frequent passes visit the registers that have become due since the previous pass. Those that
//! could not be completed are revisited less often, and never block the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use platbook_engine::error::StoreError;
use platbook_engine::store::{ShardStore, Unsettled};
use platbook_protocol::command::Operation;
use platbook_protocol::coordination::{Coordination, Step, UnexpectedAnswer};
use platbook_protocol::late::write::DatedWrite;
use platbook_protocol::late::{Dating, Purpose, Received};
use platbook_protocol::op::{BATCH_BYTES_MAX, BATCH_OPS_MAX, Body, OpList};
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{ShardId, TimeMs, Zip};
use platbook_server::blocking::blocking;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::STEP_TIMEOUT;
use crate::shard::{Shard, ShardClient};

/// The shortest pause between passes.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// How often a follower checks whether it has become the leader.
const FOLLOWER_INTERVAL: Duration = Duration::from_millis(500);
/// The limits on the interval between passes that start from the oldest register.
const REVISIT_INTERVAL_MIN: Duration = Duration::from_secs(2);
const REVISIT_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// A register that stays unsettled for this long is considered abandoned.
const ABANDONED_AFTER_MS: u64 = 2_000;
/// Held bytes at which a page ends. Together with one maximum-size listing and the IDs, a page
/// fits in one proposal.
const PAGE_BYTES: usize = BATCH_BYTES_MAX / 2;
/// Maximum steps to complete one register.
const STEPS_MAX: u32 = 64;

/// Runs until the task is cancelled.
pub(in crate::shard) async fn run(shard: Shard, client: ShardClient) {
    if shard.id() == ShardId::SYSTEM {
        return;
    }
    let mut sweep = Sweep { shard, client, after: None, unavailable: BTreeSet::new() };
    let mut revisit_at = Instant::now();
    // The log position at which no register was unsettled. Only another entry can change that.
    let mut settled_at = None;
    loop {
        if !sweep.shard.group().is_leader() {
            sweep.shard.abandoned.store(0, Ordering::Relaxed);
            revisit_at = Instant::now();
            tokio::time::sleep(sweep.shard.aligned(FOLLOWER_INTERVAL)).await;
            continue;
        }
        let applied = sweep.shard.store().applied().position;
        if settled_at == Some(applied) {
            tokio::time::sleep(sweep.shard.aligned(REVISIT_INTERVAL_MIN)).await;
            continue;
        }
        let is_revisit = Instant::now() >= revisit_at;
        if is_revisit {
            sweep.after = None;
            sweep.unavailable.clear();
        }
        let clock = sweep.shard.clock().clone();
        let before = TimeMs(clock.estimate().0.saturating_sub(ABANDONED_AFTER_MS));
        let mut passed = sweep.pass(before).await;
        if is_revisit && passed.is_ok() {
            // A wrong clock may have left registers with times that are not due for years.
            let future = TimeMs(clock.estimate().0 + ABANDONED_AFTER_MS);
            let cursor = sweep.after.replace((future, String::new()));
            passed = sweep.pass(TimeMs(u64::MAX)).await;
            sweep.after = cursor;
        }
        if let Err(error) = &passed {
            debug!(shard = %sweep.shard.id(), %error, "failed to read unsettled registers");
        }
        if is_revisit {
            let left = sweep.shard.abandoned.load(Ordering::Relaxed);
            revisit_at = Instant::now() + revisit_interval(left);
        }
        // Polling would cost an idle node a read of every shard several times per second.
        let next = sweep.read(|store, after| store.unsettled(TimeMs(u64::MAX), after, 1, 1));
        let next = next.await;
        let is_complete = is_revisit && passed.is_ok() && sweep.shard.abandoned_writes() == 0;
        if is_complete && next.as_ref().is_ok_and(Vec::is_empty) {
            settled_at = Some(applied);
        }
        let oldest = next.ok().and_then(|page| page.first().map(|one| one.since));
        let until_revisit = revisit_at.saturating_duration_since(Instant::now());
        tokio::time::sleep(pause(oldest, clock.estimate(), until_revisit)).await;
    }
}

/// Drives registers as far as possible, without waiting until they count as abandoned.
pub(in crate::shard) async fn finish(
    shard: &Shard,
    client: &ShardClient,
    page: &[(Option<Received>, Unsettled)],
) {
    let (shard, client) = (shard.clone(), client.clone());
    Sweep { shard, client, after: None, unavailable: BTreeSet::new() }.finish(page).await;
}

/// Allows a millisecond for each register that could not be completed, so that a large backlog
/// cannot keep the cluster busy.
fn revisit_interval(left: u64) -> Duration {
    Duration::from_millis(left).clamp(REVISIT_INTERVAL_MIN, REVISIT_INTERVAL_MAX)
}

/// Returns the time until the next pass, given the `oldest` register that has not been visited.
fn pause(oldest: Option<TimeMs>, now: TimeMs, until_revisit: Duration) -> Duration {
    let due = oldest.unwrap_or(now).0.saturating_add(ABANDONED_AFTER_MS);
    Duration::from_millis(due.saturating_sub(now.0)).min(until_revisit).max(PAUSE_MIN)
}

struct Sweep {
    shard: Shard,
    client: ShardClient,
    /// The time and ID up to which registers have been visited.
    after: Option<(TimeMs, String)>,
    /// Shards that failed a call. Their listings are skipped until the next revisit.
    unavailable: BTreeSet<ShardId>,
}

/// An abandoned write in progress.
struct Write<'a> {
    unsettled: &'a Unsettled,
    /// The remaining steps, or `None` if the listing was only reported as half-written. It then
    /// needs just a `Settle`, once its row exists.
    coordination: Option<DatedWrite>,
    /// The ZIP whose row must be confirmed before the coordination starts. Without a held body or a
    /// written row, only the sender can continue, and admitting would just grow the log.
    unconfirmed: Option<Zip>,
}

impl Write<'_> {
    fn next(&self) -> Step {
        match (self.unconfirmed, &self.coordination) {
            (Some(zip), _) => Step::CheckRow { zip },
            (None, Some(coordination)) => coordination.next(),
            (None, None) => Step::Settle { revision: self.unsettled.register.revision },
        }
    }

    /// Advances the coordination with a result, and returns whether it has a next step.
    fn advance(
        &mut self,
        on: impl FnOnce(&mut DatedWrite) -> Result<(), UnexpectedAnswer>,
    ) -> bool {
        self.coordination.as_mut().is_some_and(|coordination| on(coordination).is_ok())
    }
}

/// The steps that go to one shard, and the writes that wait for them.
#[derive(Default)]
struct Batch<'a> {
    ops: OpList,
    proposing: Vec<Write<'a>>,
    rows: Vec<(Zip, &'a str)>,
    reading: Vec<Write<'a>>,
}

impl Sweep {
    /// Visits the registers between the cursor and `before`, and maintains the backlog gauge.
    async fn pass(&mut self, before: TimeMs) -> Result<(), String> {
        let backlog = self.shard.abandoned.clone();
        let due = self.read(move |store, after| store.count_unsettled(before, after)).await?;
        let mut left = due + self.after.as_ref().map_or(0, |_| backlog.load(Ordering::Relaxed));
        backlog.store(left, Ordering::Relaxed);
        while due > 0 && self.shard.group().is_leader() {
            let _turn = self.client.turns.take(due).await;
            let page = self.read(move |store, after| {
                let page = store.unsettled(before, after, BATCH_OPS_MAX, PAGE_BYTES)?;
                let dated = |one: Unsettled| Ok((store.deciding_message(&one.id)?, one));
                page.into_iter().map(dated).collect::<Result<Vec<_>, StoreError>>()
            });
            let page = page.await?;
            let Some((_, last)) = page.last() else { break };
            self.after = Some((last.since, last.id.clone()));
            left = left.saturating_sub(self.finish(&page).await);
            backlog.store(left, Ordering::Relaxed);
        }
        self.after = Some((before, String::new()));
        Ok(())
    }

    /// Runs a store read, which receives the cursor, on the blocking pool.
    async fn read<T, F>(&self, read: F) -> Result<T, String>
    where
        T: Send + 'static,
        F: FnOnce(&ShardStore, Option<(TimeMs, &str)>) -> Result<T, StoreError> + Send + 'static,
    {
        let store = self.shard.store().clone();
        let after = self.after.clone();
        let found =
            blocking(move || read(&store, after.as_ref().map(|(since, id)| (*since, id.as_str()))));
        found.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
    }

    /// Drives a page of registers as far as possible, and returns the number completed.
    async fn finish(&mut self, page: &[(Option<Received>, Unsettled)]) -> u64 {
        let mut writes: Vec<Write<'_>> =
            page.iter().filter_map(|(received, one)| self.start(*received, one)).collect();
        let mut finished = 0;
        for _ in 0..STEPS_MAX {
            let mut batches = BTreeMap::new();
            for write in writes.drain(..) {
                finished += u64::from(matches!(write.next(), Step::Finished(_)));
                self.enqueue(write, &mut batches);
            }
            if batches.is_empty() {
                break;
            }
            let targets: Vec<ShardId> = batches.keys().copied().collect();
            let mut calls = Vec::new();
            for (target, batch) in batches {
                calls.push(self.send(target, batch));
            }
            let results = join_all(calls).await;
            for (target, result) in targets.into_iter().zip(results) {
                match result {
                    Ok(advanced) => writes.extend(advanced),
                    Err(error) => {
                        let shard = self.shard.id();
                        warn!(%shard, %target, %error, "failed to finish abandoned writes");
                        self.unavailable.insert(target);
                    }
                }
            }
        }
        finished
    }

    /// Starts a write, unless it involves an unavailable shard.
    fn start<'a>(&self, received: Option<Received>, unsettled: &'a Unsettled) -> Option<Write<'a>> {
        let register = &unsettled.register;
        let zips = register.zip.iter().chain(&register.old);
        let mut shards = zips.filter_map(|zip| self.client.shard_of(*zip)).chain([self.shard.id()]);
        if shards.any(|shard| self.unavailable.contains(&shard)) {
            return None;
        }
        let unconfirmed = register.zip.filter(|_| register.alive && unsettled.held.is_none());
        let coordination = Coordination::finishing(register);
        // Another write has come between the two reads, and has made the register due again.
        if coordination.as_ref().map(Coordination::message) != received.map(|one| one.message) {
            return None;
        }
        let dating = received.map(|received| Dating { received, purpose: Purpose::Unreported });
        let coordination =
            coordination.map(|coordination| DatedWrite::new(coordination, dating).omitting_times());
        Some(Write { unsettled, coordination, unconfirmed })
    }

    /// Adds the next step of a write to its shard's batch, or drops a write that cannot continue.
    fn enqueue<'a>(&self, write: Write<'a>, batches: &mut BTreeMap<ShardId, Batch<'a>>) {
        let Unsettled { id, held, .. } = write.unsettled;
        let step = write.next();
        let target = match step {
            Step::Finished(_) => None,
            Step::Admit(_) | Step::Settle { .. } | Step::Release { .. } => Some(self.shard.id()),
            Step::Write { zip, .. } | Step::Erase { zip, .. } | Step::CheckRow { zip } => {
                self.client.shard_of(zip)
            }
        };
        let Some(target) = target else { return };
        if let Step::CheckRow { zip } = step {
            let batch = batches.entry(target).or_default();
            batch.rows.push((zip, id));
            batch.reading.push(write);
            return;
        }
        let body = held.as_ref().map(|held| Body { summary: &held.summary, frame: &held.frame });
        let op = match &write.coordination {
            Some(coordination) => coordination.operation(id, body, None, |_| false),
            None => Some(Operation::Settle { id, revision: write.unsettled.register.revision }),
        };
        let Some(op) = op else { return };
        let batch = batches.entry(target).or_default();
        batch.ops.push(&op);
        batch.proposing.push(write);
    }

    /// Executes a batch and returns the writes that advanced.
    async fn send<'a>(
        &self,
        target: ShardId,
        batch: Batch<'a>,
    ) -> Result<Vec<Write<'a>>, RpcError> {
        let mut advanced = Vec::new();
        if !batch.rows.is_empty() {
            let rows = self.client.read_rows(target, batch.rows).await?;
            for (mut write, row) in batch.reading.into_iter().zip(rows) {
                let revision = write.unsettled.register.revision;
                let continues = match write.unconfirmed.take() {
                    Some(_) => row.is_some_and(|row| row.revision() >= revision),
                    None => write.advance(|coordination| coordination.on_row(row)),
                };
                advanced.extend(continues.then_some(write));
            }
        }
        let count = batch.ops.count();
        if count > 0 {
            let outcomes = if target == self.shard.id() {
                let deadline = Instant::now() + STEP_TIMEOUT;
                self.shard.propose(batch.ops.into_bytes().into(), count, deadline).await?
            } else {
                self.client.propose(target, &batch.ops).await?
            };
            for (mut write, outcome) in batch.proposing.into_iter().zip(outcomes) {
                // After a split, an operation can miss its shard. A revisit uses the new map.
                let continues = write.advance(|coordination| coordination.on_outcome(outcome));
                advanced.extend(continues.then_some(write));
            }
        }
        Ok(advanced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_backlog_is_revisited_less_often() {
        let seconds = [0, 2_000, 7_000, u64::MAX].map(|left| revisit_interval(left).as_secs());
        assert_eq!(seconds, [2, 2, 7, 60]);
    }

    #[test]
    fn the_next_pass_is_when_a_register_can_first_be_abandoned() {
        let (now, ms) = (TimeMs(10_000), Duration::from_millis);
        assert_eq!(pause(None, now, ms(5_000)), ms(ABANDONED_AFTER_MS));
        assert_eq!(pause(Some(TimeMs(8_700)), now, ms(5_000)), ms(700));
        assert_eq!(pause(Some(TimeMs(1)), now, ms(5_000)), PAUSE_MIN);
        assert_eq!(pause(Some(TimeMs(u64::MAX)), now, ms(900)), ms(900));
    }
}
