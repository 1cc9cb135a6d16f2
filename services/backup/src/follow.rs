//! `platbook backup --to`: writes a snapshot of all listings, then every change.
//!
//! Each file ends with its resume token, so data and position become durable together. After a
//! crash, the next process continues after the last file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use platbook_client::ClientFlags;
use platbook_protocol::TimeMs;
use platbook_runtime::listen::{ListenDefaults, ProbeArgs};
use platbook_runtime::{ClusterIdentity, Flow, Gap, Monitor, outlast};
use platbook_server::Clock;
use platbook_storage::{Location, is_outage};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::archive::{Archive, Series, latest_hole, newest, shown};
use crate::chain::{Auditor, Chain};
use crate::generation::configuration::{Copier, Plan};
use crate::goal::Until;
use crate::growth::next_base;
use crate::lineage::{identify, own_series};
use crate::partition::Partition;
use crate::writer::{Backup, Job, Writer};
use crate::{expiry, group};

const DAY_SECONDS: u64 = 24 * 60 * 60;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);
const INTERRUPTED: &str = "interrupted before the backup had caught up";

/// The flags of `platbook backup`.
#[derive(Debug, clap::Args)]
pub struct FollowArgs {
    /// Location of the backup: a directory, created if necessary, or a bucket
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", required = true, env = "PLATBOOK_BACKUP")]
    to: Option<Location>,
    /// Exit once the backup contains every change acknowledged before the start
    #[arg(long)]
    until_now: bool,
    /// Seconds between files. Uploads, outages and catching up add to the backup's lag
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_600))]
    every: u64,
    /// Days between full snapshots. One is taken earlier when the changes outnumber the listings
    #[arg(long, value_name = "DAYS", default_value_t = 7)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_650))]
    base_days: u64,
    /// Keep this many days restorable and delete older series; by default nothing is deleted
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u64).range(1..=36_500))]
    keep_days: Option<u64>,
    /// Share the shards with the other processes in this consumer group. Use one group per location
    #[arg(long, value_name = "NAME", conflicts_with = "until_now")]
    group: Option<String>,
    /// Unique name within --group. A process that restarts under the same name resumes its shards
    /// without waiting for its session to expire [default: random]
    #[arg(long, value_name = "NAME", env = "PLATBOOK_BACKUP_MEMBER", value_parser = member_name)]
    member: Option<String>,
    /// File in which `serve` describes the configuration to copy
    #[arg(long, value_name = "FILE", hide = true)]
    configuration_plan: Option<PathBuf>,
    #[command(flatten)]
    probes: ProbeArgs<Defaults>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Accepts only names that need no escaping in a URL.
fn member_name(text: &str) -> Result<String, &'static str> {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if is_plain && text.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        Ok(text.to_string())
    } else {
        Err("expected a letter or digit, followed by letters, digits, '.', '_' or '-'")
    }
}

#[derive(Debug)]
struct Defaults;

impl ListenDefaults for Defaults {
    const ADDRESS: &'static str = "127.0.0.1:8085";
    const LISTEN_ENV: &'static str = "PLATBOOK_BACKUP_LISTEN";
    const INSECURE_ENV: &'static str = "PLATBOOK_BACKUP_INSECURE";
}

/// Runs the backup until `stop`, or with `--until-now` until it has caught up. A continuous backup
/// waits for storage that is unavailable.
pub async fn run(args: FollowArgs, stop: CancellationToken) -> anyhow::Result<()> {
    let every = Duration::from_secs(if args.until_now { 1 } else { args.every });
    let monitor = Monitor::new("backup", Clock::system(), every);
    let auditor = Auditor::new(monitor.clone());
    let plan = args.configuration_plan.as_deref().map(Plan::read).transpose()?;
    let copier = Copier::new(plan, auditor.clone());
    let _probes =
        args.probes.serve_with(&args.client, &monitor, args.until_now, copier.clone()).await?;
    let waits = |error: &anyhow::Error| !args.until_now && is_outage(error.as_ref());
    let attempt = || async {
        while back_up(&args, every, &monitor, &auditor, &stop).await? == Flow::Continue {}
        Ok(())
    };
    tokio::select! {
        ended = outlast(&monitor, &stop, waits, attempt) => ended,
        never = copier.run() => match never {},
        never = auditor.run(every) => match never {},
    }
}

/// Backs up one incarnation of the cluster. Returns [`Flow::Continue`] if another has begun.
async fn back_up(
    args: &FollowArgs,
    every: Duration,
    monitor: &Monitor,
    auditor: &Arc<Auditor>,
    stop: &CancellationToken,
) -> anyhow::Result<Flow> {
    let location = args.to.as_ref().context("--to is missing")?;
    let Some(storage) = stop.run_until_cancelled(location.open_or_create()).await else {
        ensure!(!args.until_now, INTERRUPTED);
        return Ok(Flow::Done);
    };
    let root = Archive::new(storage?);
    let job = Job {
        chain: Chain::new(root.clone(), auditor),
        root,
        partition: Partition::ALL,
        client: args.client.connect()?,
        every,
        base: Duration::from_secs(args.base_days * DAY_SECONDS),
        keep: args.keep_days.map(|days| Duration::from_secs(days * DAY_SECONDS)),
        monitor: monitor.clone(),
        stop: stop.clone(),
        durable: watch::Sender::default(),
        clock: Clock::system(),
    };
    let cluster = stop.run_until_cancelled(identify(&job)).await;
    let Some(cluster) = cluster.filter(|_| !stop.is_cancelled()).transpose()? else {
        ensure!(!args.until_now, INTERRUPTED);
        return Ok(Flow::Done);
    };
    tracing::info!(backup = %location, "backing up");
    if args.group.is_none() {
        job.chain.watch();
    }
    let client = job.client.clone();
    let ended = match &args.group {
        Some(name) => group::run(job, name, args.member.clone(), cluster).await,
        None if args.until_now => until_now(job, cluster).await,
        None => continuously(job, cluster).await,
    };
    let Err(error) = ended else { return Ok(Flow::Done) };
    match stop.run_until_cancelled(ClusterIdentity::fetch(&client)).await {
        Some(Ok(current)) if current != cluster => Ok(Flow::Continue),
        _ => Err(error),
    }
}

/// Registers the partition's writer, and returns the series that it may continue.
async fn claim(
    job: &Job,
    cluster: ClusterIdentity,
) -> anyhow::Result<(Backup, BTreeMap<u32, Series>)> {
    let (backup, found) = Backup::open(job.clone(), cluster).await?;
    Ok((backup, own_series(&job.root.partition(job.partition), found, cluster).await?))
}

/// Returns the snapshot that an earlier process did not finish.
fn partial(found: &BTreeMap<u32, Series>) -> Option<&Series> {
    found.values().next_back().filter(|series| series.missing.is_none() && series.from().is_none())
}

/// Returns the series to continue, unless a missing file calls for a new snapshot. Filling the hole
/// would supersede the later files, which are useful again if the missing one is put back.
fn intact<'a>(job: &Job, found: &'a BTreeMap<u32, Series>) -> Option<&'a Series> {
    let Some(hole) = latest_hole(found) else { return newest(found) };
    job.chain.record_hole(hole);
    job.monitor.record_gap(Gap::RolledBack);
    None
}

fn time_to_next_base(job: &Job, series: &Series) -> Duration {
    let age_ms = job.now().0.saturating_sub(series.from().unwrap_or_default().0);
    job.base.saturating_sub(Duration::from_millis(age_ms))
}

async fn until_now(job: Job, cluster: ClusterIdentity) -> anyhow::Result<()> {
    let (backup, found) = claim(&job, cluster).await?;
    let recent = intact(&job, &found).filter(|series| !time_to_next_base(&job, series).is_zero());
    let mut writer = open(&backup, partial(&found).or(recent)).await?;
    writer.follow(Until::now()).await?;
    if writer.growth.borrow().is_outgrown() && !job.stop.is_cancelled() {
        writer = Writer::begin(&backup)?;
        writer.follow(Until::now()).await?;
    }
    ensure!(!job.stop.is_cancelled(), INTERRUPTED);
    tracing::info!(until = %shown(writer.written()), "the backup has caught up");
    job.stop.run_until_cancelled(expire(&job)).await.unwrap_or(Ok(()))
}

/// Applies `--keep-days` to the whole location. In a group, the owner of slot 0 does this.
async fn expire(job: &Job) -> anyhow::Result<()> {
    let Some(keep) = job.keep.filter(|_| job.partition.first == 0) else { return Ok(()) };
    let cutoff = TimeMs(job.now().0.saturating_sub(keep.as_millis() as u64));
    expiry::expire(&job.root, cutoff).await.context("cannot delete expired series")
}

/// Backs up a partition until the job is stopped.
pub(crate) async fn continuously(job: Job, cluster: ClusterIdentity) -> anyhow::Result<()> {
    let expiring = async {
        loop {
            if let Err(error) = expire(&job).await {
                job.monitor.record_error(&error);
            }
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = Box::pin(write_series(&job, cluster)) => ended,
        never = expiring => never,
    }
}

async fn write_series(job: &Job, cluster: ClusterIdentity) -> anyhow::Result<()> {
    let stop = &job.stop;
    let (backup, found) = claim(job, cluster).await?;
    let complete = intact(job, &found);
    let mut current = open(&backup, complete.or(partial(&found))).await?;
    let mut next = complete.and(partial(&found));
    let mut delay = complete.map_or(job.base, |series| time_to_next_base(job, series));
    if complete.is_none() {
        current.follow(Until::at(TimeMs(0))).await?;
    }
    while !stop.is_cancelled() {
        // The current series continues until its successor has a complete snapshot.
        let until = Until::default();
        let due = next_base(current.growth.subscribe(), delay);
        let successor = async {
            if next.is_none() {
                if stop.run_until_cancelled(due).await.is_none() {
                    return Ok(None);
                }
                tracing::info!("starting a new full snapshot");
            }
            let mut successor = open(&backup, next.take()).await?;
            successor.follow(Until::at(TimeMs(0))).await?;
            until.set(successor.written());
            anyhow::Ok(Some(successor))
        };
        let ((), successor) = tokio::try_join!(current.follow(until.clone()), successor)?;
        let Some(successor) = successor else { break };
        // The current writer may have started anew meanwhile, and a restore prefers that series.
        if successor.series > current.series {
            current = successor;
        }
        delay = job.base;
    }
    Ok(())
}

/// Resumes `series`, or starts a new one.
async fn open(backup: &Backup, series: Option<&Series>) -> anyhow::Result<Writer> {
    match series {
        Some(series) => Writer::resume(backup, series).await,
        None => Writer::begin(backup),
    }
}
