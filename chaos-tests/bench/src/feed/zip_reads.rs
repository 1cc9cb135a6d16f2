//! Measures reads of the large ZIPs.

use std::time::{Duration, Instant};

use anyhow::ensure;
use platbook_chaos_tests::http;
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::quantiles::quantile;
use platbook_protocol::records;

use super::Figures;
use super::workload::{LARGE_ZIPS, large_zip};
use crate::reads::HttpReader;
use crate::store::Store;
use crate::usage;

const GZIP: (&str, &str) = ("accept-encoding", "gzip");

/// Reads a ZIP. Each `variant` has the same result but its own cache entries. Returns `false` if
/// the router does not support the format.
async fn read(
    store: &Store,
    zip: usize,
    variant: usize,
    header: (&str, &str),
) -> anyhow::Result<bool> {
    let path = format!("/v1/zips/{zip}/listings?min_price={variant}");
    let response = http::get(&store.router_address, &path, &[header]).await?;
    ensure!([200, 406].contains(&response.status), "{path}: {}", response.text());
    Ok(response.status == 200)
}

/// Reads the large ZIPs in turn with gzip until `until`, and returns the reads per second.
pub(super) async fn rate(store: &Store, until: Instant) -> anyhow::Result<f64> {
    let (began, mut reads) = (Instant::now(), 0);
    while Instant::now() < until {
        read(store, large_zip(reads % LARGE_ZIPS), 0, GZIP).await?;
        reads += 1;
    }
    Ok(reads as f64 / began.elapsed().as_secs_f64())
}

/// Returns the median latency in milliseconds of uncached, uncompressed reads during `time`. The
/// reader pauses between them, so that each one meets a feed at full speed.
pub(super) async fn latency_ms(store: &Store, time: Duration) -> anyhow::Result<f64> {
    let reader = HttpReader::new(&store.router_address, 1);
    let (began, mut latencies) = (Instant::now(), Vec::new());
    loop {
        tokio::time::sleep((time / 10).min(Duration::from_secs(1))).await;
        if !latencies.is_empty() && began.elapsed() >= time {
            latencies.sort_unstable();
            return Ok(quantile(&latencies, 50).as_secs_f64() * 1e3);
        }
        let zip = large_zip(latencies.len() % LARGE_ZIPS).to_string();
        let asked = Instant::now();
        reader.zip(0, &zip, &format!("?max_price={}", now_ms())).await?;
        latencies.push(asked.elapsed());
    }
}

/// Measures the router's CPU time per row in each format, on an otherwise idle cluster.
pub(super) async fn costs(
    store: &Store,
    rows: usize,
    reads: usize,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    let (zip, router) = (large_zip(0), store.cluster.router.pid());
    for (name, header, is_uncached) in [
        ("zip_json_router_cpu_us_per_row", ("accept", "application/json"), true),
        ("zip_frames_router_cpu_us_per_row", ("accept", records::MEDIA_TYPE), true),
        ("zip_gzip_router_cpu_us_per_row", GZIP, true),
        ("zip_gzip_after_write_router_cpu_us_per_row", GZIP, false),
    ] {
        if !read(store, zip, 0, header).await? {
            continue;
        }
        let before = usage::of(router)?.cpu;
        for round in 1..=reads {
            if !is_uncached {
                let id = format!("ACT{:09}", round * 7_919 % rows);
                let listing =
                    format!(r#"{{"ListingKey":"{id}","PostalCode":"{zip}","ListPrice":{round}}}"#);
                store.client().put(id, listing).await?;
            }
            read(store, zip, if is_uncached { round } else { 0 }, header).await?;
        }
        let cpu = usage::of(router)?.cpu - before;
        figures.push((name.to_string(), cpu.as_secs_f64() * 1e6 / (reads * rows) as f64));
    }
    Ok(())
}
