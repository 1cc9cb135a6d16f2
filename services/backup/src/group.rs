//! `platbook backup --group`: divides the shards among the members of a consumer group.
//!
//! A member writes one partition for each of its shards. Positions stay in the files and writers
//! fence each other there, so a stale member cannot corrupt the backup. The member also reads the
//! group's stream, without bodies, and acknowledges a batch once the files cover it. The group
//! therefore reports the backup's lag and extends the log retention for it.
//!
//! After a split, both halves start new partitions. The owner of the lower half continues the old
//! partition until they are restorable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow};
use platbook_client::group::{Batch, Group, GroupOptions, Handler};
use platbook_client::{ShardId, TimeMs, Token, WriteError};
use platbook_runtime::{ClusterIdentity, Gap, SinkError, decode_token, record_partitions, retry};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::archive::{Series, newest};
use crate::follow;
use crate::partition::{self, Partition};
use crate::writer::{Durable, Job, OTHER_CLUSTER};

/// How long after a member's crash its shards move to the other members.
const SESSION: Duration = Duration::from_secs(8);

/// How often a member checks its assignment.
const POLL: Duration = Duration::from_secs(1);

/// The most batches that wait for their files. The router ends one about every second.
const HELD_MAX: usize = 4_096;

/// The durable position of each assigned shard.
struct Coverage {
    /// When the assignment was requested.
    as_of: Instant,
    shards: BTreeMap<ShardId, Durable>,
}

struct Member {
    job: Job,
    cluster: ClusterIdentity,
    group: Group,
    /// The slots of each shard, and the group generation at which they were read.
    shards: (Option<u64>, BTreeMap<ShardId, Partition>),
    /// The partitions that were in the location at that generation.
    stored: Vec<Partition>,
    /// The earliest restorable time of the partitions that are known to have a snapshot.
    complete: BTreeMap<Partition, TimeMs>,
    running: BTreeMap<Partition, (Job, JoinHandle<anyhow::Result<()>>)>,
    coverage: watch::Sender<Coverage>,
}

/// Runs a member until shutdown.
pub(crate) async fn run(
    job: Job,
    name: &str,
    id: Option<String>,
    cluster: ClusterIdentity,
) -> anyhow::Result<()> {
    let job = Job { stop: job.stop.child_token(), ..job };
    let id = id.unwrap_or_else(|| format!("backup-{:016x}", rand::random::<u64>()));
    let group = job.client.group(name).member(&id).session(SESSION).without_bodies().owned();
    retry(&job.monitor, &job.stop, || create(&group)).await?;
    let (coverage, covered) = watch::channel(Coverage { as_of: Instant::now(), shards: [].into() });
    let handler =
        Acknowledger { covered, connected: None, held: JoinSet::new(), stop: job.stop.clone() };
    let mut member = Member {
        job: job.clone(),
        cluster,
        group: group.clone(),
        shards: Default::default(),
        stored: Vec::new(),
        complete: BTreeMap::new(),
        running: BTreeMap::new(),
        coverage,
    };
    let (assigned, acknowledged) = tokio::join!(
        async {
            let _guard = job.stop.clone().drop_guard();
            job.stop.run_until_cancelled(member.follow_assignment()).await.transpose()
        },
        async {
            let _guard = job.stop.clone().drop_guard();
            group.run_until(handler, job.stop.cancelled()).await
        }
    );
    let mut outcome = Ok(());
    for (partition, (_, task)) in std::mem::take(&mut member.running) {
        outcome = outcome.and(member.reap(partition, task).await);
    }
    outcome?;
    if assigned.is_err() || acknowledged.is_err() {
        member.ensure_same_cluster().await?;
    }
    assigned?;
    acknowledged.context("cannot read the consumer group")
}

async fn create(group: &Group) -> Result<(), SinkError> {
    group.create(&GroupOptions::new().from_now()).await.map(drop).map_err(classify)
}

fn classify(error: WriteError) -> SinkError {
    let is_transient = error.retryable() || error.is_unknown();
    let error = anyhow!(error).context("cannot join the consumer group");
    if is_transient { SinkError::Transient(error) } else { SinkError::Fatal(error) }
}

impl Member {
    async fn follow_assignment(&mut self) -> anyhow::Result<()> {
        loop {
            match self.rebalance().await {
                Ok(()) => self.report_lag(),
                Err(SinkError::Transient(error)) => self.job.monitor.record_error(&error),
                Err(SinkError::Fatal(error)) => return Err(error),
            }
            sleep(POLL).await;
        }
    }

    async fn ensure_same_cluster(&self) -> Result<(), SinkError> {
        if ClusterIdentity::fetch(&self.job.client).await? == self.cluster {
            return Ok(());
        }
        self.job.monitor.record_gap(Gap::ClusterReplaced);
        Err(SinkError::Fatal(anyhow!(OTHER_CLUSTER)))
    }

    /// Starts and stops partitions to match the assignment, and restarts those that have failed.
    async fn rebalance(&mut self) -> Result<(), SinkError> {
        let as_of = Instant::now();
        let own = self.assignment().await?;
        let mut wanted: BTreeSet<Partition> = own.values().copied().collect();
        for old in self.stored.clone() {
            let is_heir = own.values().any(|own| own.first == old.first && own.last < old.last);
            if is_heir && self.is_needed(old).await.map_err(SinkError::Transient)? {
                wanted.insert(old);
            }
        }
        for (partition, (job, task)) in std::mem::take(&mut self.running) {
            if !wanted.contains(&partition) {
                job.stop.cancel();
            }
            if task.is_finished() {
                self.reap(partition, task).await.map_err(SinkError::Fatal)?;
            } else {
                self.running.insert(partition, (job, task));
            }
        }
        for partition in wanted {
            self.running.entry(partition).or_insert_with(|| {
                tracing::info!(slots = %partition, "backing up a partition");
                let job = self.job.for_partition(partition);
                (job.clone(), tokio::spawn(follow::continuously(job, self.cluster)))
            });
        }
        let durable = |(shard, slots)| (shard, self.running[&slots].0.durable.borrow().clone());
        self.coverage
            .send_replace(Coverage { as_of, shards: own.into_iter().map(durable).collect() });
        Ok(())
    }

    /// Renews the membership and returns this member's shards.
    async fn assignment(&mut self) -> Result<BTreeMap<ShardId, Partition>, SinkError> {
        let renewal = self.group.renew().await.map_err(classify)?;
        let own = renewal.shards;
        // A split starts a new generation, but the router's map may lag behind it.
        let is_known = |shard: &ShardId| self.shards.1.contains_key(shard);
        let tokens =
            self.running.values().filter_map(|(job, _)| job.durable.borrow().token.clone());
        let mut followed = tokens.flat_map(|token| token.shards.into_keys());
        let is_current = own.iter().all(is_known) && followed.all(|shard| is_known(&shard));
        if !is_current || self.shards.0 != Some(renewal.generation) {
            self.ensure_same_cluster().await?;
            self.stored = self.job.root.partitions().await.map_err(SinkError::Transient)?;
            let shards = partition::of_shards(&self.job.client).await?;
            self.shards = (Some(renewal.generation), shards);
        }
        Ok(own.into_iter().filter_map(|shard| Some((shard, *self.shards.1.get(&shard)?))).collect())
    }

    /// Returns whether a partition from before a split must be continued.
    async fn is_needed(&mut self, old: Partition) -> anyhow::Result<bool> {
        let written = self.running.get(&old).map(|(job, _)| job.durable.borrow().until);
        for shard in self.shards.1.clone().into_values().filter(|shard| old.contains(*shard)) {
            // The shard is covered by its own partition, or by any that is narrower than `old`.
            let mut from = None;
            for part in self.stored.clone().into_iter().chain([shard]) {
                if part != old && old.contains(part) && part.contains(shard) {
                    from = from.into_iter().chain(self.restorable_from(part).await?).min();
                }
            }
            if from.is_none_or(|from| written.is_some_and(|written| written < from)) {
                return Ok(self.restorable_from(old).await?.is_some());
            }
        }
        Ok(false)
    }

    async fn restorable_from(&mut self, partition: Partition) -> anyhow::Result<Option<TimeMs>> {
        if !self.complete.contains_key(&partition) {
            let series = self.job.root.partition(partition).series().await?;
            let from = newest(&series).and_then(Series::from);
            self.complete.extend(from.map(|from| (partition, from)));
        }
        Ok(self.complete.get(&partition).copied())
    }

    /// Records the error of a partition's task. Fails if restarting the task cannot help.
    async fn reap(
        &self,
        partition: Partition,
        task: JoinHandle<anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        if let Err(error) = task.await.unwrap_or_else(|panic| Err(panic.into())) {
            // A rewind that nobody has declared leaves the cluster's identity unchanged.
            if error.chain().any(|cause| cause.to_string() == OTHER_CLUSTER) {
                return Err(error);
            }
            self.job.monitor.record_error(&error.context(format!("slots {partition}")));
        }
        Ok(())
    }

    /// Reports the lag of the slowest partition.
    fn report_lag(&self) {
        let monitors: Vec<_> = self.running.values().map(|(job, _)| &job.monitor).collect();
        record_partitions(&self.job.monitor, &monitors);
    }
}

/// Holds each batch of the group until the files contain it, or its shard has been reassigned.
/// It keeps reading meanwhile, because one request per batch could be slower than the stream.
struct Acknowledger {
    covered: watch::Receiver<Coverage>,
    /// When the connection delivered its first batch. Earlier assignments may lack its shards.
    connected: Option<Instant>,
    /// A task for each batch, which owns its guard.
    held: JoinSet<()>,
    stop: CancellationToken,
}

impl Handler for Acknowledger {
    type Error = anyhow::Error;

    async fn handle(&mut self, batch: Batch) -> anyhow::Result<()> {
        let connected = *self.connected.get_or_insert_with(Instant::now);
        let token = decode_token(batch.token()).context("the resume token is invalid")?;
        while self.held.try_join_next().is_some() {}
        if self.held.len() >= HELD_MAX {
            self.held.join_next().await;
        }
        let guard = batch.hold();
        let mut coverage = self.covered.clone();
        let stop = self.stop.clone();
        self.held.spawn(async move {
            let mut is_own = true;
            let covered = coverage.wait_for(|Coverage { as_of, shards }| {
                is_own = token.shards.keys().all(|shard| shards.contains_key(shard));
                let mut positions = token.shards.iter();
                *as_of >= connected
                    && (!is_own || positions.all(|(id, at)| shards[id].covers(*id, at.seq())))
            });
            let is_running = stop.run_until_cancelled(covered).await.is_some_and(|at| at.is_ok());
            // Otherwise the guard is dropped, which ends the connection without acknowledging.
            if is_running && is_own {
                guard.release();
            }
        });
        Ok(())
    }

    async fn positions(&mut self) -> anyhow::Result<Vec<Token>> {
        self.connected = None;
        self.held.shutdown().await;
        Ok(Vec::new())
    }

    async fn finish(&mut self) -> anyhow::Result<()> {
        while self.held.join_next().await.is_some() {}
        Ok(())
    }
}
