//! The result of `platbook plan`. The field names are those of its JSON output.

use serde::Serialize;
use serde_json::Value;

use super::bill::Item;
use super::inputs::Inputs;
use super::system::{Component, Limit, System, ZipFormat, ZipReads, fits};

/// An estimate whose size `S` is that of a [`Cluster`] or of one server.
#[derive(Serialize)]
pub(super) struct Plan<S> {
    #[serde(flatten)]
    pub(super) size: S,
    #[serde(flatten)]
    demand: Demand,
    pub(super) fits: bool,
    /// These start with the highest load.
    pub(super) limits: Vec<Limit>,
    pub(super) first_bottleneck: Limit,
    pub(super) warnings: Vec<String>,
    #[serde(flatten)]
    inputs: Inputs,
    /// The source of each assumed input, by its name.
    sources: Value,
}

/// The size and the cost of a cluster.
#[derive(Serialize)]
pub(super) struct Cluster {
    pub(super) nodes: u64,
    pub(super) limited_by: &'static str,
    pub(super) routers: u64,
    pub(super) shards: u64,
    /// The tables alone, without the log.
    pub(super) disk_bytes_per_node: f64,
    pub(super) log_bytes_per_node: u64,
    pub(super) log_window_seconds: f64,
    pub(super) memory_bytes_per_node: f64,
    /// The cost of the nodes and routers alone.
    pub(super) dollars_a_month: u64,
    pub(super) network_bytes_per_second: f64,
    pub(super) cpu_us_per_change: f64,
    pub(super) full_load_seconds: f64,
    pub(super) node_cores: f64,
    pub(super) alerts_log_text_days: u8,
    pub(super) smtp_connections: u64,
    pub(super) alerts_smtp_connections: u64,
    pub(super) backup_bytes_per_month: f64,
    pub(super) warehouse_bytes_per_month: f64,
    /// The derived tables, with the replaced files that they keep.
    pub(super) derived_bytes: f64,
    pub(super) derived_bytes_per_month: f64,
    pub(super) components: Vec<Component>,
    pub(super) bill: Vec<Item>,
    pub(super) total_dollars_a_month: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) history: Option<History>,
}

/// The stored size and the cost of `--history`.
#[derive(Serialize)]
pub(super) struct History {
    pub(super) bytes: f64,
    pub(super) dollars_a_month: f64,
}

/// The demand at the peak.
#[derive(Serialize)]
struct Demand {
    listings: f64,
    messages_per_second: f64,
    changes_per_second: f64,
    users: f64,
    requests_per_second: f64,
    events_per_second: f64,
    matches_per_second: f64,
    emails_per_second: f64,
    listings_shown_per_second: f64,
    searches_per_zip: f64,
    day: Day,
    #[serde(skip_serializing_if = "Option::is_none")]
    zip_reads: Option<Reads>,
}

/// The totals of a day.
#[derive(Serialize)]
struct Day {
    changes: f64,
    events: f64,
    emails: f64,
    digests_from_events: f64,
    emails_from_events: f64,
}

/// The reads of whole ZIPs.
#[derive(Serialize)]
struct Reads {
    per_second: f64,
    listings: f64,
    format: ZipFormat,
    response_bytes: f64,
    cached_percent: f64,
    cache_bytes_per_router: f64,
    router_links_filled: f64,
}

impl<S> Plan<S> {
    /// `limits` must not be empty.
    pub(super) fn new(
        system: &System,
        size: S,
        limits: Vec<Limit>,
        (inputs, sources): (Inputs, Value),
        warnings: Vec<String>,
    ) -> Plan<S> {
        Plan {
            size,
            demand: Demand::of(system),
            fits: fits(&limits),
            first_bottleneck: limits[0].clone(),
            limits,
            warnings,
            inputs,
            sources,
        }
    }
}

/// A small installation has less than one email or request per second, but not none.
fn whole_or_small(value: f64) -> f64 {
    let scale = if value < 1.0 { 1_000.0 } else { 1.0 };
    (value * scale).round() / scale
}

impl Demand {
    fn of(system: &System) -> Demand {
        let ZipReads { per_second, listings, cached, format } = system.zip_reads;
        Demand {
            listings: whole_or_small(system.workload.listings),
            messages_per_second: whole_or_small(system.workload.rate),
            changes_per_second: whole_or_small(system.workload.changes()),
            users: whole_or_small(system.audience.users),
            requests_per_second: whole_or_small(system.audience.requests),
            events_per_second: whole_or_small(system.events()),
            matches_per_second: whole_or_small(system.matches()),
            emails_per_second: whole_or_small(system.emails()),
            listings_shown_per_second: whole_or_small(system.listings_shown()),
            searches_per_zip: whole_or_small(system.searches_per_zip()),
            day: Day {
                changes: system.changes_per_day().round(),
                events: system.events_per_day().round(),
                emails: system.emails_per_day().round(),
                digests_from_events: system.digests_from_events().round(),
                emails_from_events: system.emails_from_events().round(),
            },
            zip_reads: (per_second > 0.0).then(|| Reads {
                per_second,
                listings,
                format,
                response_bytes: system
                    .zip_reads
                    .response_bytes(&system.workload, &system.cost)
                    .round(),
                cached_percent: (cached * 100.0).round(),
                cache_bytes_per_router: system.router_cache_bytes().round(),
                router_links_filled: (system.router_links() * 10.0).round() / 10.0,
            }),
        }
    }
}
