//! Faults that stop no process and cause no election. The cluster must serve while they last, and
//! its status must name them.

use std::time::{Duration, Instant};

use serde_json::json;

use super::injector::{stop_tracer, strace};
use super::target::Target;
use crate::http::Connection;
use crate::links::Endpoint;
use crate::load::shard_keys::shard_keys;
use crate::operator::{Chance, now_ms};
use crate::status::{Status, cluster_status};
use crate::undo::Watchdog;
use crate::{Error, Scrape, wait};

/// The limit for a request that meets the fault, as for the recovery from any other.
const SERVES_WITHIN: Duration = Duration::from_secs(10);
const NOTICED_WITHIN: Duration = Duration::from_secs(20);
/// The least memory that a node accepts. A quarter of it is for memtables.
const LITTLE_MEMORY: &str = "--memory-max=134217728";
/// The size of the listing that fills the memtables.
const FILLER_BYTES: usize = 256 << 10;
/// These writes would fill the memtables three times over.
const FILLERS_MAX: usize = 600;
/// RocksDB's name for the threads that flush memtables.
const FLUSH_THREAD: &str = "rocksdb:high";

/// Cuts the router from the node at `at` until every shard has served through it.
pub(super) async fn cut_router(target: &Target, at: usize) -> Result<String, Error> {
    let (own, router) = (target.own()?, target.router());
    let status = Status::of(&router).await?;
    own.links.cut(Endpoint::Router, Endpoint::Node(at));
    let served = async {
        let slowest = serve_all(&router, &status).await?;
        await_problem(&router, " relays its calls").await.map(|()| slowest)
    };
    let served = served.await;
    own.links.heal();
    Ok(format!("node {} (relayed; slowest request {} ms)", at + 1, served?.as_millis()))
}

/// Hangs the flushes of the node at `at` until it cannot apply entries, and has handed over.
pub(super) async fn stall_applies(
    target: &mut Target,
    at: usize,
    watchdog: &Watchdog,
) -> Result<String, Error> {
    let router = target.router();
    let cluster = &mut target.own_mut()?.cluster;
    // With its usual memory, the node would apply hundreds of megabytes before it stalls.
    cluster.roll_node_with(at, &[LITTLE_MEMORY.into()]).await?;
    let (id, address) = (cluster.node_id(at), cluster.node_addresses[at].clone());
    let led = wait::until("leadership returns", NOTICED_WITHIN, async || {
        let led = Status::of(&router).await.map(|status| status.led_by(id)).unwrap_or_default();
        led.into_iter().find(|shard| *shard != 0).ok_or("the node leads no data shard")
    });
    // With fewer shards than nodes, it stalls as a follower.
    let led = led.await.ok();
    let status = Status::of(&router).await?;
    let mut options = flush_threads(cluster.nodes[at].pid());
    let hang = ["-e", "trace=fdatasync,fsync", "-e", "inject=fdatasync,fsync:delay_enter=600s"];
    options.extend(hang.map(String::from));
    let tracer = strace(&options, watchdog)?;
    let served = async {
        let filling = fill_memtables(&router, (&status, led), &address).await?;
        let slowest = filling.max(serve_all(&router, &status).await?);
        await_problem(&router, " cannot apply ").await.map(|()| slowest)
    };
    let served = served.await;
    stop_tracer(tracer).await?;
    let slowest = served?;
    cluster.roll_node_with(at, &[]).await?;
    Ok(format!("node {} (applies stalled; slowest request {} ms)", at + 1, slowest.as_millis()))
}

/// Returns the options that attach `strace` to the flush threads of a process.
fn flush_threads(pid: u32) -> Vec<String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let flushing = threads.filter(|thread| {
        let name = std::fs::read_to_string(thread.path().join("comm"));
        name.is_ok_and(|name| name.starts_with(FLUSH_THREAD))
    });
    flushing.map(|thread| format!("--attach={}", thread.file_name().to_string_lossy())).collect()
}

/// Overwrites a large listing, in `shard` if one is given, until the node at `address` reports a
/// stall. Returns the longest duration of a write.
async fn fill_memtables(
    router: &str,
    (status, shard): (&Status, Option<u32>),
    address: &str,
) -> Result<Duration, Error> {
    let all = shard_keys(status, 1, &format!("chaos-{}-filler", now_ms()))?;
    let keys = all.iter().find(|keys| keys.shard == shard).unwrap_or(&all[0]);
    let path = format!("/v1/listings/{}", keys.ids[0]);
    let (mut connection, mut rng) = (Connection::to(router), Chance::new(0, "filler"));
    let mut slowest = Duration::ZERO;
    for _ in 0..FILLERS_MAX {
        // Fresh text defeats both compression and dictionaries.
        let random = std::iter::repeat_with(|| rng.below(u64::MAX).to_le_bytes()).flatten();
        let text: String = random.take(FILLER_BYTES).map(|n| char::from(b'0' + n % 43)).collect();
        let body = json!({"ListingKey": keys.ids[0], "PostalCode": keys.zips[0], "Filler": text});
        slowest = slowest.max(timed(&path, connection.put(&path, &[], body.to_string())).await?);
        if Scrape::of(address).await?.sum("platbook_node_replicas_stalled", "") > 0.0 {
            return Ok(slowest.max(timed(&path, connection.delete(&path, &[])).await?));
        }
    }
    Err(Error::Violated { what: format!("{address} reports no stall although its flushes hang") })
}

/// Writes to every data shard and reads from it. Returns the longest duration of a request.
async fn serve_all(router: &str, status: &Status) -> Result<Duration, Error> {
    let mut connection = Connection::to(router);
    let mut slowest = Duration::ZERO;
    for keys in shard_keys(status, 1, &format!("chaos-{}-probe", now_ms()))? {
        // Deleting an unused ID commits an entry, and leaves no listing behind.
        let listing = format!("/v1/listings/{}", keys.ids[0]);
        slowest = slowest.max(timed(&listing, connection.delete(&listing, &[])).await?);
        let zip = format!("/v1/zips/{}/listings", keys.zips[0]);
        slowest = slowest.max(timed(&zip, connection.get(&zip, &[])).await?);
    }
    Ok(slowest)
}

/// Returns the duration of a request that must succeed at the first attempt.
async fn timed(
    path: &str,
    request: impl Future<Output = Result<crate::http::Answer, Error>>,
) -> Result<Duration, Error> {
    let began = Instant::now();
    let what = match tokio::time::timeout(SERVES_WITHIN, request).await {
        Ok(Ok(response)) if response.status == 200 => return Ok(began.elapsed()),
        Ok(Ok(response)) => format!("{path} returned {}: {}", response.status, response.text()),
        Ok(Err(error)) => return Err(error),
        Err(_) => format!("{path} took more than {} s", SERVES_WITHIN.as_secs()),
    };
    Err(Error::Violated { what })
}

async fn await_problem(router: &str, words: &str) -> Result<(), Error> {
    wait::until(&format!("the status says `{}`", words.trim()), NOTICED_WITHIN, async || {
        let problems = cluster_status(router).await.map_err(|error| error.to_string())?.problems;
        match problems.iter().any(|problem| problem.contains(words)) {
            true => Ok(()),
            false => Err(format!("its problems are {problems:?}")),
        }
    })
    .await
}
