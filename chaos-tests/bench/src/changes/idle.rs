//! Measures the cost of idle change stream consumers.

use std::time::Duration;

use anyhow::Context;
use platbook_client::Client;
use platbook_client::changes::{Event, Start};
use serde_json::json;
use tokio::task::JoinSet;

use super::{Bench, Figures, figures, mib};
use crate::usage::Usage;

/// Upper limit on the settling time, which otherwise equals the measurement time.
const SETTLE_MAX: Duration = Duration::from_secs(10);

/// Measures the servers' resource usage with `count` idle consumers. The baseline is sampled both
/// before and after, because the effect is smaller than an idle machine's drift over a minute.
pub(super) async fn measure(
    bench: &Bench,
    count: usize,
    lasts: Duration,
) -> anyhow::Result<Figures> {
    let alone = use_for(bench, lasts).await?;
    let mut followers = JoinSet::new();
    for _ in 0..count {
        let client = Client::new(format!("http://{}", bench.router()))?;
        followers.spawn(async move {
            let mut changes = client.changes().from(Start::Now).follow()?;
            while !matches!(changes.try_next().await?, Some(Event::Resolved { .. })) {}
            Ok::<_, anyhow::Error>(changes)
        });
    }
    let mut open = Vec::new();
    while let Some(ended) = followers.join_next().await {
        open.push(ended?.context("opening a change stream")?);
    }
    let mut reading = JoinSet::new();
    for mut changes in open {
        // Read until dropped. A failed consumer would understate CPU usage, so it fails the run.
        reading.spawn(async move {
            loop {
                if changes.try_next().await?.is_none() {
                    return Ok::<_, anyhow::Error>(());
                }
            }
        });
    }
    let followed = use_for(bench, lasts).await?;
    anyhow::ensure!(
        reading.len() == count && reading.try_join_next().is_none(),
        "an idle consumer disconnected"
    );
    reading.shutdown().await;
    let after = use_for(bench, lasts).await?;
    let per_cent = |used: &Used| used.cpu.as_secs_f64() * 100.0 / lasts.as_secs_f64();
    let without = f64::midpoint(per_cent(&alone), per_cent(&after));
    Ok(figures(json!({
        "idle_followers": count,
        "idle_cpu_percent_without": without,
        "idle_cpu_percent": per_cent(&followed) - without,
        "idle_mib_without": mib(alone.resident_bytes),
        "idle_mib": mib(followed.resident_bytes) - mib(alone.resident_bytes),
    })))
}

struct Used {
    cpu: Duration,
    resident_bytes: u64,
}

async fn use_for(bench: &Bench, lasts: Duration) -> anyhow::Result<Used> {
    tokio::time::sleep(lasts.min(SETTLE_MAX)).await;
    let servers = bench.store.servers(&bench.dir);
    let before: Usage = servers.usage()?;
    tokio::time::sleep(lasts).await;
    let after = servers.usage()?;
    Ok(Used { cpu: after.cpu - before.cpu, resident_bytes: after.resident_bytes })
}
