//! Upgrades a cluster under load, rolls it back, upgrades it again and finalises the upgrade.
//!
//! Clients use one router from each release throughout, and no request may fail. Once the upgrade
//! is finalised, the old release must refuse to open the data, unless it has the same format level.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::load::shard_keys::shard_keys;
use crate::load::{Load, Tally};
use crate::status::Status;
use crate::{Cluster, Error, Layout, http};

/// Timeout for the old release to exit when started on upgraded data.
const REFUSED_WITHIN: Duration = Duration::from_secs(20);

/// The scenario's parameters.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The new release's binary. The layout specifies the old one.
    pub new: PathBuf,
    /// Number of clients per shard and router.
    pub clients: usize,
    /// Minimum interval between a client's writes.
    pub pause: Duration,
}

/// The results of the clients of both routers.
#[derive(Debug)]
pub struct Report {
    /// The results of the old router's clients.
    pub old: Tally,
    /// The results of the new router's clients.
    pub new: Tally,
}

impl Report {
    /// The violations found. Empty if the run passed.
    pub fn violations(&self) -> Vec<String> {
        let of = |router: &'static str, tally: &Tally| {
            tally.failures().into_iter().map(move |what| format!("{router} router: {what}"))
        };
        of("old", &self.old).chain(of("new", &self.new)).collect()
    }
}

/// Starts the old release from `layout` and upgrades it, calling `progress` after each step.
pub async fn run(
    layout: &Layout,
    plan: &Plan,
    progress: &mut dyn FnMut(&str),
) -> Result<Report, Error> {
    let old = layout.binary.clone();
    let mut cluster = Cluster::start(layout).await?;
    let (mut router, address) = cluster.start_router(layout, &plan.new).await?;
    let status = Status::of(&cluster.router_address).await?;
    let through_old = shard_keys(&status, plan.clients, "old")?;
    let through_old = Load::start(&cluster.router_address, through_old, plan.pause).await?;
    let through_new = shard_keys(&status, plan.clients, "new")?;
    let through_new = Load::start(&address, through_new, plan.pause).await?;
    for (to, binary) in [("new", &plan.new), ("old", &old), ("new", &plan.new)] {
        for at in 0..cluster.nodes.len() {
            let drained = cluster.roll_node_to(at, binary).await?;
            let ms = drained.as_millis();
            progress(&format!("node {} drained in {ms} ms, now runs the {to} release", at + 1));
        }
        cluster.verify().await?;
        progress("the replicas of each shard are identical");
    }
    finish(&address).await?;
    progress("the upgrade is finished");
    for at in 0..cluster.nodes.len() {
        cluster.roll_node(at).await?;
    }
    let report = Report { old: through_old.end().await?, new: through_new.end().await? };
    cluster.verify().await?;
    let old_format = format_of(&old).await;
    if old_format.is_some() && old_format == format_of(&plan.new).await {
        cluster.roll_node_to(0, &old).await?;
        cluster.verify().await?;
        progress("the old release has the same format level, and opens the data");
    } else {
        refused(&mut cluster, &old).await?;
        progress("the old release refuses the data");
        cluster.nodes[0].start_as(&plan.new)?;
    }
    cluster.ready().await?;
    router.terminate(REFUSED_WITHIN).await?;
    cluster.stop().await?;
    Ok(report)
}

/// Returns the newest format level of a release, or `None` if it does not report one.
async fn format_of(binary: &Path) -> Option<u64> {
    let output = tokio::process::Command::new(binary).arg("version").output().await.ok()?;
    let version: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
    version.get("format")?.as_u64()
}

async fn finish(router: &str) -> Result<(), Error> {
    let response = http::post(router, "/v1/cluster/finish-upgrade", &[], "").await?;
    match response.status {
        200 => Ok(()),
        status => {
            let what = format!("finish-upgrade returned {status}: {}", response.text());
            Err(Error::Violated { what })
        }
    }
}

/// Checks that the old release exits with an error when started on the first node's data.
async fn refused(cluster: &mut Cluster, old: &Path) -> Result<(), Error> {
    let node = &mut cluster.nodes[0];
    node.terminate(REFUSED_WITHIN).await?;
    node.start_as(old)?;
    let ended = node.ended_within(REFUSED_WITHIN).await?;
    let path = node.log();
    let log = std::fs::read_to_string(&path).map_err(|source| Error::File { path, source })?;
    match ended.code() {
        Some(code) if code != 0 && log.contains(", this program reads 1") => Ok(()),
        Some(_) | None => {
            let what = format!("the old release did not refuse the data of the new one: {ended}");
            Err(Error::Violated { what })
        }
    }
}
