//! `platbook bench feed`: updates that arrive through a queue with latency, into a store that is
//! larger than its memory.
//!
//! Each system is loaded from the [`queue`], and then receives random updates and a reload of the
//! same [`workload`]. The [`meter`] keeps its tables out of the page cache, so that only its own
//! caches hide the disk. PostgreSQL is fed by a [`consumer`] in this process, once for each
//! [`Ordering`]. The [`read_cases`] follow on new servers.

mod case;
mod consumer;
mod meter;
pub(crate) mod paired;
mod queue;
mod read_cases;
mod workload;
mod zip_reads;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::{Process, Program, Scrape};
use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::scratch::Scratch;
use platbook_program::table::{self, Column};
use serde_json::{Map, Value, json};

use self::case::Case;
use self::meter::{Measurement, Meter};
use self::queue::{Phase, Queue};
use self::read_cases::Comparison;
use self::workload::{Traffic, Workload};
use crate::ingest::shown;
use crate::postgres::{Ordering, Postgres, Wal};
use crate::store::Store;
use crate::usage;

const LATENCY: Duration = Duration::from_millis(20);
const HIGH_LATENCY: Duration = Duration::from_millis(50);
/// Each node gets as much memory in total as each PostgreSQL server has for shared buffers.
const MEMORY: (&str, &str) = ("PLATBOOK_MEMORY_MAX", "536870912");
const CACHE_MIB: f64 = 512.0;

/// Arguments of `platbook bench feed`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FeedArgs {
    /// Listings in the store. The default needs 25 GB of disk space with --postgres
    #[arg(long, value_name = "N", default_value_t = 400_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(100..))]
    listings: u32,
    /// Approximate size of each listing, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 10_900)]
    #[arg(value_parser = clap::value_parser!(u32).range(900..=100_000))]
    bytes: u32,
    /// Duration of each main phase, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Percentage of the listings that a reload changes
    #[arg(long, value_name = "PERCENT", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u8).range(0..=100))]
    changed: u8,
    /// Also measure PostgreSQL, using the programs in this directory
    #[arg(long, value_name = "DIR")]
    postgres: Option<PathBuf>,
    /// Measure only this part
    #[arg(long, value_enum, value_name = "PART")]
    only: Option<Part>,
    /// Memory budget and compaction strategy of the nodes
    #[arg(long, value_enum, value_name = "SETTINGS", default_value_t = NodeSettings::Tuned)]
    node_settings: NodeSettings,
    #[command(flatten)]
    case: Case,
    /// Random seed for the generated listings
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Directory for data and logs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// The load, updates and reload from the queue
    Feed,
    /// Reads of a ZIP and by ID, from at most 20,000 listings
    Reads,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
enum NodeSettings {
    /// 512 MiB of memory, like PostgreSQL, and universal compaction
    Tuned,
    /// The defaults, except for 512 MiB of memory
    EqualMemory,
    /// The defaults, which let each node use half of the machine's memory
    Default,
}

impl NodeSettings {
    fn env(self) -> &'static [(&'static str, &'static str)] {
        match self {
            NodeSettings::Tuned => &[MEMORY, ("PLATBOOK_COMPACTION", "universal")],
            NodeSettings::EqualMemory => &[MEMORY],
            NodeSettings::Default => &[],
        }
    }
}

/// The named results of one system, in the order of measurement.
type Figures = Vec<(String, f64)>;

impl FeedArgs {
    fn load(&self) -> Phase {
        let (messages_max, duration_max) = (self.listings.into(), Duration::MAX);
        Phase { traffic: Traffic::Reload(0.0), latency: LATENCY, messages_max, duration_max }
    }

    fn updates(&self) -> Phase {
        let duration_max = Duration::from_secs(self.seconds);
        let traffic = self.case.updates(Traffic::Updates);
        Phase { traffic, latency: LATENCY, messages_max: u64::MAX, duration_max }
    }

    fn reload(&self) -> Phase {
        Phase { traffic: Traffic::Reload(f64::from(self.changed) / 100.0), ..self.updates() }
    }

    fn scratch(&self, name: &str) -> anyhow::Result<Scratch> {
        let wanted = self.data.as_ref().map(|dir| dir.join(name));
        Scratch::make("platbook-bench-", wanted.as_deref())
    }
}

pub(crate) async fn run(args: FeedArgs) -> anyhow::Result<()> {
    args.postgres.as_deref().map_or(Ok(()), Postgres::check)?;
    let workload = || Workload::try_new(args.seed, args.listings as usize, args.bytes as usize);
    let (mut own, mut peers, mut reads) = (Figures::new(), <[Figures; 2]>::default(), Vec::new());
    if args.only != Some(Part::Reads) {
        own = measure_platbook(&args, args.scratch("platbook")?.path(), workload()?).await?;
        if let Some(bin) = &args.postgres {
            let kinds = [("postgres", Ordering::Modified), ("postgres-same-job", Ordering::Sent)];
            for (peer, (name, ordering)) in peers.iter_mut().zip(kinds) {
                let dir = args.scratch(name)?;
                *peer = measure_postgres(&args, bin, ordering, dir.path(), workload()?).await?;
            }
        }
    }
    if args.only != Some(Part::Feed) {
        reads = read_cases::measure(&args, args.scratch("reads")?.path()).await?;
    }
    if args.node_settings == NodeSettings::Default {
        tracing::warn!(
            "the nodes may cache all data; to compare with PostgreSQL, use --node-settings \
             equal-memory"
        );
    } else if own.iter().any(|(name, mib)| name == "table_mib" && *mib < CACHE_MIB) {
        tracing::warn!("the data fits in memory, unlike production data; raise --listings");
    }
    publish(&args, &own, &peers, &reads)
}

fn record(figures: &mut Figures, phase: &str, measured: Measurement) {
    let values = [
        ("per_second", Some(measured.per_second)),
        ("settled_per_second", Some(measured.settled_per_second)),
        ("server_cpu_us", Some(measured.server_cpu_us)),
        ("router_cpu_us", Some(measured.router_cpu_us).filter(|cpu| *cpu > 0.0)),
        ("consumer_cpu_us", Some(measured.consumer_cpu_us)),
        ("disk_reads", measured.disk.map(|(reads, _)| reads)),
        ("disk_bytes_written", measured.disk.map(|(_, bytes)| bytes)),
    ];
    figures.extend(
        values.iter().filter_map(|(name, value)| Some((format!("{phase}_{name}"), (*value)?))),
    );
}

async fn measure_platbook(
    args: &FeedArgs,
    dir: &Path,
    workload: Workload,
) -> anyhow::Result<Figures> {
    tracing::info!("measuring Platbook");
    let rows = workload.large_zip_listings();
    let queue = Queue::start(workload).await?;
    let env = args.case.env(args.node_settings, args.listings as usize);
    let store = Store::start_with_env(dir, args.case.shards(), &env).await?;
    let ingester = start_ingester(&store, &queue, dir, &free_addresses(1)?[0])?;
    let meter =
        Meter { queue: &queue, servers: store.servers(dir), consumer: Some(ingester.pid()) };
    let mut figures = Figures::new();
    record(&mut figures, "load", meter.measure("load", args.load()).await?);
    // Each listing has a register and the metadata of a row.
    let cached = node_metrics(&store).await?.sum("platbook_store_ordering_cache_keys", "");
    figures
        .push(("load_cached_keys_percent".to_string(), 50.0 * cached / f64::from(args.listings)));
    for (name, phase) in [("update", args.updates()), ("reload", args.reload())] {
        let before = node_metrics(&store).await?;
        let measured = meter.measure(name, phase).await?;
        record(&mut figures, name, measured);
        let after = node_metrics(&store).await?;
        let grown = |metric| after.sum(metric, "") - before.sum(metric, "");
        let logged = grown("platbook_log_bytes_total") / measured.messages;
        figures.push((format!("{name}_log_bytes"), logged));
        let hits = grown("platbook_store_ordering_cache_hits_total");
        let lookups = hits + grown("platbook_store_ordering_cache_misses_total");
        figures.push((format!("{name}_cache_hit_percent"), 100.0 * hits / lookups.max(1.0)));
    }
    let short = Phase { duration_max: args.updates().duration_max / 6, ..args.updates() };
    let mut rates = [0.0; 2];
    for at in [0, 1, 1, 0] {
        let latency = [Duration::ZERO, HIGH_LATENCY][at];
        rates[at] += meter.rate(Phase { latency, ..short }).await?;
    }
    figures.push(("update_rate_at_50_ms_relative_to_0_ms".to_string(), rates[1] / rates[0]));
    let mixed = Phase { duration_max: args.updates().duration_max / 2, ..args.updates() };
    let reads = zip_reads::rate(&store, Instant::now() + mixed.duration_max);
    let (updates, reads) = tokio::try_join!(meter.rate(mixed), reads)?;
    figures.push(("mixed_updates_per_second".to_string(), updates));
    figures.push(("mixed_gzip_zips_per_second".to_string(), reads));
    let reads = zip_reads::latency_ms(&store, mixed.duration_max);
    let (updates, busy) = tokio::try_join!(meter.rate(mixed), reads)?;
    let idle = meter.evicting(zip_reads::latency_ms(&store, mixed.duration_max / 2)).await?;
    figures.push(("zip_uncached_idle_ms".to_string(), idle));
    figures.push(("zip_uncached_during_updates_ms".to_string(), busy));
    figures.push(("updates_per_second_during_uncached_zips".to_string(), updates));
    zip_reads::costs(&store, rows, (args.seconds as usize / 3).max(2), &mut figures).await?;
    let peaks = store.cluster.nodes.iter().map(|node| Ok(usage::of(node.pid())?.peak_bytes));
    let peak = peaks.collect::<anyhow::Result<Vec<u64>>>()?.into_iter().max().unwrap_or(0);
    figures.push(("node_peak_memory_mib".to_string(), (peak >> 20) as f64));
    figures.push(("table_mib".to_string(), (meter.servers.state_bytes() >> 20) as f64 / 3.0));
    let mut listings = 0;
    for zip in 0..workload::LARGE_ZIPS {
        let zip = workload::large_zip(zip).to_string();
        listings += store.client().zip(zip).limit(1).stream().await?.count().unwrap_or(0);
    }
    ensure!(
        listings == (rows * workload::LARGE_ZIPS) as u64,
        "the large ZIPs have {listings} rows"
    );
    drop(ingester);
    store.cluster.stop().await?;
    Ok(figures)
}

fn start_ingester(
    store: &Store,
    queue: &Queue,
    dir: &Path,
    listen: &str,
) -> anyhow::Result<Process> {
    let router = format!("http://{}", store.router_address);
    let args = [
        "ingest",
        "--router",
        &router,
        "--queue-url",
        &queue.url,
        "--listen",
        listen,
        "--no-sign-request",
    ];
    Ok(Process::start(Program {
        name: "bench-ingest".to_string(),
        binary: store.cluster.router.binary().to_owned(),
        args: args.map(Into::into).to_vec(),
        env: Vec::new(),
        logs: dir.join("logs"),
    })?)
}

/// Returns the metrics of the first node, which has a replica of every shard.
async fn node_metrics(store: &Store) -> anyhow::Result<Scrape> {
    Ok(Scrape::of(&store.cluster.node_addresses[0]).await?)
}

async fn measure_postgres(
    args: &FeedArgs,
    bin: &Path,
    ordering: Ordering,
    dir: &Path,
    workload: Workload,
) -> anyhow::Result<Figures> {
    tracing::info!(?ordering, "measuring PostgreSQL");
    let queue = Queue::start(workload).await?;
    let postgres = Postgres::start(bin, dir, Wal::Replica).await?;
    let meter = Meter { queue: &queue, servers: postgres.servers(), consumer: None };
    let phases = async {
        let mut figures = Figures::new();
        for (name, phase) in
            [("load", args.load()), ("update", args.updates()), ("reload", args.reload())]
        {
            let began = now_ms();
            let measured = meter.measure(name, phase).await?;
            record(&mut figures, name, measured);
            if (ordering, name) == (Ordering::Sent, "reload") {
                let sql = format!("SELECT count(*) FROM feed WHERE sent >= {began}");
                let rows = postgres.query(&sql).await?.concat().concat();
                let expected = measured.messages.min(args.listings.into());
                ensure!(
                    rows == expected.to_string(),
                    "{rows} of {expected} send times were stored"
                );
            }
        }
        figures.push(("table_mib".to_string(), (meter.servers.state_bytes() >> 20) as f64 / 3.0));
        let rows = postgres.query("SELECT count(*) FROM feed").await?.concat().concat();
        ensure!(rows == args.listings.to_string(), "PostgreSQL has {rows} rows");
        Ok(figures)
    };
    let figures = tokio::select! {
        figures = phases => figures,
        ended = consumer::consume(&postgres, ordering, &queue.url) => match ended {
            Ok(()) => bail!("the consumer has stopped"),
            Err(error) => Err(error),
        },
    };
    postgres.stop().await?;
    figures
}

const COLUMNS: [Column; 4] = [
    table::text("FIGURE", 44),
    table::number("PLATBOOK", 12),
    table::number("POSTGRESQL", 12),
    table::number("SAME JOB", 12),
];

const READ_COLUMNS: [Column; 7] = [
    table::text("READ", 32),
    table::number("PLATBOOK", 10),
    table::number("JSON", 10),
    table::number("JSONB", 10),
    table::number("RATIO", 6),
    table::number("SAME JOB", 10),
    table::number("RATIO", 6),
];

fn print_reads(reads: &[Comparison]) -> anyhow::Result<()> {
    if reads.is_empty() {
        return Ok(());
    }
    output::line(&table::head(&READ_COLUMNS))?;
    for Comparison { case, platbook, json, jsonb, ratio, same_job, same_job_ratio } in reads {
        let cells = [platbook, json, jsonb, ratio, same_job, same_job_ratio]
            .map(|value| value.map(shown).unwrap_or_default());
        output::line(&table::row(&READ_COLUMNS, [(*case).to_string()].into_iter().chain(cells)))?;
    }
    output::line(
        "\nCosts are per listing. JSON and JSONB are PostgreSQL's column types (--postgres), and \
         SAME JOB is the better one behind an HTTP server. A ratio above 1 favours Platbook.\n",
    )
}

fn publish(
    args: &FeedArgs,
    own: &Figures,
    [peer, same_job]: &[Figures; 2],
    reads: &[Comparison],
) -> anyhow::Result<()> {
    let object = |figures: &Figures| -> Map<String, Value> {
        figures
            .iter()
            .map(|(name, value)| (name.clone(), json!((value * 1e3).round() / 1e3)))
            .collect()
    };
    let report = json!({
        "version": env!("CARGO_PKG_VERSION"), "optimised": !cfg!(debug_assertions),
        "listings": args.listings, "listing_bytes": args.bytes, "seconds": args.seconds,
        "changed_percent": args.changed, "platbook": object(own), "postgresql": object(peer),
        "postgresql_same_job": object(same_job), "reads": reads,
        "node_settings": args.node_settings, "case": args.case,
    });
    match args.output.format() {
        Format::Json => output::line(&serde_json::to_string_pretty(&report)?),
        Format::Ndjson => output::line(&report.to_string()),
        Format::Table if own.is_empty() => print_reads(reads),
        Format::Table => {
            print_reads(reads)?;
            output::line(&table::head(&COLUMNS))?;
            for (name, value) in own {
                let [peer, same_job] = ["postgresql", "postgresql_same_job"]
                    .map(|system| report[system][name].as_f64().map(shown).unwrap_or_default());
                output::line(&table::row(&COLUMNS, [name.clone(), shown(*value), peer, same_job]))?;
            }
            output::line(
                "\nCosts are per message. Disk and log figures are also per replica. Server CPU \
                 includes the router. SAME JOB is PostgreSQL that also records when an unchanged \
                 listing was sent.",
            )
        }
    }
}
