//! Compares the reads that clients send with the same reads from PostgreSQL.
//!
//! Both systems hold only the large ZIPs, which fit in their memory. They run at the same time and
//! take turns, so that a change in the machine's speed affects both. PostgreSQL is read directly,
//! and through a [`Gateway`].

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use http::{StatusCode, header};
use serde::Serialize;

use super::FeedArgs;
use super::workload::{self, Workload};
use crate::drive::{Listing, Sink};
use crate::postgres::{Documents, Gateway, Postgres, Wal};
use crate::reads::{HttpReader, ReadProgress, read_for};
use crate::store::{Store, usual_shards};
use crate::usage::Servers;

const FIELDS: [&str; 8] = [
    "ListingKey",
    "ListPrice",
    "BedroomsTotal",
    "LivingArea",
    "StandardStatus",
    "Latitude",
    "Longitude",
    "City",
];
const BROWSER: &str = "gzip, deflate, br, zstd";
const READERS: usize = 16;
const ROUNDS: usize = 3;
const BATCH: usize = 250;
/// With this many listings, the cluster is certain to train a compression dictionary.
const TRAINING_LISTINGS: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum View {
    Whole,
    /// Whole listings in the encodings that a browser accepts.
    Compressed,
    /// Whole listings through the client library.
    Client,
    Fields,
    /// Fields in a list that the router has never seen.
    NewFields,
    Summary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    /// Server CPU time per listing, including one write before each read.
    AfterWrite(View),
    /// Server CPU time per listing for a query that the router has never seen.
    Uncached(View),
    /// Server CPU time per read by ID, with one client.
    OneReader,
    /// Reads by ID per second.
    ManyReaders,
}

impl Case {
    /// Returns the simplest case that is the same work for a [`Gateway`].
    fn in_gateway(self) -> Case {
        self.map_view(|view| match view {
            View::Whole | View::Client => View::Whole,
            View::Compressed => View::Compressed,
            View::Fields | View::NewFields | View::Summary => View::Fields,
        })
    }

    /// Returns the simplest case that sends the same statements to PostgreSQL.
    fn in_postgres(self) -> Case {
        self.in_gateway().map_view(|view| if view == View::Compressed { View::Whole } else { view })
    }

    fn map_view(self, map: fn(View) -> View) -> Case {
        match self {
            Case::AfterWrite(view) => Case::AfterWrite(map(view)),
            Case::Uncached(view) => Case::Uncached(map(view)),
            Case::OneReader | Case::ManyReaders => self,
        }
    }
}

/// The samples of Platbook, and of each column type without and with a gateway.
type Samples = [Vec<f64>; 5];

/// Cases that are the same to PostgreSQL must be adjacent to be pooled.
const CASES: [(&str, Case); 11] = [
    ("zip_after_write_cpu_us", Case::AfterWrite(View::Whole)),
    ("zip_browser_after_write_cpu_us", Case::AfterWrite(View::Compressed)),
    ("zip_uncached_cpu_us", Case::Uncached(View::Whole)),
    ("zip_client_uncached_cpu_us", Case::Uncached(View::Client)),
    ("zip_browser_uncached_cpu_us", Case::Uncached(View::Compressed)),
    ("fields_after_write_cpu_us", Case::AfterWrite(View::Fields)),
    ("fields_uncached_cpu_us", Case::Uncached(View::Fields)),
    ("new_fields_uncached_cpu_us", Case::Uncached(View::NewFields)),
    ("summary_uncached_cpu_us", Case::Uncached(View::Summary)),
    ("by_id_one_reader_cpu_us", Case::OneReader),
    ("by_id_16_readers_per_second", Case::ManyReaders),
];

/// The medians of one case.
#[derive(Debug, Serialize)]
pub(super) struct Comparison {
    pub(super) case: &'static str,
    pub(super) platbook: Option<f64>,
    pub(super) json: Option<f64>,
    pub(super) jsonb: Option<f64>,
    /// The advantage over the better column type. Below 1, PostgreSQL wins.
    pub(super) ratio: Option<f64>,
    /// The better column type behind an HTTP server, and the advantage over it.
    pub(super) same_job: Option<f64>,
    pub(super) same_job_ratio: Option<f64>,
}

#[derive(Clone)]
enum Reader {
    Platbook(HttpReader),
    Postgres(Documents),
    Gateway(HttpReader, Documents),
}

/// A reader, and the processes and threads that serve it.
struct System {
    reader: Reader,
    servers: Servers,
    gateway: Option<Gateway>,
}

impl System {
    fn cpu(&self) -> anyhow::Result<Duration> {
        Ok(self.servers.cpu()? + self.gateway.as_ref().map_or(Ok(Duration::ZERO), Gateway::cpu)?)
    }
}

impl Reader {
    async fn get(self, reader: usize, id: String) -> anyhow::Result<ReadProgress> {
        let seen = match self {
            Reader::Platbook(http) | Reader::Gateway(http, _) => http.listing(reader, &id).await?,
            Reader::Postgres(table) => table.get(reader, &id).await?,
        };
        ensure!(seen.rows == 1, "{id} was not found");
        Ok(seen)
    }
}

/// The state that the turns of all systems share.
struct Run<'a> {
    store: &'a Store,
    workload: Workload,
    turn: Duration,
    requests: usize,
}

pub(super) async fn measure(args: &FeedArgs, dir: &Path) -> anyhow::Result<Vec<Comparison>> {
    tracing::info!("measuring reads");
    let listings = workload::LARGE_ZIPS * workload::LARGE_ZIP_LISTINGS_MAX;
    let listings = listings.min(args.listings as usize);
    let workload = Workload::try_new(args.seed, listings, args.bytes as usize)?;
    let store = Store::start_with_env(dir, usual_shards(), args.node_settings.env()).await?;
    let own = Reader::Platbook(HttpReader::new(&store.router_address, READERS));
    let turn = Duration::from_secs(args.seconds) / 60;
    let mut run = Run { store: &store, workload, turn, requests: 0 };
    run.load(&own).await?;
    if listings >= TRAINING_LISTINGS {
        // The first listings were stored before the dictionary existed.
        store.trained().await?;
        run.load(&own).await?;
    }
    let mut systems = vec![System { reader: own, servers: store.servers(dir), gateway: None }];
    let mut postgres = None;
    if let Some(bin) = &args.postgres {
        let postgres = postgres.insert(Postgres::start(bin, dir, Wal::Replica).await?);
        for kind in ["json", "jsonb"] {
            let table = postgres.documents(kind, &FIELDS, READERS).await?;
            let reader = Reader::Postgres(table.clone());
            run.load(&reader).await?;
            systems.push(System { reader, servers: postgres.servers(), gateway: None });
            let gateway = postgres.gateway(kind, &FIELDS)?;
            let reader = Reader::Gateway(HttpReader::new(&gateway.address, READERS), table);
            systems.push(System { reader, servers: postgres.servers(), gateway: Some(gateway) });
        }
        postgres.query("VACUUM ANALYZE").await?;
        postgres.query("CHECKPOINT").await?;
    }
    let mut comparisons = Vec::new();
    // Cases that share samples also take turns, so that all their samples cover the same period.
    for cases in CASES.chunk_by(|a, b| a.1.in_postgres() == b.1.in_postgres()) {
        let mut measured: Vec<_> =
            cases.iter().map(|(_, case)| (*case, Samples::default())).collect();
        for _ in 0..ROUNDS {
            for (case, samples) in &mut measured {
                for (system, samples) in systems.iter().zip(samples) {
                    samples.extend(run.sample(*case, system).await?);
                }
            }
        }
        for (name, case) in cases {
            tracing::info!(case = name, "measured");
            comparisons.push(compare(name, *case, pool(*case, &measured)));
        }
    }
    drop(systems);
    if let Some(postgres) = postgres {
        postgres.stop().await?;
    }
    store.cluster.stop().await?;
    Ok(comparisons)
}

/// Returns each system's samples from all cases that are the same work for it as `case`.
fn pool(case: Case, measured: &[(Case, Samples)]) -> Samples {
    let work = |case: Case| {
        [case, case.in_postgres(), case.in_gateway(), case.in_postgres(), case.in_gateway()]
    };
    std::array::from_fn(|system| {
        let same = measured.iter().filter(|(other, _)| work(*other)[system] == work(case)[system]);
        same.flat_map(|(_, samples)| &samples[system]).copied().collect()
    })
}

fn compare(name: &'static str, case: Case, samples: Samples) -> Comparison {
    let rounded = |value: f64| (value * 1e3).round() / 1e3;
    let [platbook, json, served_json, jsonb, served_jsonb] = samples.map(|mut samples| {
        samples.sort_by(f64::total_cmp);
        // A pool can have an even size, where the upper sample alone would favour Platbook.
        let upper = samples.get(samples.len() / 2)?;
        Some(rounded(upper.midpoint(samples[(samples.len() - 1) / 2])))
    });
    let is_rate = case == Case::ManyReaders;
    let better =
        |(json, jsonb): (f64, f64)| if is_rate { json.max(jsonb) } else { json.min(jsonb) };
    let same_job = served_json.zip(served_jsonb).map(better);
    let [ratio, same_job_ratio] = [json.zip(jsonb).map(better), same_job].map(|peer| {
        platbook.zip(peer).map(|(own, peer)| rounded(if is_rate { own / peer } else { peer / own }))
    });
    Comparison { case: name, platbook, json, jsonb, ratio, same_job, same_job_ratio }
}

impl Run<'_> {
    async fn load(&mut self, system: &Reader) -> anyhow::Result<()> {
        for numbers in (0..self.workload.listings()).collect::<Vec<_>>().chunks(BATCH) {
            self.write(system, numbers).await?;
        }
        Ok(())
    }

    async fn write(&mut self, system: &Reader, numbers: &[usize]) -> anyhow::Result<()> {
        let listings = numbers.iter().map(|number| self.workload.update(*number));
        let listings: Vec<Listing> = listings.collect::<anyhow::Result<_>>()?;
        let sink = self.store.sink();
        match system {
            Reader::Platbook(_) => sink.send(0, sink.request(&listings)).await,
            Reader::Postgres(table) | Reader::Gateway(_, table) => table.upsert(&listings).await,
        }
    }

    /// Measures one turn. Returns `None` if the release under test does not support the case.
    async fn sample(&mut self, case: Case, system: &System) -> anyhow::Result<Option<f64>> {
        let (Case::AfterWrite(view) | Case::Uncached(view)) = case else {
            return self.sample_by_id(case, system).await.map(Some);
        };
        let is_uncached = case == Case::Uncached(view);
        // The router fills its cache on the first read, or for a browser on the second.
        for _ in 0..if matches!(system.reader, Reader::Platbook(_)) { 2 } else { 0 } {
            if !self.read_zip(&system.reader, view, is_uncached).await? {
                return Ok(None);
            }
        }
        let (before, began, mut rows) = (system.cpu()?, Instant::now(), 0);
        while rows == 0 || began.elapsed() < self.turn {
            self.read_zip(&system.reader, view, is_uncached).await?;
            rows += self.workload.large_zip_listings();
        }
        Ok(Some(system.cpu()?.saturating_sub(before).as_secs_f64() * 1e6 / rows as f64))
    }

    async fn sample_by_id(&self, case: Case, system: &System) -> anyhow::Result<f64> {
        let (source, listings) = (system.reader.clone(), self.workload.listings());
        let read = move |reader, number: usize| {
            source.clone().get(reader, workload::id(number * 7_919 % listings))
        };
        let before = system.cpu()?;
        let readers = if case == Case::OneReader { 1 } else { READERS };
        let done = read_for(readers, self.turn, read).await?;
        let cpu = system.cpu()?.saturating_sub(before);
        Ok(match case {
            Case::OneReader => cpu.as_secs_f64() * 1e6 / done.reads.max(1) as f64,
            _ => done.reads as f64 / done.took.as_secs_f64(),
        })
    }

    /// Reads the first large ZIP. Returns `false` if the router does not know the view.
    async fn read_zip(
        &mut self,
        system: &Reader,
        view: View,
        is_uncached: bool,
    ) -> anyhow::Result<bool> {
        let (zip, rows) = (workload::large_zip(0).to_string(), self.workload.large_zip_listings());
        self.requests += 1;
        let mut query = Vec::new();
        // Every listing matches, but each limit has its own cached responses.
        let max_price = 1_000_000_000 + self.requests as u64;
        match is_uncached {
            true => query.push(format!("max_price={max_price}")),
            false => self.write(system, &[self.requests * 7_919 % rows]).await?,
        }
        query.extend((view == View::Fields).then(|| format!("fields={}", FIELDS.join(","))));
        let absent = self.requests;
        let new_fields = || format!("fields={},Absent{absent}", FIELDS.join(","));
        query.extend((view == View::NewFields).then(new_fields));
        query.extend((view == View::Summary).then(|| "view=summary".to_string()));
        let found = match system {
            Reader::Postgres(table) => {
                let is_whole = matches!(view, View::Whole | View::Compressed | View::Client);
                table.zip(&zip, is_whole).await?.rows
            }
            Reader::Platbook(_) if view == View::Client => {
                self.store.client().zip(zip).max_price(max_price).collect().await?.len()
            }
            Reader::Platbook(http) | Reader::Gateway(http, _) => {
                let path = format!("/v1/zips/{zip}/listings?{}", query.join("&"));
                let accept =
                    (view == View::Compressed).then_some((header::ACCEPT_ENCODING, BROWSER));
                let response = http.get_with(0, &path, accept).await?;
                if view == View::Summary && response.status == StatusCode::BAD_REQUEST {
                    return Ok(false);
                }
                ensure!(response.status == StatusCode::OK, "{path}: {}", response.status);
                if view == View::Compressed {
                    // The lines of a compressed response cannot be counted.
                    return Ok(true);
                }
                response.seen.rows
            }
        };
        ensure!(found == rows, "{view:?}: received {found} of {rows} listings");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_has_one_figure_for_cases_that_are_the_same_work() {
        let costs = [(View::Whole, 30.0), (View::Client, 20.0), (View::Compressed, 28.0)];
        let measured =
            costs.map(|(view, cost)| (Case::Uncached(view), [cost; 5].map(|one| vec![one])));
        let figures = measured.each_ref().map(|(case, _)| {
            let compared = compare("", *case, pool(*case, &measured));
            [compared.platbook, compared.json, compared.same_job].map(Option::unwrap)
        });
        assert_eq!(figures, [[30.0, 28.0, 25.0], [20.0, 28.0, 25.0], [28.0, 28.0, 28.0]]);
        let pools = CASES.chunk_by(|a, b| a.1.in_postgres() == b.1.in_postgres());
        assert_eq!(pools.map(<[_]>::len).collect::<Vec<_>>(), [2, 3, 1, 3, 1, 1]);
    }

    #[test]
    fn the_ratio_is_against_the_better_peer_and_above_one_for_a_win() {
        let ratios = |case| {
            let samples = [vec![9.0, 2.0, 1.0], vec![4.0], vec![20.0], vec![8.0], vec![10.0]];
            let compared = compare("", case, samples);
            compared.ratio.zip(compared.same_job_ratio)
        };
        assert_eq!(ratios(Case::OneReader), Some((2.0, 5.0)));
        assert_eq!(ratios(Case::ManyReaders), Some((0.25, 0.1)));
        let alone = [vec![1.0], vec![], vec![], vec![], vec![]];
        assert_eq!(compare("", Case::OneReader, alone).ratio, None);
    }
}
