//! `platbook plan`: sizes the store and its services for a workload, or estimates the capacity of a
//! given cluster.

mod bill;
mod estimate;
mod inputs;
mod model;
mod quantity;
mod report;
mod sources;
mod system;
mod warnings;

use std::path::PathBuf;

use anyhow::ensure;
use clap::{Args, FromArgMatches};
use platbook_node::default_log_bytes;
use serde_json::{Value, json};

use self::bill::Prices;
use self::estimate::{Cluster, History, Plan};
use self::inputs::{Costs, Inputs};
use self::model::{Bottleneck, Machine, Workload};
use self::system::{Audience, DAY_SECONDS, Emails, Node, Server, System, ZipFormat, ZipReads};
use self::system::{RETENTION_HOURS, SERVER_RETENTION_HOURS};
use crate::output::{self, Format, OutputArgs};
use crate::servers::Strategy;

const HOUR_SECONDS: f64 = 3_600.0;
/// The default of a node's `--log-retention-hours`.
const DEFAULT_LOG_SECONDS: f64 = 24.0 * HOUR_SECONDS;

/// The ZIP codes of the United States, and their average size with 200 million listings.
const ZIPS_MAX: f64 = 41_000.0;
const LISTINGS_PER_ZIP: f64 = 4_878.0;
/// The design target is 1,000 ZIP reads per second with 200 million listings.
const LISTINGS_PER_ZIP_READ: f64 = 200_000.0;
/// The United States has an estimated 70,000 market events a day; see `docs/reference/plan.md`.
const EVENTS_PER_MILLION_LISTINGS: f64 = 350.0;

/// Arguments of `platbook plan`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("load").required(true))]
pub(crate) struct PlanArgs {
    // This comes first, because parsing the other fields removes their text.
    #[command(flatten)]
    dotted: warnings::Dotted,
    /// Number of listings, such as 200M
    #[arg(long, value_name = "N", value_parser = quantity::count, group = "load")]
    listings: Option<f64>,
    /// Size one server that runs everything, instead of a cluster; this plan has no bill
    #[arg(long, conflicts_with_all = ["nodes", "log_hours", "node_price", "price"])]
    serve: bool,
    /// Messages per second in a burst, such as 16667/s
    #[arg(long, value_name = "N/s", value_parser = parse_feed_rate, default_value = "1/s")]
    rate: f64,
    /// Messages per day, for the bill and the warehouse's growth [default: --rate for a tenth of
    /// the day]
    #[arg(long, value_name = "N", value_parser = quantity::count, conflicts_with = "nodes")]
    daily: Option<f64>,
    /// Percentage of the messages that change their listing; use about 2 to size for a reload
    #[arg(long, value_name = "PERCENT", default_value_t = 100)]
    #[arg(value_parser = quantity::percent)]
    rate_changed: u32,
    /// New listings and changes of price or status per day [default: 350 per million listings]
    #[arg(long, value_name = "N", value_parser = quantity::count)]
    events: Option<f64>,
    /// Peak reads of a whole ZIP per second [default: one per 200,000 of --listings]
    #[arg(long, value_name = "N/s", value_parser = quantity::rate)]
    zip_reads: Option<f64>,
    /// Format in which ZIPs are read [default: frames, or json with --zip-reads]
    #[arg(long, value_enum, value_name = "FORMAT")]
    zip_format: Option<ZipFormat>,
    /// Average number of listings in a ZIP that is read
    #[arg(long, value_name = "N", value_parser = quantity::count, default_value = "5000")]
    zip_listings: f64,
    /// Percentage of the ZIP reads that find the ZIP in the router's cache
    #[arg(long, value_name = "PERCENT", default_value_t = 0)]
    #[arg(value_parser = quantity::percent)]
    zip_cached: u32,
    /// Number of users, such as 100M
    #[arg(long, value_name = "N", value_parser = quantity::count, default_value = "0")]
    users: f64,
    /// Peak requests per second from all users [default: one per 40,000 users]
    #[arg(long, value_name = "N/s", value_parser = quantity::rate)]
    requests: Option<f64>,
    /// Average number of saved searches per user
    #[arg(long, value_name = "N", value_parser = quantity::count, default_value = "1")]
    searches: f64,
    /// Number of ZIPs that the saved searches are spread over [default: one per 4,878 listings, up
    /// to 41,000]
    #[arg(long, value_name = "N", value_parser = quantity::count)]
    zips: Option<f64>,
    /// Average number of emails per user and day, or `auto` to derive them from --events
    #[arg(long, value_name = "N", value_parser = parse_emails, default_value = "1")]
    emails: Emails,
    /// Total JSON size of historical snapshots to import into the warehouse, such as 800TB
    #[arg(long, value_name = "BYTES", value_parser = quantity::bytes)]
    history: Option<f64>,
    /// Hours for which the warehouse's derived tables keep replaced files [default: 168, or 24 with
    /// --serve]
    #[arg(long, value_name = "HOURS")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(RETENTION_HOURS)))]
    derived_retention_hours: Option<u32>,
    /// Size the log to retain this many hours of changes at --rate, adding nodes if necessary
    /// [default: the log takes a tenth of the disk]
    #[arg(long, value_name = "HOURS", conflicts_with = "nodes")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=8_760))]
    log_hours: Option<u32>,
    /// Estimate the capacity of this many nodes instead
    #[arg(long, value_name = "N", group = "load", conflicts_with_all = ["rate", "history"])]
    #[arg(value_parser = clap::value_parser!(u32).range(3..=100_000))]
    nodes: Option<u32>,
    /// Average JSON size of a listing
    #[arg(long, value_name = "BYTES", value_parser = quantity::bytes, default_value = "10KB")]
    bytes: f64,
    /// CPU cores per machine
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=4_096))]
    cores: u32,
    /// Memory per machine
    #[arg(long, value_name = "BYTES", value_parser = quantity::bytes, default_value = "128GB")]
    memory: f64,
    /// Disk capacity per machine
    #[arg(long, value_name = "BYTES", value_parser = quantity::bytes, default_value = "2TB")]
    disk: f64,
    /// Disk write throughput per machine
    #[arg(long, value_name = "BYTES/s", default_value = "500M")]
    #[arg(value_parser = quantity::throughput)]
    disk_writes: f64,
    /// Disk operations per second and machine
    #[arg(long, value_name = "N", default_value_t = 12_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    disk_iops: u32,
    /// Compaction strategy of the nodes
    #[arg(long, value_enum, default_value_t = Strategy::Leveled)]
    compaction: Strategy,
    /// Network bandwidth per machine
    #[arg(long, value_name = "BYTES/s", default_value = "1.25G")]
    #[arg(value_parser = quantity::throughput)]
    network: f64,
    /// Monthly cost of a machine
    #[arg(long, value_name = "DOLLARS", value_parser = quantity::dollars, default_value_t = 1_000)]
    node_price: u32,
    /// Percentage of listings that change between the snapshots of --history; for a reload, see
    /// --rate-changed
    #[arg(long, value_name = "PERCENT", default_value_t = 2)]
    #[arg(value_parser = quantity::percent)]
    changed: u32,
    /// Monthly cost of 1 GB of warehouse or backup storage
    #[arg(long, value_name = "DOLLARS", value_parser = quantity::price, default_value_t = 0.023)]
    price: f64,
    /// JSON object that replaces inputs of the services, such as {"flagged_share": 0.05}
    #[arg(long, value_name = "FILE")]
    costs: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

fn parse_feed_rate(text: &str) -> Result<f64, String> {
    quantity::rate(text).map_err(|error| format!("{error}; for messages per day, use --daily"))
}

fn parse_emails(text: &str) -> Result<Emails, String> {
    if text == "auto" {
        return Ok(Emails::FromEvents);
    }
    let expected = "expected the emails per user and day, such as 0.5 (or give `auto`)";
    quantity::count(text).map(Emails::PerDay).map_err(|_| expected.to_string())
}

/// Prints the estimate with the measurements and assumptions behind it.
pub(crate) fn run(args: &PlanArgs) -> anyhow::Result<()> {
    ensure!(args.bytes >= 1.0, "--bytes must be at least 1");
    for (flag, size, example) in [
        ("--memory", args.memory, "128GB"),
        ("--disk", args.disk, "2TB"),
        ("--disk-writes", args.disk_writes, "500MB/s"),
        ("--network", args.network, "1.25GB/s"),
    ] {
        ensure!(size >= 1e6, "{flag} must be at least 1M; give a unit, as in {example}");
    }
    ensure!(args.zips.is_none_or(|zips| zips >= 1.0), "--zips must be at least 1");
    ensure!(
        args.price.is_finite() && args.price >= 0.0,
        "--price must be a finite, non-negative number"
    );
    if let Some(daily) = args.daily {
        let least = (daily / DAY_SECONDS).ceil();
        ensure!(daily <= args.rate * DAY_SECONDS, "--daily needs a --rate of at least {least}/s");
    }
    let cost = Costs::load(args.costs.as_deref())?;
    let format = args.output.format();
    let fields = match (args.serve, format) {
        (true, Format::Table) => return report::server(&server_plan(args, &cost)?),
        (false, Format::Table) => return report::cluster(&cluster_plan(args, &cost)?),
        (true, _) => serde_json::to_value(server_plan(args, &cost)?)?,
        (false, _) => serde_json::to_value(cluster_plan(args, &cost)?)?,
    };
    match format {
        Format::Json => output::line(&serde_json::to_string_pretty(&fields)?),
        Format::Ndjson | Format::Table => output::line(&fields.to_string()),
    }
}

fn machine(args: &PlanArgs) -> Machine {
    Machine {
        cores: args.cores.into(),
        memory_bytes: args.memory,
        disk_bytes: args.disk,
        disk_rate: args.disk_writes,
        disk_iops: args.disk_iops.into(),
        network_rate: args.network,
        compaction: args.compaction,
    }
}

fn workload(args: &PlanArgs) -> Workload {
    Workload {
        listings: args.listings.unwrap_or_default(),
        rate: args.rate,
        changed: f64::from(args.rate_changed) / 100.0,
        bytes: args.bytes,
        log_seconds: f64::from(args.log_hours.unwrap_or(0)) * HOUR_SECONDS,
    }
}

fn system(args: &PlanArgs, cost: &Costs, workload: Workload, nodes: u64) -> System {
    let machine = machine(args);
    let usual_events = workload.listings / 1e6 * EVENTS_PER_MILLION_LISTINGS;
    let usual_retention = if args.serve { SERVER_RETENTION_HOURS } else { RETENTION_HOURS };
    System {
        workload,
        audience: audience(args, cost),
        zip_reads: zip_reads(args),
        machine,
        cost: *cost,
        shards: workload.shards(machine.cores * nodes as f64) as f64,
        zips: args.zips.unwrap_or((workload.listings / LISTINGS_PER_ZIP).min(ZIPS_MAX)).max(1.0),
        feed_share_of_peak: match args.daily {
            Some(daily) if workload.rate > 0.0 => daily / (workload.rate * DAY_SECONDS),
            Some(_) | None => cost.average_share_of_peak,
        },
        market_events_per_day: args.events.unwrap_or(usual_events),
        warehouse_bytes: warehouse_bytes(args, &workload),
        derived_retention_hours: args.derived_retention_hours.unwrap_or(usual_retention).into(),
    }
}

/// Returns the workload, the number of nodes and what limits them. The user gives one of the two.
fn store(args: &PlanArgs) -> (Workload, u64, Bottleneck) {
    let machine = machine(args);
    let given = workload(args);
    if let Some(nodes) = args.nodes {
        let (most, limit) = Workload::capacity(given.bytes, given.changed, nodes.into(), &machine);
        return (most, nodes.into(), limit);
    }
    let (nodes, limit) = given.nodes(&machine);
    match zip_reads(args).nodes(&given, &machine) {
        more if more > nodes => (given, more, Bottleneck::Network),
        _ => (given, nodes, limit),
    }
}

fn server_plan(args: &PlanArgs, cost: &Costs) -> anyhow::Result<Plan<Server>> {
    let system = system(args, cost, workload(args), 1);
    let (inputs, warnings) = (sourced_inputs(args, &system)?, warnings::of(args, &system));
    Ok(Plan::new(&system, system.server(), system.server_limits(), inputs, warnings))
}

fn cluster_plan(args: &PlanArgs, cost: &Costs) -> anyhow::Result<Plan<Cluster>> {
    let (workload, nodes, limit) = store(args);
    let system = system(args, cost, workload, nodes);
    let System { machine, zip_reads, .. } = system;
    let idle_cores = nodes as f64 * cost.idle_cores_per_node;
    let components = system.components();
    let routers = components[0].replicas;
    let listings_per_node = workload.listings * model::COPIES / nodes as f64;
    let table_bytes = workload.copy_bytes() * model::COPIES * machine.space_factor();
    let (log_bytes, log_seconds) = log_size(&workload, nodes, &machine);
    let node = Node {
        memory_bytes: model::NODE_BYTES + listings_per_node * model::MEMORY_PER_LISTING,
        network_rate: zip_reads.node_bytes_per_second(&workload) / nodes as f64,
    };
    let limits = system.limits(node, &components);
    let prices = Prices { machine: args.node_price.into(), stored_gb: args.price };
    let bill = bill::items(&system, nodes, &components, prices);
    let feed_rate = workload.rate * workload.bytes + workload.log_rate();
    let cluster = Cluster {
        nodes,
        limited_by: limit.name(),
        routers,
        shards: system.shards as u64,
        disk_bytes_per_node: (table_bytes / nodes as f64).round(),
        log_bytes_per_node: log_bytes,
        log_window_seconds: log_seconds.round(),
        memory_bytes_per_node: node.memory_bytes.round(),
        dollars_a_month: nodes.saturating_add(routers).saturating_mul(args.node_price.into()),
        network_bytes_per_second: (feed_rate + zip_reads.bytes_per_second(&workload, cost)).round(),
        cpu_us_per_change: workload.change_us(),
        full_load_seconds: workload.load_seconds(nodes as f64, &machine).round(),
        node_cores: workload.node_cores() + system.batch_cores() + idle_cores,
        alerts_log_text_days: system.log_text_days(),
        smtp_connections: system.smtp_connections(),
        alerts_smtp_connections: system.smtp_connections_each(system.alerts().replicas),
        backup_bytes_per_month: system.backup_bytes_per_month().round(),
        warehouse_bytes_per_month: system.warehouse_bytes_per_month().round(),
        derived_bytes: system.derived_bytes().round(),
        derived_bytes_per_month: system.derived_bytes_per_month().round(),
        components,
        total_dollars_a_month: bill.iter().map(|item| item.dollars_a_month).sum(),
        bill,
        history: history_bytes(args, &workload).map(|bytes| History {
            bytes: bytes.round(),
            dollars_a_month: (bytes / 1e9 * args.price).round(),
        }),
    };
    let (inputs, warnings) = (sourced_inputs(args, &system)?, warnings::of(args, &system));
    Ok(Plan::new(&system, cluster, limits, inputs, warnings))
}

/// Returns the stored size of `--history`.
fn history_bytes(args: &PlanArgs, workload: &Workload) -> Option<f64> {
    let (history, first) = (args.history?, workload.listings * workload.bytes);
    let changed = (history - first).max(0.0) * f64::from(args.changed) / 100.0;
    Some((first.min(history) + changed) * model::WAREHOUSE_RATIO)
}

/// The warehouse holds every current listing, however small the history is.
fn warehouse_bytes(args: &PlanArgs, workload: &Workload) -> f64 {
    let current = workload.listings * workload.bytes * model::WAREHOUSE_RATIO;
    history_bytes(args, workload).unwrap_or_default().max(current)
}

fn zip_reads(args: &PlanArgs) -> ZipReads {
    let usual = args.listings.unwrap_or_default() / LISTINGS_PER_ZIP_READ;
    // A rate that the user gives is one of uncompressed reads.
    let format = if args.zip_reads.is_some() { ZipFormat::Json } else { ZipFormat::Frames };
    ZipReads {
        format: args.zip_format.unwrap_or(format),
        per_second: args.zip_reads.unwrap_or(usual),
        listings: args.zip_listings.min(args.listings.unwrap_or(f64::MAX)),
        cached: f64::from(args.zip_cached) / 100.0,
    }
}

fn audience(args: &PlanArgs, cost: &Costs) -> Audience {
    Audience {
        users: args.users,
        requests: args.requests.unwrap_or(args.users / cost.users_per_request_per_second),
        searches_per_user: args.searches,
        emails: args.emails,
    }
}

fn inputs(args: &PlanArgs, system: &System) -> Inputs {
    let mut all = Inputs { measured: measured(&system.machine), assumed: assumed(args, system) };
    system.cost.describe(&mut all);
    all
}

/// Returns the inputs that a workload of the same size has if the user gives no other.
fn default_inputs(args: &PlanArgs, given: &System) -> anyhow::Result<Inputs> {
    let command = PlanArgs::augment_args(clap::Command::new("plan"));
    let flags = command.try_get_matches_from(["plan", "--listings=0"])?;
    let defaults = PlanArgs::from_arg_matches(&flags)?;
    let usual = PlanArgs { listings: args.listings, serve: args.serve, ..defaults };
    Ok(inputs(&usual, &system(&usual, &Costs::load(None)?, given.workload, 1)))
}

/// Returns the inputs, and the source of each assumption.
fn sourced_inputs(args: &PlanArgs, system: &System) -> anyhow::Result<(Inputs, Value)> {
    let inputs = inputs(args, system);
    let mut sources = sources::by_input(&inputs.assumed, &default_inputs(args, system)?.assumed);
    if matches!(args.emails, Emails::FromEvents) {
        sources["emails_per_user_and_day"] = "derived from the events".into();
    }
    if args.requests.is_some() {
        sources["users_per_request_per_second"] = "unused with --requests".into();
    }
    if args.nodes.is_some() && args.zip_reads.is_none() {
        sources["zip_reads_per_second"] = "none are assumed with --nodes".into();
    }
    Ok((inputs, sources))
}

/// Returns each node's `--log-bytes-max`, and the seconds of changes that the log then retains.
fn log_size(workload: &Workload, nodes: u64, machine: &Machine) -> (u64, f64) {
    let rate = workload.log_rate() / nodes as f64;
    // A node keeps its default log within a quarter of a small disk.
    let quarter = machine.disk_bytes as u64 / 4;
    if workload.log_seconds > 0.0 {
        let smallest = default_log_bytes(0).min(quarter);
        return (smallest.max((rate * workload.log_seconds).ceil() as u64), workload.log_seconds);
    }
    let bytes = default_log_bytes(machine.disk_bytes as u64).min(quarter);
    (bytes, (bytes as f64 / rate).min(DEFAULT_LOG_SECONDS))
}

/// Returns the measured inputs of the model, which `docs/reference/plan.md` explains.
fn measured(machine: &Machine) -> Value {
    json!({
        "router_us_per_listing": model::ROUTER_US.0,
        "router_us_per_kb": model::ROUTER_US.1,
        "copy_us_per_listing": model::COPY_US.0,
        "copy_us_per_kb": model::COPY_US.1,
        "router_us_per_feed_change": model::FEED_CHANGE_US.0,
        "copy_us_per_feed_change": model::FEED_CHANGE_US.1,
        "router_us_per_unchanged_message": model::FEED_UNCHANGED_US.0,
        "copy_us_per_unchanged_message": model::FEED_UNCHANGED_US.1,
        "table_bytes_per_raw_byte": model::TABLE_RATIO,
        "log_bytes_per_raw_byte": model::COMPRESSED_RATIO,
        "disk_reads_per_change": model::READS_PER_CHANGE,
        "disk_reads_per_unchanged_message": model::READS_PER_UNCHANGED,
        "write_amplification": machine.rewrites(),
        "space_amplification": machine.space_factor(),
        "warehouse_bytes_per_raw_byte": model::WAREHOUSE_RATIO,
    })
}

fn assumed(args: &PlanArgs, system: &System) -> Value {
    json!({
        "listing_bytes": args.bytes,
        "cores": args.cores,
        "memory_bytes": args.memory,
        "disk_bytes": args.disk,
        "disk_bytes_per_second": args.disk_writes,
        "disk_operations_per_second": args.disk_iops,
        "changed_percent_of_messages": args.rate_changed,
        "network_bytes_per_second": args.network,
        "changed_percent_of_a_copy": args.changed,
        "dollars_a_month_per_gb": args.price,
        "saved_searches_per_user": args.searches,
        "emails_per_user_and_day": system.emails_per_user_day(),
        "messages_per_day":
            (system.workload.rate * DAY_SECONDS * system.feed_share_of_peak).round(),
        "market_events_per_day": system.market_events_per_day,
        "derived_retention_hours": system.derived_retention_hours,
        "zips": system.zips.round(),
        "zip_reads_per_second": system.zip_reads.per_second,
        "zip_listings": system.zip_reads.listings,
        "zip_cached_percent": args.zip_cached,
        "bytes_per_unchanged_message": model::UNCHANGED_BYTES,
        "metadata_bytes_per_listing": model::METADATA_BYTES,
        "copies": model::COPIES,
        "index_bytes_per_listing": model::INDEX_BYTES,
        "dollars_a_month_per_machine": args.node_price,
        "used_share_of_a_machine": model::UTILIZATION,
        "times_that_tables_are_written_again": system.machine.rewrites(),
    })
}
