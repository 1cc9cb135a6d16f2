//! `platbook warehouse`: consumes the change stream into the tables.
//!
//! The sink runtime runs one session per cluster. Each session starts by matching the tables with
//! that cluster and with the offsets of their consumer group.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use platbook_client::ClientFlags;
use platbook_client::group::Group;
use platbook_delta::scope::Scope;
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::backup::RestoreState;
use platbook_runtime::listen::{ListenDefaults, ProbeArgs};
use platbook_runtime::{
    ClusterIdentity, Gap, GroupSink, Monitor, SinkError, Until, consume_group, outlast,
};
use platbook_server::Clock;
use platbook_storage::{Location, is_outage};
use tokio_util::sync::CancellationToken;

use crate::calendar::ZoneArgs;
use crate::changes::{self, columns};
use crate::late::Ledger;
use crate::maintenance::Maintenance;
use crate::member::{Member, Pace};
use crate::metrics::{Metrics, log_warnings};
use crate::position::TablePosition;
use crate::progress::{self, Replacement, cluster_number};
use crate::retention::RetentionArgs;
use crate::source::Source;
use crate::succession::Succession;
use crate::survival::Survival;
use crate::table::Table;
use crate::writer::Writer;
use crate::{cutover, housekeeping, ranges};

/// With `--until-now`, a pause in the stream of this length triggers a commit.
const IDLE: Duration = Duration::from_millis(400);
/// The maximum length of a member name that is derived from the host name.
const NAME_CHARS_MAX: usize = 64;

#[derive(Debug)]
struct Defaults;

impl ListenDefaults for Defaults {
    const ADDRESS: &'static str = "127.0.0.1:8084";
    const LISTEN_ENV: &'static str = "PLATBOOK_WAREHOUSE_LISTEN";
    const INSECURE_ENV: &'static str = "PLATBOOK_WAREHOUSE_INSECURE";
}

/// Arguments of `platbook warehouse`.
#[derive(Debug, clap::Args)]
pub struct FollowArgs {
    /// Location of the tables: a directory, which is created if necessary, or a bucket
    #[arg(long = "warehouse", required = true)]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    to: Option<Location>,
    /// Declare that the directory survives the loss of this host, as a network file system does.
    /// The history then counts as backed up while its files are complete. Implied for a bucket
    #[arg(long)]
    off_host: bool,
    /// Exit once the tables contain every change that was acknowledged before the start
    #[arg(long)]
    until_now: bool,
    /// Commit interval in seconds; the derived tables are updated every 60 intervals, and at least
    /// hourly
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_600))]
    every: u64,
    /// Unique name among the processes that write the same tables; default: the host name
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Continue the tables with the new cluster that has this ID, and record every listing that it
    /// lacks as deleted
    #[arg(long, value_name = "ID")]
    accept_cluster: Option<String>,
    #[command(flatten)]
    zone: ZoneArgs,
    #[command(flatten)]
    retention: RetentionArgs,
    #[command(flatten)]
    probes: ProbeArgs<Defaults>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Writes changes to the tables until `stop`, or with `--until-now` until they have caught up.
///
/// # Errors
///
/// Fails if the tables cannot be opened or the store refuses the consumer. Without `--until-now`,
/// storage that is unavailable is waited for.
pub async fn run(args: FollowArgs, stop: CancellationToken) -> anyhow::Result<()> {
    let monitor = Monitor::new("warehouse", Clock::system(), Duration::from_secs(args.every));
    let survival = Survival::new(args.off_host || matches!(args.to, Some(Location::Bucket { .. })));
    let metrics = Arc::new(Metrics { survival, ..Metrics::default() });
    let _probes =
        args.probes.serve_with(&args.client, &monitor, args.until_now, metrics.clone()).await?;
    let waits = |error: &anyhow::Error| !args.until_now && is_outage(error.as_ref());
    outlast(&monitor, &stop, waits, || follow(&args, &monitor, metrics.clone(), &stop)).await
}

async fn open_changes(location: &Location, args: &FollowArgs) -> anyhow::Result<Table> {
    let storage = location.open_or_create().await?;
    let scope = Scope::header();
    let opening = Table::open_or_create(storage, changes::TABLE, Clock::system(), columns(), scope);
    let mut table = opening.await?;
    args.zone.save(&mut table).await?;
    args.retention.save(&mut table).await?;
    Ok(table)
}

async fn follow(
    args: &FollowArgs,
    monitor: &Monitor,
    metrics: Arc<Metrics>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let location = args.to.as_ref().context("--warehouse is required")?;
    let every = Duration::from_secs(args.every);
    let Some(table) = stop.run_until_cancelled(open_changes(location, args)).await else {
        ensure!(!args.until_now, "interrupted before the tables were opened");
        return Ok(());
    };
    let table = table?;
    tracing::info!(tables = %location, version = table.snapshot().version, "following");
    let client = args.client.connect()?;
    let source = Source {
        client: client.clone(),
        group_name: group_name(&table),
        member: args.member.clone().unwrap_or_else(host_name),
    };
    let is_loading = Arc::new(AtomicBool::new(cutover::complete_since(table.snapshot()).is_none()));
    let idle = if args.until_now { IDLE } else { every };
    let pace = Pace { every, idle, is_loading: is_loading.clone() };
    let opened = CancellationToken::new();
    let changes = table.clone();
    let mut sink = Warehouse {
        table,
        source: source.clone(),
        pace,
        monitor: monitor.clone(),
        followed: None,
        succession: Succession::new(client.clone(), args.accept_cluster.clone(), metrics.clone()),
        opened: opened.clone(),
    };
    if args.until_now {
        let mut started = changes.clock().wall();
        consume_group(&mut sink, &client, Until::CaughtUp, monitor, stop).await?;
        let mut ledger = Ledger::open(&changes).await?;
        if !ledger.inbox(ranges::ALL).is_empty() {
            // A report can be resolved once the changes up to the time of its reading are stored.
            started = changes.clock().wall();
            consume_group(&mut sink, &client, Until::CaughtUp, monitor, stop).await?;
        }
        ledger.set_caught_up(started).await?;
        log_warnings();
        return housekeeping::once(changes, &source).await;
    }
    let housekeeping = async {
        opened.cancelled().await;
        let monitor = monitor.clone();
        Maintenance { changes, source, monitor, metrics, every, is_loading }.run().await
    };
    tokio::select! {
        ended = consume_group(&mut sink, &client, Until::Stopped, monitor, stop) => ended,
        never = housekeeping => match never {},
    }
}

/// Each table has its own group, so a new table starts with a snapshot.
fn group_name(table: &Table) -> String {
    format!("warehouse-{}", table.id())
}

struct Warehouse {
    table: Table,
    source: Source,
    pace: Pace,
    monitor: Monitor,
    /// The cluster of the previous session, and its number in the table.
    followed: Option<(ClusterIdentity, usize)>,
    succession: Succession,
    /// Cancelled once the group's offsets are known to match the table.
    opened: CancellationToken,
}

impl GroupSink for Warehouse {
    type Handler = Member;

    async fn open(
        &mut self,
        cluster: ClusterIdentity,
        restart: CancellationToken,
    ) -> Result<(Group, Member), SinkError> {
        // Members commit before they acknowledge, so the table is read after the offsets.
        let offsets = self.source.offsets().await?;
        self.table.refresh().await.map_err(SinkError::transient)?;
        if group_name(&self.table) != self.source.group_name {
            let error = anyhow!("the tables were replaced by different ones; restart this process");
            return Err(SinkError::Fatal(error));
        }
        self.adopt(cluster).await?;
        self.succession.release();
        let position = TablePosition::of(self.table.snapshot()).map_err(SinkError::Fatal)?;
        if self.source.is_ahead(&offsets, &position).await? {
            self.monitor.record_gap(Gap::RolledBack);
            self.source.rewind(&position).await?;
        }
        self.opened.cancel();
        let writer =
            Writer::new(self.table.clone(), self.source.clone(), self.monitor.clone(), restart);
        Ok((self.source.group(), Member::start(writer, self.pace.clone())))
    }
}

impl Warehouse {
    /// Switches the table to `cluster` if it has followed a different one so far.
    async fn adopt(&mut self, cluster: ClusterIdentity) -> Result<(), SinkError> {
        loop {
            let table = self.table.snapshot();
            let number = cluster_number(table);
            let Some(other) = cluster_of(table).filter(|other| *other != cluster.to_string())
            else {
                // The gap also makes the runtime wait for a restore, so a process that starts
                // before the new cluster's first commit must report it again.
                let is_switching = number > 1 && progress::tokens(table).is_empty();
                if is_switching && self.followed != Some((cluster, number)) {
                    // An earlier release switched without asking. Once an empty cluster is
                    // admitted, nothing may wait for its listings: the feed waits for this process.
                    let own = cluster.to_string();
                    let (state, _) = self.succession.admit(&self.table, &own, cluster).await?;
                    if state != RestoreState::Empty {
                        self.monitor.record_gap(Gap::ClusterReplaced);
                    }
                }
                self.followed = Some((cluster, number));
                return Ok(());
            };
            // Members of two clusters must not take turns at overwriting each other's listings.
            if self.followed.is_some_and(|(own, own_number)| own == cluster && own_number < number)
            {
                return Err(SinkError::Fatal(anyhow!(
                    "another member has switched the tables from cluster {cluster} to {other}; \
                     give all members the same --router"
                )));
            }
            let (_, is_restored) = self.succession.admit(&self.table, &other, cluster).await?;
            let at = self.table.clock().wall().0;
            let replacement = Replacement { cluster: cluster.to_string(), at, is_restored };
            let actions = [progress::replace_cluster(table, &replacement)];
            let is_unchanged = |table: &Snapshot| cluster_number(table) == number;
            let committed = self.table.commit("SET CLUSTER", &actions, is_unchanged).await;
            committed.map_err(SinkError::transient)?;
        }
    }
}

/// Returns the identity of the cluster that the table follows, if it has followed any.
fn cluster_of(table: &Snapshot) -> Option<String> {
    match progress::replacements(table).pop() {
        Some(replacement) => Some(replacement.cluster),
        None => Some(ClusterIdentity::of_token(progress::tokens(table).first()?)?.to_string()),
    }
}

fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let is_allowed = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let name: String = name.trim().chars().filter(is_allowed).take(NAME_CHARS_MAX).collect();
    if name.is_empty() { "warehouse".to_string() } else { name }
}
