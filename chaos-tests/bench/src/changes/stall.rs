//! Measures the effect of a consumer that stalls during writes and then resumes.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::json;
use tokio::time::MissedTickBehavior;

use super::raw::{Reader, StreamFormat};
use super::{Bench, Figures, LONGEST, figures, mib};
use crate::drive::Sink;
use crate::usage;

/// Number of listings per request.
const BATCH: usize = 100;
/// Number of requests between progress messages.
const LOGGED_EVERY: usize = 1_000;

/// Writes `changes` changes while a consumer is stalled, then checks that it catches up.
pub(super) async fn measure(
    bench: &mut Bench,
    changes: usize,
    lasts: Duration,
) -> anyhow::Result<Figures> {
    let router = bench.router();
    // Start from the beginning so that the backlog fills the buffers immediately.
    let mut reader =
        Reader::open(&router, StreamFormat::Binary, "from=beginning&mode=history").await?;
    while reader.token.is_none() {
        ensure!(reader.read().await?, "the change stream ended unexpectedly");
    }
    let router_pid = bench.store.cluster.router.pid();
    let before = usage::of(router_pid)?.resident_bytes;
    let mut peak = before;
    let batches = changes.div_ceil(BATCH);
    let mut ticks = tokio::time::interval(lasts / batches as u32);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let began = Instant::now();
    for at in 0..batches {
        ticks.tick().await;
        let listings = bench.listings(BATCH);
        let sink = bench.store.sink();
        sink.send(at, sink.request(&listings)).await?;
        peak = peak.max(usage::of(router_pid)?.resident_bytes);
        if (at + 1).is_multiple_of(LOGGED_EVERY) {
            let (passed, router_mib) = ((at + 1) * BATCH, mib(peak));
            tracing::info!(
                passed,
                of = changes,
                router_mib,
                "writing while the consumer is stalled"
            );
        }
    }
    let stalled = began.elapsed();
    let after = usage::of(router_pid)?.resident_bytes;
    let (already, began) = (reader.count.changes, Instant::now());
    let everything = bench.made as u64;
    // Drain the buffered data. The router may have closed the connection in the meantime.
    let is_cut = loop {
        if reader.count.changes >= everything {
            break false;
        }
        let read = tokio::time::timeout(LONGEST, reader.read()).await;
        match read.context("timed out reading changes")? {
            Ok(true) => {}
            Ok(false) | Err(_) => break true,
        }
    };
    let mut received = reader.count.changes;
    if is_cut {
        let token = reader.token.take().context("the stream sent no resume token")?;
        let query = format!("from={token}&mode=history&live=false");
        let mut reader = Reader::open(&router, StreamFormat::Binary, &query).await?;
        while reader.read().await? {}
        // Changes after the last resume token are delivered again.
        received += reader.count.changes;
    }
    let took = began.elapsed();
    ensure!(received >= everything, "only {received} of {everything} changes were received");
    let received = received - already;
    Ok(figures(json!({
        "stall_s": stalled.as_secs_f64(),
        "stall_changes": batches * BATCH,
        "stall_reader_was_cut_off": is_cut,
        "stall_router_mib_before": mib(before),
        "stall_router_mib_peak": mib(peak),
        "stall_router_mib_after": mib(after),
        "stall_caught_up_changes": received,
        "stall_caught_up_per_s": received as f64 / took.as_secs_f64(),
    })))
}
