//! Sizes the components around the store.
//!
//! Most components divide their work, so their size is their CPU demand divided by the usable cores
//! of a replica. The rest is done by a single process, or repeated by every replica; see
//! [`limits`].

mod alerts;
mod derived;
mod limits;
mod reads;
mod server;

use serde::Serialize;

pub(crate) use self::alerts::Emails;
pub(crate) use self::derived::{RETENTION_HOURS, SERVER_RETENTION_HOURS};
pub(crate) use self::limits::{Limit, Node, fits};
pub(crate) use self::reads::{ZipFormat, ZipReads};
pub(crate) use self::server::Server;
use super::inputs::Costs;
use super::model::{COMPRESSED_RATIO, Machine, UTILIZATION, WAREHOUSE_RATIO, Workload};

pub(crate) const MONTH_DAYS: f64 = 30.0;
pub(crate) const DAY_SECONDS: f64 = 86_400.0;
/// The interval of the warehouse's derivation rounds, and the time allowed to refit all markets.
const HOUR_SECONDS: f64 = 3_600.0;
/// The number of comps replicas that hold each market.
const HOLDERS: f64 = 2.0;
/// The disk space that comps needs during a compaction, as a multiple of its rows.
const COMPS_COMPACTION_FACTOR: f64 = 3.0;
/// The Helm chart's default memory limit of a comps replica.
const COMPS_MEMORY_BYTES_MAX: f64 = (4u64 << 30) as f64;
/// The console's default limit on live streams.
const CONSOLE_STREAMS_MAX: f64 = 12_000.0;
/// The changes per second from which a service works in every one of its intervals.
const STEADY_RATE: f64 = 100.0;
/// A backup starts a series at least this often, which is the default of its `--base-days`.
const SERIES_DAYS: f64 = 7.0;
/// Every component has at least this many replicas, so that one can fail.
const REPLICAS_MIN: u64 = 2;
/// A primary and one replica of each OpenSearch shard, on nodes in three zones.
const OPENSEARCH_COPIES: f64 = 2.0;
pub(crate) const ZONES: u64 = 3;

/// The users of an installation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Audience {
    pub(crate) users: f64,
    /// Requests per second at the peak.
    pub(crate) requests: f64,
    pub(crate) searches_per_user: f64,
    pub(crate) emails: Emails,
}

/// The size of one component.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Component {
    pub(crate) name: &'static str,
    pub(crate) replicas: u64,
    /// The busy CPU cores of all replicas together.
    pub(crate) cores: f64,
    /// Disk and memory per replica, where they grow with the workload.
    pub(crate) disk_bytes: Option<u64>,
    pub(crate) memory_bytes: Option<u64>,
    /// The primary shards of an OpenSearch index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shards: Option<u64>,
}

impl Component {
    fn new(name: &'static str, replicas: u64, cores: f64) -> Component {
        let replicas = replicas.max(REPLICAS_MIN);
        Component { name, replicas, cores, disk_bytes: None, memory_bytes: None, shards: None }
    }

    /// Sizes a component whose replicas divide the work and use one core each.
    fn divided(name: &'static str, cores: f64) -> Component {
        Component::new(name, needed(cores), cores)
    }
}

/// The inputs of the model.
#[derive(Clone, Copy, Debug)]
pub(crate) struct System {
    pub(crate) workload: Workload,
    pub(crate) audience: Audience,
    pub(crate) zip_reads: ZipReads,
    pub(crate) machine: Machine,
    pub(crate) cost: Costs,
    pub(crate) shards: f64,
    pub(crate) zips: f64,
    /// The messages of a day as a share of what the peak rate would add up to.
    pub(crate) feed_share_of_peak: f64,
    /// New listings, and changes of price or status.
    pub(crate) market_events_per_day: f64,
    /// The stored size of `listing_changes`.
    pub(crate) warehouse_bytes: f64,
    pub(crate) derived_retention_hours: f64,
}

/// Returns the number of units that serve `demand` units at the target utilization.
fn needed(demand: f64) -> u64 {
    (demand / UTILIZATION).ceil() as u64
}

/// Returns the cores that are busy with `rate` operations per second of `cost_us` each.
fn cores(rate: f64, cost_us: f64) -> f64 {
    rate * cost_us / 1e6
}

fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

/// Returns how many times the components read each change. The replicas of a consumer group read
/// the stream once between them.
pub(crate) fn streams(components: &[Component]) -> f64 {
    let counts = components.iter().map(|component| match component.name {
        "search" | "comps" | "console" => component.replicas,
        "kafka" => component.replicas / REPLICAS_MIN,
        // The second stream is behind the opportunity feed.
        "alerts" => 2,
        "indexers" | "warehouse" | "backup" => 1,
        _ => 0,
    });
    counts.map(|count| count as f64).sum()
}

impl System {
    pub(crate) fn changes_per_day(&self) -> f64 {
        self.workload.changes() * DAY_SECONDS * self.feed_share_of_peak
    }

    pub(crate) fn warehouse_bytes_per_month(&self) -> f64 {
        self.changes_per_day() * MONTH_DAYS * self.workload.bytes * WAREHOUSE_RATIO
    }

    /// Any router can get any ZIP, so with even reads each must hold the cached share of all ZIPs.
    pub(crate) fn router_cache_bytes(&self) -> f64 {
        if self.zip_reads.per_second == 0.0 {
            return 0.0;
        }
        self.zip_reads.cached
            * self.zips
            * self.zip_reads.response_bytes(&self.workload, &self.cost)
    }

    fn per_kb(&self, cost_us: f64) -> f64 {
        cores(self.workload.changes(), cost_us * self.workload.bytes / 1e3)
    }

    fn per_change(&self, cost_us: f64) -> f64 {
        cores(self.workload.changes(), cost_us)
    }

    fn per_request(&self, cost_us: f64) -> f64 {
        cores(self.audience.requests, cost_us)
    }

    /// Returns the cores that process every listing once per hour.
    fn hourly(&self, cost_us: f64) -> f64 {
        cores(self.workload.listings / HOUR_SECONDS, cost_us)
    }

    /// Returns all components except the storage nodes. The routers come first.
    pub(crate) fn components(&self) -> Vec<Component> {
        let (ingest, feed_links) = (self.ingest_cores(), self.feed_links());
        let mut all = vec![Component::new("ingesters", needed(ingest.max(feed_links)), ingest)];
        all.extend(self.search());
        all.extend([self.alerts(), self.postgresql(), self.comps(), self.console()]);
        all.extend([
            Component::divided("warehouse", self.warehouse_cores()),
            Component::divided("backup", self.backup_cores()),
            self.kafka(),
        ]);
        // The Kafka bridge also reads each changed listing.
        let busy = self.workload.router_cores()
            + self.reading_cores()
            + self.per_change(self.cost.read_us)
            + self.per_change(self.cost.stream_us * streams(&all));
        // Large responses fill a router's network link before they occupy its cores.
        let links = self.router_links().max(feed_links * self.workload.changed);
        let routers = Component::new("routers", needed(links.max(busy / self.machine.cores)), busy);
        let memory_bytes = Some(self.router_cache_bytes() as u64).filter(|bytes| *bytes > 0);
        all.insert(0, Component { memory_bytes, ..routers });
        for component in &mut all {
            let busy = component.cores + self.batching(component.name) * component.replicas as f64;
            component.cores = if busy < 1.0 { (busy * 1e3).round() / 1e3 } else { rounded(busy) };
        }
        all
    }

    /// Returns the network links that the feed fills. Ingesters receive every message in full, and
    /// pass on those that change their listing.
    pub(crate) fn feed_links(&self) -> f64 {
        self.workload.rate * self.workload.bytes / self.machine.network_rate
    }

    /// Returns the network links that the responses to ZIP reads fill.
    pub(crate) fn router_links(&self) -> f64 {
        self.zip_reads.bytes_per_second(&self.workload, &self.cost) / self.machine.network_rate
    }

    /// Returns the cores with which the store reads ZIPs, search results and emailed listings.
    fn reading_cores(&self) -> f64 {
        self.zip_reads.cores(&self.workload, &self.cost)
            + self.per_request(self.cost.read_us * self.cost.listings_per_request)
            + cores(self.listings_shown(), self.cost.store_us_per_listing_shown)
    }

    fn ingest_cores(&self) -> f64 {
        cores(self.workload.rate, self.cost.ingest_us_per_kb * self.workload.bytes / 1e3)
    }

    fn backup_cores(&self) -> f64 {
        (1.0 + self.cost.snapshot_rows_per_change) * self.per_kb(self.cost.backup_us_per_kb)
    }

    pub(crate) fn backup_bytes(&self) -> f64 {
        let copies = self.cost.backup_series * (1.0 + self.cost.snapshot_rows_per_change);
        copies * self.workload.listings * self.workload.bytes * COMPRESSED_RATIO
    }

    /// Returns what a month adds to a backup that deletes nothing, as by default.
    pub(crate) fn backup_bytes_per_month(&self) -> f64 {
        let Workload { listings, bytes, .. } = self.workload;
        // Many changes cause earlier snapshots, but at most one an hour.
        let snapshot_rows = (self.changes_per_day() * self.cost.snapshot_rows_per_change)
            .max(listings / SERIES_DAYS)
            .min(listings * DAY_SECONDS / HOUR_SECONDS);
        (self.changes_per_day() + snapshot_rows) * MONTH_DAYS * bytes * COMPRESSED_RATIO
    }

    /// A rebuild needs space for a second index.
    fn index_disk_bytes(&self) -> f64 {
        2.0 * self.workload.listings * self.cost.index_bytes_per_searchable_listing
    }

    fn live_streams(&self) -> f64 {
        self.audience.users / self.cost.users_per_stream
    }

    /// Returns the cores that a replica spends on batches. Under a steady flow, their number
    /// depends on the replicas rather than on the rate.
    fn batching(&self, component: &str) -> f64 {
        let each = match component {
            "ingesters" => self.cost.ingest_batch_cores,
            "search" => self.cost.search_batch_cores,
            "alerts" => self.cost.alerts_batch_cores,
            "comps" => self.cost.comps_batch_cores,
            "console" => self.cost.console_batch_cores,
            "warehouse" => self.cost.warehouse_batch_cores,
            "backup" => self.cost.backup_batch_cores,
            _ => 0.0,
        };
        self.while_steady(each)
    }

    fn while_steady(&self, cores: f64) -> f64 {
        cores * (self.workload.changes() / STEADY_RATE).min(1.0)
    }

    /// Uses embedded search if one thread keeps up, and one machine can index everything within an
    /// hour. Otherwise it uses OpenSearch.
    fn search(&self) -> Vec<Component> {
        let indexing = self.per_change(self.cost.index_us);
        let api = self.per_request(self.cost.search_api_us);
        if indexing <= UTILIZATION && self.hourly(self.cost.index_us) <= 1.0 {
            let queries = self.per_request(self.cost.embedded_query_us);
            let replicas = needed(queries / self.machine.cores).max(REPLICAS_MIN);
            let busy = queries + indexing * replicas as f64;
            let search = Component::new("search", replicas, busy);
            return vec![Component { disk_bytes: Some(self.index_disk_bytes() as u64), ..search }];
        }
        let queries = self.per_request(self.cost.opensearch_us_per_query);
        let primary_bytes = self.workload.listings * self.cost.opensearch_bytes_per_listing;
        let bytes = 2.0 * OPENSEARCH_COPIES * primary_bytes;
        let busy =
            queries + OPENSEARCH_COPIES * self.per_change(self.cost.opensearch_us_per_change);
        let machines = (busy / self.machine.cores).max(bytes / self.machine.disk_bytes);
        let nodes = needed(machines).max(1).div_ceil(ZONES).saturating_mul(ZONES);
        let engine = Component {
            disk_bytes: Some((bytes / nodes as f64) as u64),
            shards: Some(
                nodes.max((primary_bytes / self.cost.opensearch_shard_bytes).ceil() as u64),
            ),
            ..Component::new("OpenSearch", nodes, busy)
        };
        let indexers = Component::divided("indexers", self.per_change(self.cost.indexer_us));
        let api = Component::new("search API", needed(api / self.machine.cores), api);
        vec![api, indexers, engine]
    }

    /// Returns the cores that the store spends per batch. Under a trickle, each change is one.
    pub(crate) fn batch_cores(&self) -> f64 {
        let changes = self.workload.changes();
        let batch = 1.0 + changes / self.shards * self.cost.batch_seconds;
        cores(changes / batch, self.cost.store_us_per_batch)
    }

    fn feed_cores(&self) -> f64 {
        let Costs { feed_us_per_change, flagged_share, feed_us_per_flag, .. } = self.cost;
        self.per_change(feed_us_per_change + flagged_share * feed_us_per_flag)
    }

    fn comps(&self) -> Component {
        let scoring = self.per_change(self.cost.comps_score_us);
        let divided = HOLDERS * (scoring + self.hourly(self.cost.comps_refit_us_per_listing));
        // Scoring has the part of a core that storing leaves. Without any, replicas do not help.
        let left = (1.0 - self.per_change(self.cost.comps_store_us)).max(0.1);
        let bytes = HOLDERS * self.workload.listings * self.cost.comps_bytes_per_listing;
        let rows_bytes = HOLDERS * self.workload.listings * self.cost.comps_disk_bytes_per_listing;
        // Each replica must fit on a machine, even while another has failed.
        let machines = (bytes / self.machine.memory_bytes)
            .max(COMPS_COMPACTION_FACTOR * rows_bytes / self.machine.disk_bytes);
        let replicas = needed(divided.max(HOLDERS * scoring / left))
            .max(needed(machines).saturating_add(1))
            .max(((bytes / COMPS_MEMORY_BYTES_MAX).ceil() as u64).saturating_add(1))
            .max(REPLICAS_MIN);
        let repeated = (self.per_change(self.cost.comps_us_per_change) - scoring) * replicas as f64;
        let comps = Component::new("comps", replicas, divided + repeated + self.feed_cores());
        // A replica must be able to take its part of a failed one's markets.
        let held = (HOLDERS / (replicas - 1) as f64).min(1.0) * self.workload.listings;
        let stored = held * self.cost.comps_disk_bytes_per_listing;
        let disk_bytes = Some((COMPS_COMPACTION_FACTOR * stored) as u64);
        Component { disk_bytes, memory_bytes: Some(bytes as u64 / replicas), ..comps }
    }

    fn console(&self) -> Component {
        let streams = self.live_streams();
        let busy = self.per_request(self.cost.console_us_per_request);
        let replicas = needed(busy.max(streams / CONSOLE_STREAMS_MAX)).max(REPLICAS_MIN);
        let repeated = self.per_change(self.cost.console_us_per_change) * replicas as f64;
        let console = Component::new("console", replicas, busy + repeated);
        let bytes = streams / console.replicas as f64 * self.cost.console_bytes_per_stream;
        Component { memory_bytes: Some(bytes as u64), ..console }
    }

    /// Each part has a standby.
    fn kafka(&self) -> Component {
        let busy = self.per_kb(self.cost.kafka_us_per_kb);
        Component::new("kafka", needed(busy).saturating_mul(REPLICAS_MIN), busy)
    }

    fn warehouse_cores(&self) -> f64 {
        self.per_kb(self.cost.warehouse_us_per_kb + self.cost.compaction_us / 10.0)
            + self.derivation_cores()
    }
}
