//! Gathers the evidence in three rounds: the named processes, the store's statuses, and the nodes.
//!
//! The requests of a round run concurrently and have a deadline, so a survey ends within 20 seconds
//! however many processes hang.

use std::time::Duration;

use anyhow::Context;
use futures_util::future::join_all;
use platbook_client::admin::{Admin, Page};
use platbook_client::status::{ClusterStatus, GroupSummary};
use platbook_client::{ClientFlags, Error, TimeMs};
use platbook_health::{Backups, Process};
use platbook_launch::probe::{Probed, Prober, Target};
use platbook_server::Clock;

use super::InstallationArgs;

/// Leaves the router time to give up on a node, and to report the others.
const STORE_DEADLINE: Duration = Duration::from_secs(6);

/// Everything that was observed of an installation.
pub(super) struct Survey {
    /// The cluster's time if it is known, and otherwise this host's.
    pub(super) at: TimeMs,
    pub(super) cluster: Result<ClusterStatus, String>,
    pub(super) groups: Result<Vec<GroupSummary>, String>,
    pub(super) has_quarantined: Result<bool, String>,
    pub(super) has_suspects: Result<bool, String>,
    pub(super) probed: Vec<Probed>,
    pub(super) backups: Backups,
    /// Whether the services are stopped on purpose.
    pub(super) is_held_back: bool,
}

impl Survey {
    /// Fails only on invalid arguments. A failed request is part of the result.
    pub(super) async fn take(args: &InstallationArgs) -> anyhow::Result<Survey> {
        let named = named_targets(args)?;
        let prober = Prober::new(&args.client)?;
        let mut probed = join_all(named.iter().map(|target| prober.probe(target))).await;
        let admin = connect(&args.client, &probed)?;
        let (cluster, groups, quarantined, suspects) = tokio::join!(
            admin.cluster_status(),
            admin.group_summaries(),
            admin.quarantine_list(1, None),
            admin.suspects(1, None),
        );
        if let Ok(cluster) = &cluster {
            let mut nodes = node_targets(cluster, &args.client);
            nodes.retain(|node| named.iter().all(|target| target.name != node.name));
            for mut node in join_all(nodes.iter().map(|target| prober.probe(target))).await {
                node.process.is_known_to_run = true;
                probed.push(node);
            }
        }
        let ahead_ms = compare_clocks(&mut probed).unwrap_or(0).saturating_mul(1_000);
        let has_items = |page: Page| !page.items.is_empty();
        let text = |error: Error| platbook_client::error::chain(&error);
        Ok(Survey {
            at: TimeMs(Clock::system().wall().0.saturating_add_signed(ahead_ms)),
            cluster: cluster.map_err(text),
            groups: groups.map_err(text),
            has_quarantined: quarantined.map(has_items).map_err(text),
            has_suspects: suspects.map(has_items).map_err(text),
            backups: Backups::of(&Vec::from_iter(probed.iter().map(|one| &one.process))),
            is_held_back: args.restoring,
            probed,
        })
    }

    pub(super) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.probed.iter().map(|probed| &probed.process)
    }
}

/// Returns the processes of `--monitor`, and those of `--router` unless it names routers itself.
fn named_targets(args: &InstallationArgs) -> anyhow::Result<Vec<Target>> {
    let targets = args.monitor.iter().map(|pair| Target::parse(pair.expose()));
    let mut targets = targets.collect::<anyhow::Result<Vec<_>>>().context("invalid --monitor")?;
    if !targets.iter().any(|target| target.runs("router")) {
        for url in args.client.config.router.split(',').map(str::trim) {
            let scheme = if url.contains("://") { "" } else { "http://" };
            let router = Target::parse(&format!("router={scheme}{url}"));
            targets.push(router.context("invalid --router")?);
        }
    }
    Ok(targets)
}

/// Uses the routers that are ready, so that a hung one cannot use up the deadline.
fn connect(flags: &ClientFlags, probed: &[Probed]) -> anyhow::Result<Admin> {
    let routers = probed.iter().map(|one| &one.process).filter(|one| one.command() == "router");
    let ready = routers.filter(|router| router.metrics.is_ok() && router.unready.is_none());
    let urls: Vec<&str> = ready.map(|router| router.url.as_str()).collect();
    let mut flags = flags.clone();
    if !urls.is_empty() {
        flags.config.router = urls.join(",");
    }
    let deadline = STORE_DEADLINE.min(Duration::from_millis(flags.config.deadline_ms));
    Ok(flags.connect()?.with_deadline(deadline).admin())
}

fn node_targets(cluster: &ClusterStatus, flags: &ClientFlags) -> Vec<Target> {
    let scheme = if flags.tls.is_some() { "https" } else { "http" };
    let nodes = cluster.nodes.iter().filter(|node| node.reachable);
    let pairs = nodes.map(|node| format!("node-{}={scheme}://{}", node.id, node.address));
    pairs.filter_map(|pair| Target::parse(&pair).ok()).collect()
}

/// Measures the clocks that the cluster does not watch itself. Returns how many seconds the cluster
/// is ahead of this host, whose own clock may be the wrong one.
fn compare_clocks(probed: &mut [Probed]) -> Option<i64> {
    let own_offset_ms = |process: &Process| {
        process.metric("node_clock_offset_ms").or_else(|| process.metric("router_clock_offset_ms"))
    };
    let estimate =
        |one: &Probed| one.ahead_seconds?.checked_sub((own_offset_ms(&one.process)? / 1e3) as i64);
    let mut estimates: Vec<i64> = probed.iter().filter_map(estimate).collect();
    estimates.sort_unstable();
    let cluster = *estimates.get(estimates.len() / 2)?;
    for one in probed.iter_mut().filter(|one| own_offset_ms(&one.process).is_none()) {
        one.process.clock_offset_seconds = one.ahead_seconds.map(|own| own.saturating_sub(cluster));
    }
    Some(cluster)
}
