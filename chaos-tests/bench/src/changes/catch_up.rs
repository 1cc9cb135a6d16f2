//! Measures how fast one consumer reads all retained changes.

use std::time::{Duration, Instant};

use anyhow::ensure;
use platbook_client::Client;
use platbook_client::changes::{Event, Start};
use serde_json::json;

use super::raw::{Count, Reader, StreamFormat};
use super::{Bench, Figures, figures, mib};
use crate::usage;

const QUERY: &str = "from=beginning&mode=history&live=false";
/// Number of rounds. The median is reported.
const ROUNDS: usize = 3;

/// Reads all changes in each format, then with the client library, which decompresses every body.
pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Figures> {
    let router = bench.router();
    let servers = bench.store.servers(&bench.dir);
    let before = servers.usage()?.cpu;
    let (binary, received) = median(|| raw(&router, StreamFormat::Binary)).await?;
    ensure!(received.changes >= bench.made as u64, "received only {} changes", received.changes);
    let between = servers.usage()?.cpu;
    let (lines, in_lines) = median(|| raw(&router, StreamFormat::Lines)).await?;
    ensure!(
        in_lines.changes == received.changes,
        "NDJSON change count differs: {}",
        in_lines.changes
    );
    let lines_cpu = (servers.usage()?.cpu - between) / ROUNDS as u32;
    let binary_cpu = (between - before) / ROUNDS as u32;
    let own = usage::of(std::process::id())?.cpu;
    let (library, by_library) = median(|| by_library(&router)).await?;
    let own = (usage::of(std::process::id())?.cpu - own) / ROUNDS as u32;
    ensure!(
        by_library.changes == received.changes,
        "client library change count differs: {}",
        by_library.changes
    );
    let rate = |took: Duration| received.changes as f64 / took.as_secs_f64();
    Ok(figures(json!({
        "catch_up_changes": received.changes,
        "catch_up_binary_mib": mib(received.bytes),
        "catch_up_lines_mib": mib(in_lines.bytes),
        "catch_up_binary_per_s": rate(binary),
        "catch_up_lines_per_s": rate(lines),
        "catch_up_binary_server_cpu_us": binary_cpu.as_secs_f64() * 1e6 / received.changes as f64,
        "catch_up_lines_server_cpu_us": lines_cpu.as_secs_f64() * 1e6 / received.changes as f64,
        "catch_up_client_library_per_s": rate(library),
        "catch_up_client_library_cpu_us": own.as_secs_f64() * 1e6 / received.changes as f64,
    })))
}

async fn median<F>(read: impl Fn() -> F) -> anyhow::Result<(Duration, Count)>
where
    F: Future<Output = anyhow::Result<Count>>,
{
    let (mut times, mut last) = (Vec::new(), Count::default());
    for _ in 0..ROUNDS {
        let began = Instant::now();
        last = read().await?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok((times[ROUNDS / 2], last))
}

async fn raw(router: &str, form: StreamFormat) -> anyhow::Result<Count> {
    let mut reader = Reader::open(router, form, QUERY).await?;
    while reader.read().await? {}
    Ok(reader.count)
}

async fn by_library(router: &str) -> anyhow::Result<Count> {
    let client = Client::new(format!("http://{router}"))?;
    let changes = client.changes().from(Start::Beginning).history().until_now();
    let (mut changes, mut count) = (changes.follow()?, Count::default());
    while let Some(event) = changes.try_next().await? {
        if let Event::Change(_) = event {
            count.changes += 1;
        }
    }
    Ok(count)
}
