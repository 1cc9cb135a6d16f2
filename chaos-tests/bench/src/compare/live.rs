//! Measures consumer lag, catch-up rate and mixed read and write latency at half of each system's
//! peak throughput.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use platbook_chaos_tests::quantiles::quantile;
use platbook_client::changes::{Changes, Event, Start};
use platbook_program::scratch::Scratch;
use serde_json::Value;
use tokio::task::JoinHandle;

use super::systems::{Running, System};
use super::targets::median;
use super::{CompareArgs, Scale, systems_of};
use crate::bodies::Bodies;
use crate::drive::{Listing, Sink, drive};
use crate::pace::pace;
use crate::postgres::{Compression, PostgresSink, Replica, Writes};
use crate::reads::{HttpReader, ReadProgress};

/// Number of listings loaded before the measurement.
const FILLED: usize = 10_000;
const BATCH: usize = 100;
const CLIENTS: usize = 8;
/// Reads per second and number of readers in the mixed workload.
const READ_RATE: f64 = 2_000.0;
const READERS: usize = 64;
/// Listings written per second if peak throughput was not measured.
const HALF_DEFAULT: f64 = 4_000.0;
const LONGEST: Duration = Duration::from_secs(120);
/// Timeout for a consumer to receive all writes.
const SEEN_WITHIN: Duration = Duration::from_secs(30);

/// One round of one system.
pub(super) struct Live {
    /// Achieved write throughput, in listings per second.
    pub(super) rate: f64,
    /// Delays from acknowledgement to delivery, in ascending order.
    pub(super) lags: Vec<Duration>,
    /// Changes per second when reading from the start of the stream.
    pub(super) catch_up: f64,
    /// Mixed-workload latencies, measured from the scheduled start, in ascending order.
    pub(super) writes: Vec<Duration>,
    pub(super) reads: Vec<Duration>,
}

/// All rounds of one system.
pub(super) struct Measured {
    pub(super) system: &'static str,
    pub(super) rounds: Vec<Live>,
}

/// Measures each system in turn. `ingest` contains the full-load results.
pub(super) async fn measure(
    args: &CompareArgs,
    scale: &Scale,
    ingest: &Value,
) -> anyhow::Result<Vec<Measured>> {
    let systems = systems_of(args);
    let blank = |system: &System| Measured { system: system.name(), rounds: Vec::new() };
    let mut measured: Vec<Measured> = systems.iter().map(blank).collect();
    for round in 0..scale.rounds {
        for (system, measured) in systems.iter().zip(&mut measured) {
            let scratch = Scratch::make("platbook-bench-", None)?;
            let running = system.start_followed(scratch.path()).await?;
            let half = half(ingest, system.name());
            let time = Duration::from_millis(scale.live_ms);
            let turn = Turn { running: &running, half, time, args };
            let live = turn.taken().await.with_context(|| system.name())?;
            let (catch_up, lag) = (live.catch_up, quantile(&live.lags, 99));
            let system = measured.system;
            tracing::info!(round = round + 1, system, half, catch_up, ?lag, "measured");
            measured.rounds.push(live);
            running.stop().await?;
        }
    }
    Ok(measured)
}

/// Returns half of a system's peak write throughput.
fn half(ingest: &Value, system: &str) -> f64 {
    let rows = ingest.as_array().into_iter().flatten();
    let rates = rows
        .filter(|row| row["system"] == system)
        .filter_map(|row| median(row, "listings_per_second"));
    rates.max_by(f64::total_cmp).map_or(HALF_DEFAULT, |rate| rate / 2.0)
}

/// A change stream consumer for either system.
enum ChangeConsumer {
    Platbook(Box<Changes>),
    Postgres(Box<Replica>),
}

impl ChangeConsumer {
    /// Starts consuming from the first change.
    async fn start(running: &Running) -> anyhow::Result<ChangeConsumer> {
        match running {
            Running::Platbook(store, _) => {
                let changes = store.client().changes().from(Start::Beginning).history().lazy();
                Ok(ChangeConsumer::Platbook(Box::new(changes.follow()?)))
            }
            Running::Postgres(postgres) => {
                Ok(ChangeConsumer::Postgres(Box::new(postgres.follow().await?)))
            }
        }
    }

    /// The ids of the next changes.
    async fn next(&mut self) -> anyhow::Result<Vec<String>> {
        match self {
            ChangeConsumer::Platbook(changes) => {
                let event = changes.try_next().await?.context("the stream ended unexpectedly")?;
                Ok(match event {
                    Event::Change(change) => vec![change.id.as_str().to_string()],
                    _ => Vec::new(),
                })
            }
            ChangeConsumer::Postgres(replica) => replica.next().await,
        }
    }
}

/// A reader of single listings.
#[derive(Clone)]
enum Reader {
    Platbook(HttpReader),
    Postgres(PostgresSink),
}

impl Reader {
    async fn start(running: &Running) -> anyhow::Result<Reader> {
        Ok(match running {
            Running::Platbook(store, _) => {
                Reader::Platbook(HttpReader::new(&store.router_address, READERS))
            }
            Running::Postgres(postgres) => Reader::Postgres(postgres.connect(READERS).await?),
        })
    }

    async fn get(&self, reader: usize, id: &str) -> anyhow::Result<ReadProgress> {
        match self {
            Reader::Platbook(http) => http.listing(reader, id).await,
            Reader::Postgres(postgres) => postgres.get(reader, id).await,
        }
    }
}

/// One round of one system while it runs.
struct Turn<'a> {
    running: &'a Running,
    half: f64,
    time: Duration,
    args: &'a CompareArgs,
}

/// When listings were acknowledged.
type Acked = Arc<Mutex<HashMap<String, Instant>>>;

impl Turn<'_> {
    async fn taken(&self) -> anyhow::Result<Live> {
        match self.running {
            Running::Platbook(store, _) => self.of(store.sink()).await,
            Running::Postgres(postgres) => {
                let sink = postgres.sink(Writes::Upsert, Compression::Default, CLIENTS).await?;
                postgres.publish().await?;
                self.of(&sink).await
            }
        }
    }

    async fn of<S: Sink>(&self, sink: &S) -> anyhow::Result<Live> {
        let mut bodies = Bodies::try_new(self.args.seed, self.args.bytes as usize)?;
        let filled = bodies.many(0, FILLED);
        drive(sink, &filled, BATCH, CLIENTS, LONGEST).await?;
        let (catch_up, follower) = self.catch_up(FILLED).await?;
        let live = (self.half * self.time.as_secs_f64()) as usize / BATCH * BATCH;
        let first = bodies.many(FILLED, live.max(BATCH));
        let (lags, rate) = self.lags(sink, &first, follower).await?;
        let second = bodies.many(FILLED + first.len(), live.max(BATCH));
        let (writes, reads) = self.mixed(sink, &second, &filled).await?;
        Ok(Live { rate, lags, catch_up, writes, reads })
    }

    /// Reads the backlog. Returns the changes per second and the caught-up consumer.
    async fn catch_up(&self, count: usize) -> anyhow::Result<(f64, ChangeConsumer)> {
        let began = Instant::now();
        let mut follower = ChangeConsumer::start(self.running).await?;
        let mut seen = 0;
        while seen < count {
            seen += follower.next().await?.len();
        }
        Ok((count as f64 / began.elapsed().as_secs_f64(), follower))
    }

    async fn lags<S: Sink>(
        &self,
        sink: &S,
        listings: &[Listing],
        follower: ChangeConsumer,
    ) -> anyhow::Result<(Vec<Duration>, f64)> {
        let acked = Acked::default();
        let count = listings.len();
        let reader: JoinHandle<anyhow::Result<_>> = tokio::spawn(read(follower, count));
        let began = Instant::now();
        self.write(sink, listings, Some(acked.clone())).await?;
        let rate = count as f64 / began.elapsed().as_secs_f64();
        let seen = tokio::time::timeout(SEEN_WITHIN, reader);
        let seen = seen.await.context("timed out waiting for changes")???;
        let acked = std::mem::take(&mut *acked.lock().unwrap_or_else(PoisonError::into_inner));
        let lag =
            |(id, at): &(String, Instant)| Some(at.saturating_duration_since(*acked.get(id)?));
        let mut lags: Vec<Duration> = seen.iter().filter_map(lag).collect();
        lags.sort_unstable();
        Ok((lags, rate))
    }

    /// Writes at half load; `acked` gets the time of every acknowledgement.
    async fn write<S: Sink>(
        &self,
        sink: &S,
        listings: &[Listing],
        acked: Option<Acked>,
    ) -> anyhow::Result<Vec<Duration>> {
        let parts = listings.chunks(BATCH).map(|part| {
            let ids: Vec<String> = part.iter().map(|one| one.id.clone()).collect();
            (ids, sink.request(part))
        });
        let parts: Arc<[_]> = parts.collect();
        let time = Duration::from_secs_f64((parts.len() as f64 + 0.5) * BATCH as f64 / self.half);
        let sink = sink.clone();
        let work = move |client, number: usize| {
            let (sink, parts, acked) = (sink.clone(), parts.clone(), acked.clone());
            async move {
                let Some((ids, request)) = parts.get(number).cloned() else { return Ok(()) };
                sink.send(client, request).await?;
                if let Some(acked) = acked {
                    let now = Instant::now();
                    let mut acked = acked.lock().unwrap_or_else(PoisonError::into_inner);
                    acked.extend(ids.into_iter().map(|id| (id, now)));
                }
                Ok(())
            }
        };
        pace(self.half / BATCH as f64, CLIENTS, time, work).await
    }

    /// Runs reads by id concurrently with writes.
    async fn mixed<S: Sink>(
        &self,
        sink: &S,
        listings: &[Listing],
        there: &[Listing],
    ) -> anyhow::Result<(Vec<Duration>, Vec<Duration>)> {
        let there: Arc<[String]> = there.iter().map(|one| one.id.clone()).collect();
        let reader = Reader::start(self.running).await?;
        let work = move |client, number: usize| {
            let (reader, there) = (reader.clone(), there.clone());
            async move {
                let id = &there[number * 7_919 % there.len()];
                let seen = reader.get(client, id).await?;
                anyhow::ensure!(seen.rows == 1, "listing {id} was not found");
                Ok(())
            }
        };
        let reads = pace(READ_RATE, READERS, self.time, work);
        let (writes, reads) = tokio::join!(self.write(sink, listings, None), reads);
        Ok((writes?, reads?))
    }
}

async fn read(
    mut follower: ChangeConsumer,
    count: usize,
) -> anyhow::Result<Vec<(String, Instant)>> {
    let mut seen = Vec::new();
    while seen.len() < count {
        let ids = follower.next().await?;
        let now = Instant::now();
        seen.extend(ids.into_iter().map(|id| (id, now)));
    }
    Ok(seen)
}
