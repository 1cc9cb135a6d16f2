//! Measures ZIP reads and reads by id. All systems hold the same data and are queried in turn.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use http::StatusCode;
use platbook_program::scratch::Scratch;

use super::systems::{Running, System};
use super::{CompareArgs, Part, Scale};
use crate::bodies::{self, Bodies};
use crate::drive::{Listing, Sink, drive};
use crate::postgres::{Compression, PostgresSink, Writes};
use crate::reads::{HttpReader, ReadLoop, ReadProgress, read_for};

/// The ZIP codes and their listing counts.
const ZIPS: [(&str, usize); 3] = [("98101", 50), ("98102", 600), ("98103", 5_000)];
/// Approximate size of each listing, independent of `--bytes`.
pub(super) const BYTES: usize = 4_000;
const READERS: [usize; 2] = [1, 16];
const READERS_MAX: usize = 16;
/// A prime stride that interleaves the ZIP codes.
const STRIDE: usize = 7_919;
/// Exceeds every listing's price, so it excludes nothing when used as `max_price`.
const NO_PRICE: u64 = 1_000_000_000;
const LONGEST: Duration = Duration::from_secs(120);

/// A read workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Case {
    /// A whole ZIP, with a unique query that bypasses the router's cache.
    Uncached,
    /// A repeated request, served from the router's cache if the response fits.
    Cached,
    /// A conditional request that returns 304.
    NotModified,
    /// The most expensive 1% of a ZIP. The URL repeats, so Platbook serves it from its cache.
    PriceFilter,
    /// A whole ZIP from PostgreSQL.
    Whole,
    /// One listing by its key.
    One,
}

impl Case {
    pub(super) fn name(self) -> &'static str {
        match self {
            Case::Uncached => "uncached",
            Case::Cached => "asked again",
            Case::NotModified => "304",
            Case::PriceFilter => "price filter, 1 %",
            Case::Whole => "whole",
            Case::One => "by id",
        }
    }
}

/// All rounds of one case.
pub(super) struct Measured {
    pub(super) system: &'static str,
    pub(super) case: Case,
    pub(super) zip_listings: usize,
    pub(super) readers: usize,
    pub(super) rounds: Vec<ReadLoop>,
}

/// A read client for a loaded system.
#[derive(Clone)]
enum Source {
    Platbook { reader: HttpReader, etags: Arc<[String]> },
    Postgres(PostgresSink),
}

/// Starts and loads every system, then reads from each in turn.
pub(super) async fn measure(args: &CompareArgs, scale: &Scale) -> anyhow::Result<Vec<Measured>> {
    let mut bodies = Bodies::try_new(args.seed, BYTES)?;
    let homes: Vec<&str> =
        ZIPS.iter().flat_map(|(zip, count)| std::iter::repeat_n(*zip, *count)).collect();
    // The stride is coprime with the count, so this is a permutation that interleaves the ZIPs.
    let home = |at: usize| homes[at * STRIDE % homes.len()];
    let listings: Arc<[Listing]> = (0..homes.len()).map(|at| bodies.one(at, home(at))).collect();
    let scratch = Scratch::make("platbook-bench-", None)?;
    let mut running = Vec::new();
    for (at, system) in super::systems_of(args).into_iter().enumerate() {
        let dir = scratch.path().join(format!("system-{at}"));
        std::fs::create_dir_all(&dir).context("creating a data directory")?;
        let started = system.start(&dir).await?;
        let source = fill(&started, &listings).await?;
        running.push((system, started, source));
    }
    let mut measured = plan(&running, &listings);
    if args.without.contains(&Part::OtherReads) {
        measured.retain(|(one, _)| {
            one.readers == 1 && matches!(one.case, Case::Uncached | Case::Whole)
        });
    }
    for round in 0..scale.rounds {
        for (case, source) in &mut measured {
            let job = Job { case: case.case, at: zip_at(case.zip_listings), listings: &listings };
            let time = Duration::from_millis(scale.read_ms);
            let read = job.run(source, case.readers, time, round).await;
            case.rounds.push(read.with_context(|| {
                format!("{}, {}, {} listings", case.system, case.case.name(), case.zip_listings)
            })?);
        }
        tracing::info!(round = round + 1, of = scale.rounds, "read round finished");
    }
    for (_, started, _) in running {
        started.stop().await?;
    }
    Ok(measured.into_iter().map(|(measured, _)| measured).collect())
}

fn zip_at(listings: usize) -> usize {
    ZIPS.iter().position(|(_, count)| *count == listings).unwrap_or(0)
}

/// Orders the measurements so that all systems run each case consecutively.
fn plan(running: &[(System, Running, Source)], listings: &[Listing]) -> Vec<(Measured, Source)> {
    let mut planned = Vec::new();
    let mut add = |system: &System, source: &Source, case, zip_listings, readers| {
        let (system, rounds) = (system.name(), Vec::new());
        let measured = Measured { system, case, zip_listings, readers, rounds };
        planned.push((measured, source.clone()));
    };
    for (_, count) in ZIPS {
        for readers in READERS {
            for (system, _, source) in running {
                let cases: &[Case] = match source {
                    Source::Platbook { .. } => {
                        &[Case::Uncached, Case::Cached, Case::NotModified, Case::PriceFilter]
                    }
                    Source::Postgres(_) => &[Case::Whole, Case::PriceFilter],
                };
                for case in cases {
                    add(system, source, *case, count, readers);
                }
            }
        }
    }
    for readers in READERS {
        for (system, _, source) in running {
            add(system, source, Case::One, listings.len(), readers);
        }
    }
    planned
}

async fn fill(running: &Running, listings: &[Listing]) -> anyhow::Result<Source> {
    let source = match running {
        Running::Platbook(store, _) => {
            write(store.sink(), listings).await?;
            store.trained().await?;
            let reader = HttpReader::new(&store.router_address, READERS_MAX);
            let mut etags = Vec::new();
            for (zip, _) in ZIPS {
                let response = reader.get(0, &format!("/v1/zips/{zip}/listings"), None).await?;
                etags.push(response.etag.context("the ZIP response has no ETag")?);
            }
            Source::Platbook { reader, etags: etags.into() }
        }
        Running::Postgres(postgres) => {
            let sink = postgres.sink(Writes::Upsert, Compression::Default, READERS_MAX).await?;
            write(&sink, listings).await?;
            postgres.analyse().await?;
            Source::Postgres(postgres.connect(READERS_MAX).await?)
        }
    };
    Ok(source)
}

async fn write<S: Sink>(sink: &S, listings: &[Listing]) -> anyhow::Result<()> {
    drive(sink, listings, 100, 4, LONGEST).await.map(|_| ())
}

/// One case in one round.
struct Job<'a> {
    case: Case,
    /// Index into `ZIPS`.
    at: usize,
    listings: &'a Arc<[Listing]>,
}

impl Job<'_> {
    async fn run(
        &self,
        source: &Source,
        readers: usize,
        time: Duration,
        round: usize,
    ) -> anyhow::Result<ReadLoop> {
        let (case, at) = (self.case, self.at);
        let (source, listings) = (source.clone(), self.listings.clone());
        let zip = ZIPS[at].0;
        let min_price = bodies::price_p99();
        let wanted = match case {
            Case::Uncached | Case::Cached | Case::Whole => ZIPS[at].1,
            Case::NotModified => 0,
            Case::PriceFilter => {
                listings.iter().filter(|one| one.zip == zip && one.price >= min_price).count()
            }
            Case::One => 1,
        };
        let read = move |reader: usize, number: usize| {
            let (source, listings) = (source.clone(), listings.clone());
            async move {
                let which =
                    ReadTarget { at, number, round, listing: &listings[spread(number, &listings)] };
                let seen = source.read(case, reader, &which).await?;
                ensure!(seen.rows == wanted, "read {} listings, expected {wanted}", seen.rows);
                Ok(seen)
            }
        };
        if case == Case::Cached {
            // Warm the cache, which earlier cases have filled with other responses.
            read(0, 0).await?;
        }
        read_for(readers, time, read).await
    }
}

/// Maps a request number to a scattered index into `listings`.
fn spread(number: usize, listings: &[Listing]) -> usize {
    number.wrapping_mul(STRIDE) % listings.len()
}

/// The target of one read.
struct ReadTarget<'a> {
    at: usize,
    number: usize,
    round: usize,
    listing: &'a Listing,
}

impl Source {
    async fn read(
        &self,
        case: Case,
        reader: usize,
        which: &ReadTarget<'_>,
    ) -> anyhow::Result<ReadProgress> {
        let (zip, _) = ZIPS[which.at];
        let (id, min_price) = (&which.listing.id, bodies::price_p99());
        match (self, case) {
            (Source::Platbook { reader: http, .. }, Case::Uncached) => {
                let most = NO_PRICE + (which.round << 24 | which.number) as u64;
                http.zip(reader, zip, &format!("?max_price={most}")).await
            }
            (Source::Platbook { reader: http, .. }, Case::PriceFilter) => {
                http.zip(reader, zip, &format!("?min_price={min_price}")).await
            }
            (Source::Platbook { reader: http, .. }, Case::One) => http.listing(reader, id).await,
            (Source::Platbook { reader: http, etags }, Case::NotModified) => {
                let path = format!("/v1/zips/{zip}/listings");
                let response = http.get(reader, &path, Some(&etags[which.at])).await?;
                ensure!(response.status == StatusCode::NOT_MODIFIED, "{}", response.status);
                Ok(response.seen)
            }
            (Source::Platbook { reader: http, .. }, _) => http.zip(reader, zip, "").await,
            (Source::Postgres(postgres), Case::One) => postgres.get(reader, id).await,
            (Source::Postgres(postgres), Case::PriceFilter) => {
                postgres.priced_from(reader, zip, min_price).await
            }
            (Source::Postgres(postgres), _) => postgres.zip(reader, zip).await,
        }
    }
}
