//! The write methods under comparison, and the procedure for one round.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use platbook_chaos_tests::Cluster;

use super::Scale;
use super::syncs::{self, Synced};
use super::systems::{Running, System};
use crate::drive::{Listing, Measured, Sink, drive};
use crate::postgres::{Compression, Writes};
use crate::queue::{Fill, QueueSink, pause};
use crate::usage::{self, Servers};

/// Number of clients for single writes.
const ONE_BY_ONE: usize = 256;
/// Number of clients for batch writes.
const BATCHING: usize = 16;
/// Batch size and concurrency of the warm-up.
const WARM_UP_BATCH: usize = 100;
const WARM_UP_CLIENTS: usize = 8;
/// Interval between memory samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for any write phase.
const LONGEST: Duration = Duration::from_secs(120);

/// The API used for writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteApi {
    /// A batch in one HTTP request.
    Post,
    /// One `PUT` per listing.
    Put,
    /// SQS messages, which the ingester forwards to the router.
    Queue,
    /// Rows of a table.
    Postgres(Writes, Compression),
}

/// A write method: a system, an API, a client count and a batch size.
#[derive(Clone, Debug)]
pub(super) struct WriteMethod {
    pub(super) system: System,
    pub(super) how: WriteApi,
    pub(super) name: &'static str,
    pub(super) clients: usize,
    pub(super) batch: usize,
}

/// The result of one round of a write method.
pub(super) struct Round {
    pub(super) measured: Measured,
    /// The result for one sequential client. Measured only for single writes.
    pub(super) alone: Option<Measured>,
    /// The sync counts, if this round checked them.
    pub(super) synced: Option<Synced>,
    pub(super) cpu: Duration,
    pub(super) load_cpu: Duration,
    pub(super) memory_bytes: u64,
    pub(super) disk_bytes: u64,
    /// Disk usage after shutdown, excluding logs.
    pub(super) state_bytes: u64,
    /// Bytes of all bodies that were written, the warm-up included.
    pub(super) raw_bytes: u64,
    pub(super) syncs: f64,
}

/// Returns the write methods of Platbook, and of PostgreSQL if its bin directory is given.
pub(super) fn all(postgres: Option<&Path>, platbook: System) -> Vec<WriteMethod> {
    let mut ways = Vec::new();
    let mut add = |system: &System, how, name, clients, batch| {
        ways.push(WriteMethod { system: system.clone(), how, name, clients, batch });
    };
    add(&platbook, WriteApi::Post, "POST of 500", BATCHING, 500);
    add(&platbook, WriteApi::Put, "PUT one by one", ONE_BY_ONE, 1);
    add(&platbook, WriteApi::Queue, "through the queue", BATCHING, 10);
    if let Some(bin) = postgres {
        let postgres = System::Postgres { bin: bin.to_owned() };
        let (plain, lz4) = (Compression::Default, Compression::Lz4);
        let (upsert, copy) = (Writes::Upsert, Writes::Copy);
        let how = WriteApi::Postgres;
        add(&postgres, how(upsert, plain), "upserts of 100 rows", BATCHING, 100);
        add(&postgres, how(upsert, lz4), "upserts of 100 rows, lz4", BATCHING, 100);
        add(&postgres, how(copy, plain), "COPY of 500 rows", BATCHING, 500);
        add(&postgres, how(copy, lz4), "COPY of 500 rows, lz4", BATCHING, 500);
        add(&postgres, how(upsert, plain), "upsert one by one", ONE_BY_ONE, 1);
    }
    ways
}

impl WriteMethod {
    fn is_one_by_one(&self) -> bool {
        self.batch == 1
    }

    /// Runs one round: starts the system in `dir`, warms it up, measures writes and stops it.
    pub(super) async fn round(
        &self,
        dir: &Path,
        scale: &Scale,
        listings: &[Listing],
        checks_syncs: bool,
    ) -> anyhow::Result<Round> {
        let running = self.system.start(dir).await?;
        let work = Work { way: self, scale, listings, running: &running, checks_syncs };
        let round = match (&running, self.how) {
            (Running::Platbook(store, _), WriteApi::Post) => work.of(store.sink()).await,
            (Running::Platbook(store, _), WriteApi::Put) => work.of(&store.puts()).await,
            (Running::Platbook(store, _), WriteApi::Queue) => {
                work.emptied(&QueueSink::connect(&store.cluster).await, &store.cluster).await
            }
            (Running::Postgres(postgres), WriteApi::Postgres(writes, compression)) => {
                let clients = self.clients.max(WARM_UP_CLIENTS);
                work.of(&postgres.sink(writes, compression, clients).await?).await
            }
            _ => bail!("{} does not support this write method", self.system.name()),
        };
        let mut round = round.with_context(|| format!("{}, {}", self.system.name(), self.name))?;
        let servers = running.servers();
        running.stop().await?;
        round.state_bytes = servers.state_bytes();
        Ok(round)
    }
}

/// The state of a round in progress.
struct Work<'a> {
    way: &'a WriteMethod,
    scale: &'a Scale,
    listings: &'a [Listing],
    running: &'a Running,
    checks_syncs: bool,
}

impl Work<'_> {
    /// Writes the warm-up listings. Returns them and the remaining listings.
    async fn warm_up<S: Sink>(&self, sink: &S) -> anyhow::Result<(&[Listing], &[Listing])> {
        let (before, rest) = self.listings.split_at(self.scale.warm_up);
        drive(sink, before, WARM_UP_BATCH, WARM_UP_CLIENTS, LONGEST).await?;
        if let Running::Platbook(store, _) = self.running {
            store.trained().await?;
        }
        Ok((before, rest))
    }

    /// Measures the time to drain a full queue.
    async fn emptied(&self, queue: &QueueSink, cluster: &Cluster) -> anyhow::Result<Round> {
        let (before, rest) = self.warm_up(queue).await?;
        let load = &rest[rest.len() - self.scale.load..];
        let paused = pause(cluster.ingest.pid())?;
        let fill = Fill(queue.clone());
        let filled = drive(&fill, load, self.way.batch, self.way.clients, LONGEST).await?;
        let emptying = async {
            let began = Instant::now();
            drop(paused);
            queue.settle().await?;
            let took = began.elapsed();
            Ok(Measured { listings: filled.listings, took, latencies: Vec::new() })
        };
        let mut round = self.watched(load, emptying).await?;
        round.raw_bytes += bytes(before);
        Ok(round)
    }

    async fn of<S: Sink>(&self, sink: &S) -> anyhow::Result<Round> {
        let Scale { alone, probed, .. } = *self.scale;
        let (before, rest) = self.warm_up(sink).await?;
        let (single, rest) = rest.split_at(alone);
        let (probe, rest) = rest.split_at(probed);
        let is_alone = self.way.is_one_by_one();
        let alone = match is_alone {
            true => Some(drive(sink, single, 1, 1, LONGEST).await?),
            false => None,
        };
        let limit = Duration::from_secs(self.scale.seconds);
        let writing = drive(sink, rest, self.way.batch, self.way.clients, limit);
        let mut round = self.watched(rest, writing).await?;
        round.alone = alone;
        round.raw_bytes += bytes(before) + if is_alone { bytes(single) } else { 0 };
        if is_alone && self.checks_syncs {
            let servers = self.running.servers();
            round.synced = Some(syncs::check(&servers, sink, probe).await?);
        }
        Ok(round)
    }

    /// Returns the processes to measure. The queue and ingester count only for SQS ingestion.
    fn servers(&self) -> Servers {
        let mut servers = self.running.servers();
        if let (Running::Platbook(store, _), WriteApi::Queue) = (self.running, self.way.how) {
            servers.pids.extend([store.cluster.feed.pid(), store.cluster.ingest.pid()]);
        }
        servers
    }

    /// Measures the resource usage of `work`, which reports how many of `listings` it wrote.
    async fn watched(
        &self,
        listings: &[Listing],
        work: impl Future<Output = anyhow::Result<Measured>>,
    ) -> anyhow::Result<Round> {
        tokio::task::spawn_blocking(super::machine::touch_free_memory).await?;
        let servers = self.servers();
        let own = || usage::of(std::process::id());
        let syncs = self.running.syncs().await?;
        let (cpu, load_cpu) = (servers.cpu()?, own()?.cpu);
        let (measured, memory_bytes) = with_memory(&servers, work).await?;
        let (cpu, load_cpu) = (servers.cpu()? - cpu, own()?.cpu - load_cpu);
        let syncs = self.running.syncs().await? - syncs;
        Ok(Round {
            alone: None,
            synced: None,
            cpu,
            load_cpu,
            memory_bytes,
            disk_bytes: servers.disk_bytes(),
            state_bytes: 0,
            raw_bytes: bytes(&listings[..measured.listings]),
            syncs,
            measured,
        })
    }
}

/// Bytes of all bodies.
fn bytes(listings: &[Listing]) -> u64 {
    listings.iter().map(|listing| listing.body.len() as u64).sum()
}

/// Runs `work` and returns its result with the servers' peak memory usage.
async fn with_memory(
    servers: &Servers,
    work: impl Future<Output = anyhow::Result<Measured>>,
) -> anyhow::Result<(Measured, u64)> {
    tokio::pin!(work);
    let mut looks = tokio::time::interval(SAMPLE_INTERVAL);
    let mut peak = 0;
    let measured = loop {
        tokio::select! {
            measured = &mut work => break measured?,
            _ = looks.tick() => peak = servers.memory()?.max(peak),
        }
    };
    Ok((measured, servers.memory()?.max(peak)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::RouterPlace;

    #[test]
    fn postgresql_is_skipped_without_its_path() {
        let platbook = System::Platbook { shards: 16, router: RouterPlace::Separate };
        let only = all(None, platbook.clone());
        assert!(only.iter().all(|way| way.system == platbook));
        let ways = all(Some(Path::new("/bin")), platbook);
        assert_eq!(ways.len(), 8);
        let one_by_one = ways.iter().filter(|way| way.is_one_by_one());
        assert_eq!(one_by_one.count(), 2, "one single-write method per system");
    }
}
