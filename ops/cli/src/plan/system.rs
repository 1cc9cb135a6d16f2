//! Sizes the components around the store, and ranks the limits that more replicas cannot lift.
//!
//! Most components divide their work, so their size is their CPU demand divided by the usable cores
//! of a replica. The rest is done by a single process, or repeated by every replica. Each of those
//! is a [`Limit`], and the one with the highest load is the first bottleneck. Every load is linear
//! in the workload, so a load of 2 means that half of the workload can be served.

use platbook_protocol::map::SHARD_BYTES_MAX;
use platbook_protocol::token::SHARDS_MAX;
use serde::Serialize;

use super::inputs as cost;
use super::model::{COMPRESSED_RATIO, Machine, UTILIZATION, Workload};

const DAY_SECONDS: f64 = 86_400.0;
/// The interval of the warehouse's derivation rounds, and the time allowed to refit all markets.
const HOUR_SECONDS: f64 = 3_600.0;
/// The size of a warehouse writer's buffer, and of a compacted file.
const WAREHOUSE_FILE_BYTES: f64 = (128 << 20) as f64;
/// The warehouse's default intervals of commits and checkpoints, and the lifetime of a tombstone.
const COMMIT_SECONDS: f64 = 54.0;
const CHECKPOINT_SECONDS: f64 = 300.0;
const TOMBSTONE_SECONDS: f64 = 14.0 * DAY_SECONDS;
/// How long alerts keeps its delivery log.
const LOG_DAYS: f64 = 30.0;
/// The console's default limit on live streams, and alerts' default of `--smtp-connections`.
const CONSOLE_STREAMS_MAX: f64 = 12_000.0;
const SMTP_CONNECTIONS: f64 = 16.0;
/// Every component has at least this many replicas, so that one can fail.
const REPLICAS_MIN: u64 = 2;
/// A primary and one replica of each OpenSearch shard, on nodes in three zones.
const OPENSEARCH_COPIES: f64 = 2.0;
const ZONES: u64 = 3;

/// The users of an installation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Audience {
    pub(crate) users: f64,
    /// Requests per second at the peak.
    pub(crate) requests: f64,
    pub(crate) searches_per_user: f64,
    pub(crate) emails_per_user_day: f64,
}

impl Audience {
    /// Returns the emails per second at the peak.
    pub(crate) fn emails(&self) -> f64 {
        self.users * self.emails_per_user_day / DAY_SECONDS * cost::EMAIL_PEAK_FACTOR
    }
}

/// Reads of whole ZIPs as uncompressed JSON.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ZipReads {
    pub(crate) per_second: f64,
    /// The number of listings in a response.
    pub(crate) listings: f64,
    /// The share of the reads that find the ZIP in the router's cache.
    pub(crate) cached: f64,
}

impl ZipReads {
    pub(crate) fn bytes_per_second(&self, workload: &Workload) -> f64 {
        self.per_second * self.listings * workload.bytes
    }

    /// Returns the number of nodes whose links carry the log and the rows of uncached reads.
    pub(crate) fn nodes(&self, workload: &Workload, machine: &Machine) -> u64 {
        let rows = self.bytes_per_second(workload) * (1.0 - self.cached) * COMPRESSED_RATIO;
        needed((rows + workload.log_rate()) / machine.network_rate)
    }

    fn cores(&self, workload: &Workload) -> f64 {
        let cost_us = self.cached * cost::ZIP_CACHED_US_PER_KB
            + (1.0 - self.cached) * cost::ZIP_UNCACHED_US_PER_KB;
        cores(self.bytes_per_second(workload) / 1e3, cost_us)
    }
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
        let cores = rounded(cores);
        Component { name, replicas, cores, disk_bytes: None, memory_bytes: None, shards: None }
    }

    /// Sizes a component whose replicas divide the work and use one core each.
    fn divided(name: &'static str, cores: f64) -> Component {
        Component::new(name, needed(cores), cores)
    }
}

/// A resource that does not grow with the number of replicas.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Limit {
    pub(crate) name: &'static str,
    /// Demand divided by capacity. Above 1, the workload cannot be served.
    pub(crate) load: f64,
    pub(crate) reason: &'static str,
}

/// The inputs of the model.
#[derive(Clone, Copy, Debug)]
pub(crate) struct System {
    pub(crate) workload: Workload,
    pub(crate) audience: Audience,
    pub(crate) zip_reads: ZipReads,
    pub(crate) machine: Machine,
    pub(crate) shards: f64,
    /// The stored size of `listing_changes`.
    pub(crate) warehouse_bytes: f64,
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

impl System {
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
        let Workload { rate, bytes, .. } = self.workload;
        let ingest = cores(rate, cost::INGEST_US_PER_KB * bytes / 1e3);
        let mut all = vec![Component::divided("ingesters", ingest)];
        all.extend(self.search());
        all.extend([self.alerts(), self.postgresql(), self.comps(), self.console()]);
        all.extend([
            Component::divided("warehouse", self.warehouse_cores()),
            // At the peak, snapshots copy as many rows as change.
            Component::divided("backup", 2.0 * self.per_kb(cost::BACKUP_US_PER_KB)),
            self.kafka(),
        ]);
        // The replicas of a consumer group read the stream once between them.
        let streams = all.iter().map(|component| match component.name {
            "search" | "comps" | "console" => component.replicas,
            "kafka" => component.replicas / REPLICAS_MIN,
            "indexers" | "alerts" | "warehouse" | "backup" => 1,
            _ => 0,
        });
        // The Kafka bridge also reads each changed listing.
        let busy = self.workload.router_cores()
            + self.zip_reads.cores(&self.workload)
            + self.per_change(cost::READ_US)
            + self.per_change(cost::STREAM_US * streams.map(|count| count as f64).sum::<f64>())
            + self.per_request(cost::READ_US * cost::LISTINGS_PER_REQUEST);
        // Large responses fill a router's network link before they occupy its cores.
        let links = self.zip_reads.bytes_per_second(&self.workload) / self.machine.network_rate;
        all.insert(
            0,
            Component::new("routers", needed(links.max(busy / self.machine.cores)), busy),
        );
        all
    }

    /// Uses embedded search if one thread keeps up, and one machine can index everything within an
    /// hour. Otherwise it uses OpenSearch.
    fn search(&self) -> Vec<Component> {
        let indexing = self.per_change(cost::INDEX_US);
        let api = self.per_request(cost::SEARCH_API_US);
        if indexing <= UTILIZATION && self.hourly(cost::INDEX_US) <= 1.0 {
            let queries = self.per_request(cost::EMBEDDED_QUERY_US);
            let replicas = needed((queries + api) / self.machine.cores).max(REPLICAS_MIN);
            let busy = queries + api + indexing * replicas as f64;
            // A rebuild needs space for a second index.
            let bytes = 2.0 * self.workload.listings * cost::INDEX_BYTES_PER_SEARCHABLE_LISTING;
            let search = Component::new("search", replicas, busy);
            return vec![Component { disk_bytes: Some(bytes as u64), ..search }];
        }
        let queries = self.per_request(cost::OPENSEARCH_US_PER_QUERY);
        let primary_bytes = self.workload.listings * cost::OPENSEARCH_BYTES_PER_LISTING;
        let bytes = 2.0 * OPENSEARCH_COPIES * primary_bytes;
        let busy = queries + OPENSEARCH_COPIES * self.per_change(cost::OPENSEARCH_US_PER_CHANGE);
        let machines = (busy / self.machine.cores).max(bytes / self.machine.disk_bytes);
        let nodes = needed(machines).max(1).div_ceil(ZONES).saturating_mul(ZONES);
        let engine = Component {
            disk_bytes: Some((bytes / nodes as f64) as u64),
            shards: Some(nodes.max((primary_bytes / cost::OPENSEARCH_SHARD_BYTES).ceil() as u64)),
            ..Component::new("OpenSearch", nodes, busy)
        };
        let indexers = Component::divided("indexers", self.per_change(cost::INDEXER_US));
        let api = Component::new("search API", needed(api / self.machine.cores), api);
        vec![api, indexers, engine]
    }

    fn matching_cores(&self) -> f64 {
        let matches = self.audience.emails() * cost::MATCHES_PER_EMAIL;
        self.per_change(cost::ALERTS_US_PER_CHANGE) + cores(matches, cost::ALERTS_US_PER_MATCH)
    }

    fn alerts(&self) -> Component {
        let emails = self.audience.emails();
        let busy = self.matching_cores() + cores(emails, cost::ALERTS_US_PER_EMAIL);
        let replicas = needed(busy.max(emails * cost::SMTP_SECONDS / SMTP_CONNECTIONS));
        Component::new("alerts", replicas, busy)
    }

    fn postgresql_cores(&self) -> f64 {
        self.per_change(cost::POSTGRESQL_US_PER_CHANGE)
            + self.per_request(cost::POSTGRESQL_US_PER_REQUEST)
            + cores(self.audience.emails(), cost::POSTGRESQL_US_PER_EMAIL)
    }

    fn postgresql_bytes(&self) -> f64 {
        let per_user = self.audience.searches_per_user * cost::POSTGRESQL_BYTES_PER_SEARCH
            + self.audience.emails_per_user_day * LOG_DAYS * cost::POSTGRESQL_BYTES_PER_EMAIL;
        self.audience.users * per_user + self.workload.listings * cost::POSTGRESQL_BYTES_PER_LISTING
    }

    /// A primary and a synchronous standby.
    fn postgresql(&self) -> Component {
        let servers = Component::new("PostgreSQL", REPLICAS_MIN, self.postgresql_cores());
        Component { disk_bytes: Some(self.postgresql_bytes() as u64), ..servers }
    }

    fn comps(&self) -> Component {
        let each = self.per_change(cost::COMPS_US_PER_CHANGE)
            + self.hourly(cost::COMPS_REFIT_US_PER_LISTING);
        let memory_bytes = Some((self.workload.listings * cost::COMPS_BYTES_PER_LISTING) as u64);
        let comps = Component::new("comps", REPLICAS_MIN, each * REPLICAS_MIN as f64);
        Component { memory_bytes, ..comps }
    }

    fn console(&self) -> Component {
        let streams = self.audience.users / cost::USERS_PER_STREAM;
        let busy = self.per_request(cost::CONSOLE_US_PER_REQUEST);
        let replicas = needed(busy.max(streams / CONSOLE_STREAMS_MAX));
        let console = Component::new("console", replicas, busy);
        let bytes = streams / console.replicas as f64 * cost::CONSOLE_BYTES_PER_STREAM;
        Component { memory_bytes: Some(bytes as u64), ..console }
    }

    /// Each part has a standby.
    fn kafka(&self) -> Component {
        let busy = self.per_kb(cost::KAFKA_US_PER_KB);
        Component::new("kafka", needed(busy).saturating_mul(REPLICAS_MIN), busy)
    }

    fn derivation_cores(&self) -> f64 {
        self.per_change(cost::ROUND_US_PER_CHANGE) + self.hourly(cost::ROUND_US_PER_LISTING)
    }

    fn warehouse_cores(&self) -> f64 {
        self.per_kb(cost::WAREHOUSE_US_PER_KB + cost::COMPACTION_US / 10.0)
            + self.derivation_cores()
    }

    fn warehouse_limits(&self) -> [(&'static str, f64, &'static str); 5] {
        let members = (needed(self.warehouse_cores()).max(REPLICAS_MIN) as f64).min(self.shards);
        let changes = self.workload.changes();
        let writes = changes * self.workload.bytes / WAREHOUSE_FILE_BYTES
            + changes.min(members / COMMIT_SECONDS);
        let new_files = writes * self.shards / members;
        // A merge turns eight files into one.
        let merges = new_files / 7.0;
        let files = self.warehouse_bytes / WAREHOUSE_FILE_BYTES;
        let entries = files + (new_files + merges) * TOMBSTONE_SECONDS;
        [
            (
                "warehouse derivation",
                self.derivation_cores() / self.shards,
                "one core derives each shard's range, within an hour",
            ),
            (
                "warehouse ranges",
                self.warehouse_cores() / self.shards,
                "one member does all the work of a shard's range; split the shards",
            ),
            (
                "warehouse commits",
                (writes + merges) * cost::WAREHOUSE_COMMIT_SECONDS,
                "all members append to one log",
            ),
            (
                "warehouse checkpoint",
                cores(entries / CHECKPOINT_SECONDS, cost::CHECKPOINT_US_PER_ENTRY),
                "one member rewrites the list of files every five minutes",
            ),
            (
                "warehouse file list",
                files * cost::WAREHOUSE_LIST_BYTES_PER_FILE / self.machine.memory_bytes,
                "each SQL server and console holds the list of files in memory",
            ),
        ]
    }

    /// Returns the limits, starting with the highest load.
    pub(crate) fn limits(&self) -> Vec<Limit> {
        let shards_bytes = SHARDS_MAX as f64 * SHARD_BYTES_MAX as f64;
        let mut all = vec![
            (
                "alerts matching",
                self.matching_cores(),
                "one core of one replica compares every change with the saved searches",
            ),
            (
                "comps changes",
                self.per_change(cost::COMPS_US_PER_CHANGE),
                "every replica applies all changes on one core",
            ),
            (
                "comps refits",
                self.hourly(cost::COMPS_REFIT_US_PER_LISTING),
                "every replica refits all markets; above 1, a new sale can take over an hour",
            ),
            (
                "PostgreSQL CPU",
                self.postgresql_cores() / self.machine.cores,
                "one primary takes all writes; give it more cores",
            ),
            (
                "PostgreSQL disk",
                self.postgresql_bytes() / self.machine.disk_bytes,
                "one primary stores all searches and the delivery log; give it a larger disk",
            ),
            (
                "store shards",
                self.workload.copy_bytes() / shards_bytes,
                "the number of shards is limited, and oversized shards move slowly",
            ),
        ];
        all.extend(self.warehouse_limits());
        all.sort_by(|a, b| b.1.total_cmp(&a.1));
        all.into_iter()
            .map(|(name, load, reason)| Limit { name, load: rounded(load), reason })
            .collect()
    }
}
