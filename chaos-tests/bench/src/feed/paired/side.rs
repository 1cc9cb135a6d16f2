//! The processes of one build in one round.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use platbook_chaos_tests::{Process, Program, Scrape, wait};
use platbook_client::group::GroupOptions;
use platbook_program::scratch::Scratch;

use super::counters::{Cpu, compaction_us, process_us};
use super::report::Sample;
use crate::feed::meter::Meter;
use crate::feed::queue::{Phase, Queue};
use crate::feed::start_ingester;
use crate::feed::workload::Workload;
use crate::store::Store;

const WAIT_MAX: Duration = Duration::from_secs(60);
/// Compaction has ended once its threads use less than this much CPU time in one interval.
const QUIET_CPU_US: f64 = 1_000.0;
const QUIET_INTERVAL: Duration = Duration::from_millis(500);
const COMPACTED_WITHIN: Duration = Duration::from_secs(1_800);

/// Sums over the shards of a store, and its ingester's failures.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) entries: u64,
    pub(super) terms: u64,
    pub(super) failed_calls: u64,
}

/// A store and its clients, all of one build. Dropping it kills them.
pub(super) struct Side {
    name: &'static str,
    consumers: Vec<Process>,
    ingester: Option<Process>,
    pub(super) store: Store,
    pub(super) queue: Queue,
    pub(super) samples: Vec<Sample>,
    /// Declared last, so that it is removed after the processes have exited.
    dir: Scratch,
}

impl Side {
    pub(super) async fn start(
        name: &'static str,
        mut store: Store,
        workload: Workload,
        dir: Scratch,
    ) -> anyhow::Result<Side> {
        // A test cluster comes with a queue and an ingester, but an idle store has no clients.
        store.cluster.ingest.kill()?;
        store.cluster.feed.kill()?;
        let queue = Queue::start(workload).await?;
        let side = Side {
            name,
            consumers: Vec::new(),
            ingester: None,
            store,
            queue,
            samples: Vec::new(),
            dir,
        };
        side.progress().await?;
        Ok(side)
    }

    pub(super) fn start_ingester(&mut self) -> anyhow::Result<()> {
        let listen = &self.store.cluster.ingest_address;
        self.ingester = Some(start_ingester(&self.store, &self.queue, self.dir.path(), listen)?);
        Ok(())
    }

    /// Starts groups of one member each. The members are processes of the build under test, because
    /// its client library decides how often they acknowledge.
    pub(super) async fn start_groups(&mut self, count: usize) -> anyhow::Result<()> {
        let router = format!("http://{}", self.store.router_address);
        for number in 1..=count {
            let name = format!("group-{number}");
            self.store.client().group(&name).ensure_exists(&GroupOptions::new().from_now()).await?;
            let args = ["group", "follow", &name, "--router", &router, "-o", "table"];
            self.consumers.push(Process::start(Program {
                binary: self.store.cluster.router.binary().to_owned(),
                args: args.map(Into::into).to_vec(),
                env: Vec::new(),
                logs: self.dir.path().join("logs"),
                name,
            })?);
        }
        for consumer in &self.consumers {
            let group = self.store.client().group(consumer.name());
            let what = format!("{} of the {} has a member", consumer.name(), self.name);
            wait::until(&what, WAIT_MAX, async || {
                let status = group.status().await?.context("the group does not exist")?;
                ensure!(!status.summary.members.is_empty(), "it has none");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until every group has printed `changes`. Asking the store would add to its CPU time.
    pub(super) async fn delivered(&self, changes: u64) -> anyhow::Result<()> {
        for consumer in &self.consumers {
            let what = format!("{} of the {} has {changes} changes", consumer.name(), self.name);
            wait::until(&what, WAIT_MAX, async || {
                let printed = std::fs::read_to_string(consumer.log())?;
                // A change may be delivered twice.
                let rows: HashSet<_> =
                    printed.lines().filter(|row| row.contains(" upsert ")).collect();
                ensure!(rows.len() as u64 >= changes, "it has {}", rows.len());
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Runs a phase while the tables are kept out of the page cache.
    pub(super) async fn consume(&self, phase: Phase) -> anyhow::Result<()> {
        self.meter().rate(phase).await.with_context(|| format!("feeding the {}", self.name))?;
        Ok(())
    }

    /// Waits for flushes and compactions. The nodes' whole CPU time would not show their end,
    /// because builds differ in what they use when idle.
    pub(super) async fn compacted(&self) -> anyhow::Result<()> {
        let used_us = || -> anyhow::Result<f64> {
            self.store.cluster.nodes.iter().map(|node| compaction_us(node.pid())).sum()
        };
        let what = format!("the {} has finished compacting", self.name);
        let quiet = wait::until(&what, COMPACTED_WITHIN, async || {
            let before = used_us();
            tokio::time::sleep(QUIET_INTERVAL).await;
            match before.and_then(|before| Ok(used_us()? - before)) {
                Ok(used) if used >= QUIET_CPU_US => Err("it is still busy"),
                quiet_or_failed => Ok(quiet_or_failed.map(drop)),
            }
        });
        self.meter().evicting(async { quiet.await? }).await
    }

    fn meter(&self) -> Meter<'_> {
        let consumer = self.ingester.as_ref().map(Process::pid);
        Meter { queue: &self.queue, servers: self.store.servers(self.dir.path()), consumer }
    }

    /// Returns the CPU times so far. Fails if a process has exited, which would look like a gain.
    pub(super) fn cpu(&mut self) -> anyhow::Result<Cpu> {
        let sum = |processes: &mut [Process], read: fn(u32) -> anyhow::Result<f64>| {
            let times = processes.iter_mut().map(|process| {
                process.check()?;
                read(process.pid())
            });
            times
                .sum::<anyhow::Result<f64>>()
                .with_context(|| format!("measuring the {}", self.name))
        };
        let cluster = &mut self.store.cluster;
        let compaction = sum(&mut cluster.nodes, compaction_us)?;
        Ok(Cpu {
            ingester: sum(self.ingester.as_mut_slice(), process_us)?,
            router: sum(std::slice::from_mut(&mut cluster.router), process_us)?,
            nodes: sum(&mut cluster.nodes, process_us)? - compaction,
            compaction,
            consumers: sum(&mut self.consumers, process_us)?,
        })
    }

    /// Waits until every shard has a leader, and its replicas have applied exactly the changes that
    /// the queue has sent. A build that skips work therefore fails instead of winning.
    pub(super) async fn progress(&self) -> anyhow::Result<Progress> {
        let sent = self.queue.changes();
        let what = format!("the {} is available and has applied {sent} changes", self.name);
        let progress = wait::until(&what, WAIT_MAX, async || {
            let mut progress = Progress::default();
            let mut applied = 0;
            for shard in self.store.client().admin().cluster_status().await?.shards {
                ensure!(shard.leader.is_some(), "shard {} has no leader", shard.id.0);
                let reports = shard.replicas.into_iter().map(|replica| replica.report);
                let reports =
                    reports.collect::<Option<Vec<_>>>().context("a node does not report")?;
                progress.entries += reports.iter().map(|one| one.last_log).max().unwrap_or(0);
                progress.terms += reports.iter().map(|one| one.term).max().unwrap_or(0);
                if shard.slots.is_some() {
                    applied += reports.iter().map(|one| one.seq).min().unwrap_or(0);
                }
            }
            ensure!(applied == sent, "it has applied {applied}");
            if self.ingester.is_some() {
                let metrics = Scrape::of(&self.store.cluster.ingest_address).await?;
                progress.failed_calls = metrics.sum("platbook_ingest_errors_total", "") as u64;
            }
            Ok(progress)
        });
        Ok(progress.await?)
    }
}
