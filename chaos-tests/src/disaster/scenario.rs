//! The steps of the rehearsal.

use std::time::{Duration, Instant};

use super::provider::{self, Loss, Provider, QUIET_ZIP};
use super::shell::{Shell, expect_exit, file_error};
use super::sinks::{Sinks, put};
use crate::cluster::{free_addresses, ready};
use crate::{Cluster, Error, Layout, Process, wait};

/// Timeout for the recovered cluster to react.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const VERIFY: &str = "platbook cluster verify --deadline-ms 60000";
const INITIAL_ZIPS: u64 = 50;
/// The ZIP of the listings that are written after the disaster.
const LATER_ZIP: u64 = 60_601;

/// The parameters of a rehearsal.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Whether one node survives. Otherwise the backup is restored.
    pub has_survivor: bool,
    /// Whether search, alerts and the warehouse run.
    pub has_sinks: bool,
    /// Number of listings before the load starts.
    pub listings: u64,
    /// Duration of the load.
    pub after: Duration,
    /// Interval between a client's writes.
    pub pause: Duration,
    /// Selects the writes and the survivor.
    pub seed: u64,
}

/// The result of a successful rehearsal.
#[derive(Debug)]
pub struct Report {
    /// The time from the start of the recovery to the first acknowledged write.
    pub recovery: Duration,
    /// The loss before reconciling.
    pub loss: Loss,
    /// The services that were verified.
    pub verified: Vec<&'static str>,
}

struct Rehearsal {
    cluster: Cluster,
    shell: Shell,
    provider: Provider,
}

/// Runs the rehearsal on a new cluster of three nodes, and reports each command to `progress`.
/// With `brokers`, the sinks include the Kafka bridge.
pub async fn run(
    layout: &Layout,
    plan: Plan,
    brokers: Option<&str>,
    progress: fn(&str),
) -> Result<Report, Error> {
    let mut run = Rehearsal::start(layout, plan, progress).await?;
    run.shell.set("LISTEN", &free_addresses(1)?[0]);
    let backup =
        run.shell.start("backup", "platbook backup --to $BACKUP --listen $LISTEN --every 1")?;
    let sinks =
        if plan.has_sinks { Some(Sinks::start(&mut run.shell, brokers).await?) } else { None };
    let survivor = plan.has_survivor.then_some(plan.seed as usize % layout.nodes);
    let destroyed_at = run.destroy(plan, survivor).await?;
    drop(backup);
    if let Some(at) = survivor {
        run.inspect(at, destroyed_at).await?;
    }

    let started_at = Instant::now();
    match survivor {
        Some(at) => run.recover(at).await?,
        None => run.restore().await?,
    }
    let router = run.cluster.router_address.clone();
    let first = run.provider.add("FIRST", LATER_ZIP);
    let write = async || put(&router, "/v1/listings/FIRST", first.clone()).await;
    wait::until("a write is acknowledged", STEP_TIMEOUT, write).await?;
    let recovery = started_at.elapsed();

    let loss = run.compare(destroyed_at).await?;
    if let Some(at) = survivor {
        run.regrow(at).await?;
    }
    run.reconcile(destroyed_at).await?;
    let mut verified = vec!["ingest", "backup"];
    if let Some(sinks) = sinks {
        verified.extend(sinks.verify(&run.shell, &router).await?);
    }
    run.cluster.check()?;
    Ok(Report { recovery, loss, verified })
}

impl Rehearsal {
    /// Starts a cluster whose initial listings are on every replica and in the backup.
    async fn start(layout: &Layout, plan: Plan, progress: fn(&str)) -> Result<Rehearsal, Error> {
        let cluster = Cluster::start(layout).await?;
        let mut shell = Shell::new(layout, progress);
        shell.set("PLATBOOK_ROUTER", format!("http://{}", cluster.router_address));
        shell.set("BACKUP", "backup");
        shell.set("NEW_BACKUP", "new-backup");
        let mut provider = Provider::default();
        for number in 0..plan.listings {
            provider.add(&format!("L{number}"), QUIET_ZIP + number % INITIAL_ZIPS);
        }
        provider.save(&shell.path("initial.ndjson"))?;
        shell.run("platbook load initial.ndjson").await?;
        shell.run(VERIFY).await?;
        shell.run("platbook backup --to $BACKUP --until-now").await?;
        Ok(Rehearsal { cluster, shell, provider })
    }

    /// Kills the nodes under load, then stops the survivor and the ingester as the runbook says.
    async fn destroy(&mut self, plan: Plan, survivor: Option<usize>) -> Result<Instant, Error> {
        let Cluster { nodes, router_address, .. } = &mut self.cluster;
        let mut lost = nodes.iter_mut().enumerate().filter(|(at, _)| Some(*at) != survivor);
        let kill = || lost.try_for_each(|(_, node)| node.start_killing());
        let destroyed_at = self.provider.write_until(router_address, plan, kill).await?;
        self.shell.say(&match survivor {
            Some(at) => format!("DISASTER: only node {} survives", at + 1),
            None => "DISASTER: all nodes are lost".to_string(),
        });
        expect_exit(&mut self.shell.start("command", "platbook cluster status --check")?, 1)
            .await?;
        self.cluster.ingest.kill()?;
        self.cluster.nodes.iter_mut().try_for_each(Process::kill)?;
        Ok(destroyed_at)
    }

    /// Sets the variables that describe one node.
    fn select(&mut self, at: usize) {
        self.shell.set("ID", at + 1);
        self.shell.set("ADDRESS", &self.cluster.node_addresses[at]);
        self.shell.set("OLD_DATA", format!("node-{}", at + 1));
        self.shell.set("NEW_DATA", format!("new-node-{}", at + 1));
        self.shell.set("EMPTY_DIR", format!("new-node-{}", at + 1));
    }

    /// Runs the optional steps, which change nothing.
    async fn inspect(&mut self, survivor: usize, destroyed_at: Instant) -> Result<(), Error> {
        self.select(survivor);
        self.shell.run("platbook debug export --data $OLD_DATA --to salvaged.ndjson").await?;
        self.provider.compare(&self.shell.path("salvaged.ndjson"), destroyed_at)?;
        self.shell.run("platbook cluster recover --data $OLD_DATA --to $NEW_DATA --dry-run").await
    }

    async fn recover(&mut self, survivor: usize) -> Result<(), Error> {
        self.select(survivor);
        self.shell.run("platbook cluster recover --data $OLD_DATA --to $NEW_DATA --yes").await?;
        self.start_node(survivor, "platbook node --id $ID --listen $ADDRESS --data $NEW_DATA")?;
        ready(&mut self.cluster.nodes[survivor], &self.cluster.node_addresses[survivor]).await?;
        self.cluster.kill_router().await
    }

    fn start_node(&mut self, at: usize, command: &str) -> Result<(), Error> {
        self.select(at);
        self.cluster.nodes[at] = self.shell.start(&format!("new-node-{}", at + 1), command)?;
        Ok(())
    }

    async fn restore(&mut self) -> Result<(), Error> {
        for node in &mut self.cluster.nodes {
            let data = self.shell.path(node.name());
            std::fs::remove_dir_all(&data).map_err(file_error(&data))?;
            node.start_again()?;
        }
        self.cluster.kill_router().await?;
        self.shell.run("platbook restore --from $BACKUP").await
    }

    /// Lets the old majority return, which must refuse to run, and replaces it with empty nodes.
    async fn regrow(&mut self, survivor: usize) -> Result<(), Error> {
        let lost: Vec<usize> = (0..self.cluster.nodes.len()).filter(|at| *at != survivor).collect();
        lost.iter().try_for_each(|at| self.cluster.start_node(*at))?;
        for at in &lost {
            self.cluster.nodes[*at].ended_within(STEP_TIMEOUT).await?;
            expect_exit(&mut self.cluster.nodes[*at], 2).await?;
        }
        self.shell.say("the old majority returned and was fenced");
        let address = &self.cluster.node_addresses[survivor];
        self.shell.set("RECOVERED", format!("{}={address}", survivor + 1));
        let join =
            "platbook node --id $ID --listen $ADDRESS --data $EMPTY_DIR --join --peers $RECOVERED";
        lost.into_iter().try_for_each(|at| self.start_node(at, join))
    }

    /// Resumes ingestion, repairs the loss, and verifies the replicas and a new backup.
    async fn reconcile(&mut self, destroyed_at: Instant) -> Result<(), Error> {
        let queue = self.cluster.queue();
        queue.send(&[self.provider.add("QUEUED", LATER_ZIP)]).await?;
        self.cluster.ingest.start_again()?;
        wait::until("the queue is empty", STEP_TIMEOUT, async || match queue.left().await {
            Ok(0) => Ok(()),
            left => Err(format!("{left:?}")),
        })
        .await?;
        self.compare(destroyed_at).await?;
        self.shell.set("COPIED_AT", provider::now());
        self.provider.save(&self.shell.path("provider.ndjson"))?;
        for command in [
            "platbook reconcile provider.ndjson --apply --as-of $COPIED_AT",
            "platbook backup --to $NEW_BACKUP --until-now",
            "platbook backup verify --from $NEW_BACKUP",
            "platbook cluster status --check --min-replicas 3 --within 600",
            VERIFY,
        ] {
            self.shell.run(command).await?;
        }
        self.provider.require_current();
        self.compare(destroyed_at).await.map(drop)
    }

    async fn compare(&self, destroyed_at: Instant) -> Result<Loss, Error> {
        self.shell.run("platbook export --to store.ndjson").await?;
        self.provider.compare(&self.shell.path("store.ndjson"), destroyed_at)
    }
}
