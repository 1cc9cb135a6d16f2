//! Creates, promotes and deletes indexes, and runs a group member for each one that is updated.
//!
//! Every repair takes the same path as in the embedded engine: a pending index with a consumer
//! group of its own is built alongside the live one, and is promoted once it has caught up. All
//! indexers derive the same step from the same view. A step that another indexer has already taken,
//! or that is based on an old view, has no effect or leaves an index that is deleted later.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use platbook_protocol::backup::RestoreState;
use platbook_protocol::problem::Code;
use platbook_runtime::ClusterIdentity;
use rand::RngExt;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::checkpoint::{Checkpoint, Source};
use super::http::RemoteError;
use super::member::Member;
use super::observer::{Health, Observed, Observer, View};
use super::offsets::{GroupProgress, StallDetector};
use crate::inventory::Inventory;
use crate::progress::Position;
use crate::schema;

/// Time for all API replicas to switch to a new index before the old one is deleted.
const PRUNE_DELAY: Duration = Duration::from_secs(5);
/// A pending index with at most this lag is as current as a live one can be under load.
const CAUGHT_UP_MS: u64 = 3_000;
/// Minimum time between two attempts to displace a stalled member.
const REJOIN_INTERVAL: Duration = Duration::from_secs(12);
/// The part of an index name that fits into the name of its consumer group.
const GROUP_PREFIX_CHARS: usize = 40;

/// The background work of an indexer.
pub(crate) struct Supervisor<'a> {
    observer: &'a Observer,
    /// The number of primary shards of a new index, or `None` for the engine's default.
    primary_shards: Option<u32>,
    stop: CancellationToken,
    /// The name of this process in all consumer groups.
    member_name: String,
    workers: Vec<Worker>,
    /// When this process last changed an index. Earlier views do not show the change.
    acted: Instant,
    rejoined: Option<Instant>,
    /// The names of the indexes and of the live one when they last changed.
    layout: Option<(Vec<String>, Option<String>)>,
    prune_at: Option<Instant>,
}

struct Worker {
    member: Arc<Member>,
    task: JoinHandle<()>,
    stalls: StallDetector,
}

/// The facts about an index that determine the next [`Step`].
#[derive(Clone, Copy, Debug)]
struct Summary {
    health: Health,
    at: u64,
    is_following: bool,
    /// Whether indexers may be updating the index. This is assumed while the store is unavailable.
    has_members: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Wait,
    /// Create a pending index if a rebuild has been requested.
    CreateIfRequested,
    Create,
    /// Store the first checkpoint of the pending index.
    Initialize,
    Promote,
}

impl Summary {
    fn of(observed: &Observed, now_ms: u64) -> Summary {
        let status = observed.status.as_ref();
        Summary {
            health: observed.health,
            at: observed.index.progress.position().at,
            is_following: status.is_some_and(GroupProgress::is_following),
            has_members: status.is_none_or(|status| status.has_members(now_ms)),
        }
    }

    fn needs_replacement(self) -> bool {
        match self.health {
            Health::Current | Health::Empty => false,
            // During a rolling change of the mapping, old and new indexers would otherwise replace
            // each other's indexes.
            Health::OtherMapping => !self.has_members,
            Health::Frozen | Health::OtherCluster | Health::Faulty(_) => true,
        }
    }
}

fn next_step(live: Option<Summary>, pending: Option<Summary>, now_ms: u64) -> Step {
    let Some(pending) = pending else {
        let is_needed = live.is_none_or(Summary::needs_replacement);
        return if is_needed { Step::Create } else { Step::CreateIfRequested };
    };
    let served_at = live.filter(|live| live.health.is_servable()).map_or(0, |live| live.at);
    let has_caught_up = pending.at > 0 && pending.at >= served_at.min(now_ms - CAUGHT_UP_MS);
    match pending.health {
        Health::Empty => Step::Initialize,
        Health::Current if pending.is_following && has_caught_up => Step::Promote,
        _ if pending.needs_replacement() => Step::Create,
        _ => Step::Wait,
    }
}

impl<'a> Supervisor<'a> {
    pub(crate) fn new(
        observer: &'a Observer,
        primary_shards: Option<u32>,
        stop: CancellationToken,
    ) -> Supervisor<'a> {
        Supervisor {
            observer,
            primary_shards,
            stop,
            member_name: format!("indexer-{:016x}", rand::rng().random::<u64>()),
            workers: Vec::new(),
            acted: Instant::now(),
            rejoined: None,
            layout: None,
            prune_at: None,
        }
    }

    /// Runs until shutdown, then waits for the members to leave their groups. Fails if the engine
    /// can never hold the index.
    pub(crate) async fn run(mut self) -> anyhow::Result<()> {
        let stop = self.stop.clone();
        stop.run_until_cancelled(self.supervise()).await.transpose()?;
        for worker in self.workers {
            if let Err(error) = worker.task.await {
                error!(%error, "a group member failed");
            }
        }
        Ok(())
    }

    async fn supervise(&mut self) -> anyhow::Result<()> {
        let mut views = self.observer.views.subscribe();
        while views.changed().await.is_ok() {
            let view = views.borrow_and_update().clone();
            let Some(view) = view.filter(|view| view.started >= self.acted) else { continue };
            self.update_members(&view);
            self.displace_stalled_members(&view);
            let stepped = self.take_step(&view).await;
            let pruned = self.prune_when_due(&view).await;
            for error in [stepped, pruned].into_iter().filter_map(Result::err) {
                if error.downcast_ref().is_some_and(RemoteError::is_fatal) {
                    return Err(error);
                }
                self.observer.monitor.record_error(&error);
            }
        }
        Ok(())
    }

    /// Keeps exactly one member running for each index that this process can update.
    fn update_members(&mut self, view: &View) {
        let Observer { indexes, client, monitor, .. } = self.observer;
        let wanted: Vec<_> = view.indexes().filter(|one| one.health == Health::Current).collect();
        self.workers.retain(|worker| !worker.task.is_finished());
        // An overloaded engine may fail a poll. A running member continues until its own writes
        // fail.
        for Observed { index, .. } in wanted.iter().filter(|one| one.is_readable) {
            let Some(name) = index.group_name() else { continue };
            if self.workers.iter().all(|worker| worker.member.index.group_name() != Some(name)) {
                let group = client.group(name).member(&self.member_name);
                let stop = self.stop.clone();
                let member =
                    Member::new(indexes.clone(), index.clone(), group, monitor.partition(), stop);
                let task = tokio::spawn(member.clone().run(client.clone()));
                self.workers.push(Worker { member, task, stalls: StallDetector::default() });
            }
        }
        for Worker { member, .. } in &self.workers {
            let group = member.index.group_name();
            match wanted.iter().position(|one| one.index.group_name() == group) {
                Some(position) => member.counts_warnings.store(position == 0, Ordering::Relaxed),
                None => member.stop.cancel(),
            }
        }
    }

    /// Leaves a group in which another member has stalled, and rejoins at the next poll.
    ///
    /// The router renews the session of a paused process for as long as its connection is open. A
    /// rebalance ends all connections, after which only running members renew their sessions. A
    /// member that is merely slow keeps its shards.
    fn displace_stalled_members(&mut self, view: &View) {
        let now = Instant::now();
        for Worker { member, stalls, .. } in &mut self.workers {
            let group = member.index.group_name();
            let observed = view.indexes().find(|observed| observed.index.group_name() == group);
            let Some(status) = observed.and_then(|one| one.status.as_ref()) else { continue };
            if let Some(stalled) = stalls.find(status, &self.member_name, now)
                && self.rejoined.is_none_or(|at| now - at >= REJOIN_INTERVAL)
            {
                warn!(group, member = stalled, "an indexer has stalled; rebalancing the group");
                member.stop.cancel();
                self.rejoined = Some(now);
            }
        }
    }

    async fn take_step(&mut self, view: &View) -> anyhow::Result<()> {
        let Observer { indexes, clock, poll_now, .. } = self.observer;
        for observed in view.indexes().filter(|observed| observed.index.group_name().is_some()) {
            // Later writes could hide the evidence.
            if let Health::Faulty(fault) = observed.health
                && observed.is_readable
                && observed.stored_fault != Some(fault)
            {
                indexes.set_fault(&observed.index, fault).await?;
            }
        }
        let is_unreadable = view.pending.as_ref().is_some_and(|pending| !pending.is_readable);
        let is_replaced = view.indexes().any(|observed| observed.health == Health::OtherCluster);
        if is_unreadable || (is_replaced && !self.is_restored().await?) {
            return Ok(());
        }
        let now_ms = clock.wall().0;
        let summary = |observed: &Observed| Summary::of(observed, now_ms);
        let pending = view.pending.as_ref();
        match (next_step(view.live.as_ref().map(summary), pending.map(summary), now_ms), pending) {
            (Step::CreateIfRequested, _) if !indexes.is_rebuild_requested().await? => return Ok(()),
            (Step::Create | Step::CreateIfRequested, _) => {
                indexes.create(&view.inventory, self.primary_shards).await?;
            }
            (Step::Initialize, Some(pending)) => self.initialize(pending).await?,
            (Step::Promote, Some(pending)) => {
                indexes.promote(&pending.index, view.inventory.live()).await?;
            }
            (Step::Wait | Step::Initialize | Step::Promote, _) => return Ok(()),
        }
        self.acted = Instant::now();
        poll_now.notify_one();
        Ok(())
    }

    /// Returns whether a replacement cluster may be indexed. While it awaits its restore, it looks
    /// like one whose listings were all deleted.
    async fn is_restored(&self) -> anyhow::Result<bool> {
        Ok(self.observer.client.admin().restore_status().await?.state == RestoreState::Serving)
    }

    /// Binds a new index to the cluster, the field mapping and a new consumer group.
    async fn initialize(&self, pending: &Observed) -> anyhow::Result<()> {
        let name = &pending.index.progress.name;
        let cluster = ClusterIdentity::fetch(&self.observer.client).await?.to_string();
        let group = group_name(name, rand::rng().random());
        let mapping = Some(schema::fingerprint());
        let mut checkpoint = Checkpoint {
            position: Position { mapping, ..Position::default() },
            history: None,
            source: Some(Source { group, cluster, ..Source::default() }),
        };
        // Records the identity of the index.
        pending.index.inspect(true).await?.continues(&mut checkpoint);
        if self.observer.indexes.store(name, &checkpoint, None).await? {
            info!(index = name, group = checkpoint.group(), "building an index");
        }
        Ok(())
    }

    async fn prune_when_due(&mut self, view: &View) -> anyhow::Result<()> {
        let names = view.inventory.0.iter().map(|index| index.name.clone()).collect();
        let layout = Some((names, view.inventory.live().map(str::to_string)));
        if self.layout != layout {
            self.layout = layout;
            self.prune_at = Some(Instant::now() + PRUNE_DELAY);
            let found = view.live.as_ref().and_then(|live| live.primary_shards);
            if let Some((found, wanted)) = found.zip(self.primary_shards)
                && found != wanted
                && view.pending.is_none()
            {
                warn!(
                    found,
                    wanted,
                    "--engine-shards applies after `platbook search rebuild --engine-url URL` with \
                     this process's --engine-index and credentials"
                );
            }
        }
        if self.prune_at.is_some_and(|at| at <= Instant::now()) {
            let result = self.prune(&view.inventory).await;
            self.prune_at = result.is_err().then(|| Instant::now() + PRUNE_DELAY);
            result.context("cannot delete the replaced indexes")?;
        }
        Ok(())
    }

    /// Deletes superseded indexes, and then the groups and checkpoints of all missing indexes. A
    /// checkpoint goes last because it proves the ownership of the other two.
    async fn prune(&self, inventory: &Inventory) -> anyhow::Result<()> {
        let Observer { indexes, client, .. } = self.observer;
        for name in inventory.obsolete() {
            indexes.delete_index(name).await?;
            info!(index = name, "deleted a superseded index");
        }
        for (name, checkpoint) in indexes.orphaned_checkpoints().await? {
            if let Some(group) = checkpoint.group()
                && client.group(group).status().await?.is_some()
                && let Err(error) = client.group(group).delete().await
            {
                if !error.problem().is_some_and(|problem| problem.is(Code::Forbidden)) {
                    return Err(error.into());
                }
                error!(
                    "cannot delete an unused consumer group that this process does not own; run \
                     `platbook group delete {group}`, or the store retains changes for it"
                );
            }
            indexes.delete_checkpoint(&name).await?;
        }
        Ok(())
    }
}

/// Returns a group name that is unique even if index names repeat, for example in two engines.
fn group_name(index: &str, nonce: u64) -> String {
    let allowed = index.chars().filter(|c| c.is_ascii_alphanumeric() || "-_.".contains(*c));
    format!("search-{}-{nonce:016x}", allowed.take(GROUP_PREFIX_CHARS).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::checkpoint::Fault;

    const NOW: u64 = 100_000;

    fn index(health: Health, at: u64) -> Summary {
        Summary { health, at, is_following: true, has_members: true }
    }

    #[test]
    fn an_index_is_promoted_only_when_it_is_complete_and_not_behind() {
        let step = |live, pending| next_step(live, Some(pending), NOW);
        let live = Some(index(Health::Current, NOW));
        let recent = index(Health::Current, NOW - 1_000);
        let old = index(Health::Current, NOW - 9_000);
        assert_eq!(step(live, recent), Step::Promote);
        assert_eq!(step(live, old), Step::Wait);
        assert_eq!(step(live, Summary { is_following: false, ..recent }), Step::Wait);
        assert_eq!(step(Some(index(Health::Frozen, 1)), old), Step::Promote);
        assert_eq!(step(Some(index(Health::OtherCluster, NOW)), old), Step::Promote);
        assert_eq!(step(None, index(Health::Current, 0)), Step::Wait);
        assert_eq!(step(None, index(Health::Empty, 0)), Step::Initialize);
        assert_eq!(step(live, index(Health::Faulty(Fault::Expired), NOW)), Step::Create);
    }

    #[test]
    fn an_index_with_another_mapping_is_replaced_only_after_its_indexers_have_stopped() {
        let active = index(Health::OtherMapping, NOW);
        let abandoned = Summary { has_members: false, ..active };
        assert_eq!(next_step(Some(active), None, NOW), Step::CreateIfRequested);
        assert_eq!(next_step(Some(abandoned), None, NOW), Step::Create);
        assert_eq!(next_step(None, Some(active), NOW), Step::Wait);
        assert_eq!(next_step(None, Some(abandoned), NOW), Step::Create);
    }

    #[test]
    fn every_index_name_gives_a_valid_group_name() {
        for index in ["homes-2-1".to_string(), "häuser@".repeat(30)] {
            assert!(platbook_protocol::group::is_name(&group_name(&index, u64::MAX)));
        }
    }
}
