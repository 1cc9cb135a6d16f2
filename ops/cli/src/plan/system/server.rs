//! Sizes one machine that runs a single replica of everything, as `platbook serve` does.
//!
//! The unit costs are those of a cluster. PostgreSQL's stand in for the embedded database.

use platbook_launch::serve::memory::{CACHE_DIVISOR, DEFAULT_MIB, NODE_DIVISOR};
use platbook_node::default_log_bytes;
use serde::Serialize;

use super::alerts::{LOG_DAYS, SMTP_CONNECTIONS_MAX};
use super::limits::{Limit, ranked};
use super::{COMPS_COMPACTION_FACTOR, CONSOLE_STREAMS_MAX, MONTH_DAYS, System, needed, rounded};
use crate::plan::model::{Bottleneck, COPIES, MEMORY_PER_LISTING, UTILIZATION, Workload};

const MIB: f64 = 1_048_576.0;
const GIB: f64 = 1_024.0 * MIB;
/// The part of the memory budget that is left for the services.
const SERVICES_SHARE: f64 = 0.5;
/// Nothing has been measured on fewer cores.
const CORES_MIN: u64 = 2;
/// The components that read every change. The opportunity feed reads them once more.
const CONSUMERS: [&str; 6] = ["search", "comps", "alerts", "console", "warehouse", "backup"];

/// What one server needs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Server {
    cores: u64,
    busy_cores: f64,
    /// The value for `--memory-mib`.
    memory_mib: u64,
    disk_bytes: f64,
    backup_bytes: f64,
    backup_bytes_per_month: f64,
    warehouse_bytes_per_month: f64,
    /// The derived tables, with the replaced files that they keep.
    derived_bytes: f64,
    derived_bytes_per_month: f64,
    /// When the warehouse fills the given disk, unless nothing changes.
    days_until_disk_is_full: Option<u64>,
    full_load_cpu_seconds: f64,
    alerts_smtp_connections: u64,
}

impl System {
    pub(crate) fn server(&self) -> Server {
        // The cores that would load everything in one second are the CPU seconds of that load.
        let load = Workload { rate: self.workload.listings, changed: 1.0, ..self.workload };
        Server {
            cores: needed(self.server_cores()).max(CORES_MIN),
            busy_cores: rounded(self.server_cores()),
            memory_mib: (self.server_memory_bytes() / MIB) as u64,
            disk_bytes: (self.first_month_bytes() / UTILIZATION / 1e9).ceil() * 1e9,
            backup_bytes: self.backup_bytes().round(),
            backup_bytes_per_month: self.backup_bytes_per_month().round(),
            warehouse_bytes_per_month: self.warehouse_bytes_per_month().round(),
            derived_bytes: self.derived_bytes().round(),
            derived_bytes_per_month: self.derived_bytes_per_month().round(),
            days_until_disk_is_full: self.days_until_disk_is_full(),
            full_load_cpu_seconds: System { workload: load, ..*self }.load_cores().round(),
            alerts_smtp_connections: self.smtp_connections_each(1),
        }
    }

    /// Returns the cores that take the feed through the store and every service but alerts.
    fn pipeline_cores(&self) -> f64 {
        let cost = &self.cost;
        self.ingest_cores()
            + self.workload.router_cores()
            + self.workload.node_cores() / COPIES
            + self.per_change(cost.stream_us * (CONSUMERS.len() + 1) as f64)
            + self.per_change(cost.index_us + cost.comps_us_per_change + cost.console_us_per_change)
            + self.feed_cores()
            + self.warehouse_cores()
            + self.backup_cores()
    }

    /// A first load has full batches, and no saved searches to match.
    fn load_cores(&self) -> f64 {
        self.pipeline_cores()
            + self.per_change(self.cost.alerts_us_per_change + self.cost.postgresql_us_per_change)
    }

    fn server_cores(&self) -> f64 {
        let services: f64 = CONSUMERS.iter().map(|name| self.batching(name)).sum();
        let batches = self.batch_cores() + self.batching("ingesters") + services;
        self.cost.serve_idle_cores
            + self.pipeline_cores()
            + batches
            + self.alerts().cores
            + self.database_cores(1)
            + self.hourly(self.cost.comps_refit_us_per_listing)
            + self.reading_cores()
            + self.per_request(self.cost.embedded_query_us + self.cost.console_us_per_request)
    }

    /// Returns the smallest budget, in whole GiB, whose shares suffice for the node, the router's
    /// cache and the services. It is never below the default.
    fn server_memory_bytes(&self) -> f64 {
        let System { workload: Workload { listings, .. }, cost, .. } = self;
        let node = listings * MEMORY_PER_LISTING;
        let services = cost.serve_services_bytes
            + listings * (cost.comps_bytes_per_listing + cost.index_bytes_per_searchable_listing)
            + self.live_streams() * cost.console_bytes_per_stream;
        let budget = (node * NODE_DIVISOR as f64)
            .max(self.router_cache_bytes() * CACHE_DIVISOR as f64)
            .max(services / SERVICES_SHARE);
        ((budget / GIB).ceil() * GIB).max(f64::from(DEFAULT_MIB) * MIB)
    }

    /// The log grows from its minimum into the unused part of the disk.
    fn server_stored_bytes(&self) -> f64 {
        let rows = self.workload.listings * self.cost.comps_disk_bytes_per_listing;
        // Compactions pause with less than a GiB of free space.
        let reserved = default_log_bytes(0) as f64 + GIB;
        reserved
            + self.workload.copy_bytes() * self.machine.space_factor()
            + self.index_disk_bytes()
            + COMPS_COMPACTION_FACTOR * rows
            + self.database_bytes(LOG_DAYS)
            + self.warehouse_bytes
            + self.derived_bytes()
    }

    fn monthly_growth_bytes(&self) -> f64 {
        self.warehouse_bytes_per_month() + self.derived_bytes_per_month()
    }

    fn first_month_bytes(&self) -> f64 {
        self.server_stored_bytes() + self.monthly_growth_bytes()
    }

    fn days_until_disk_is_full(&self) -> Option<u64> {
        let daily = self.monthly_growth_bytes() / MONTH_DAYS;
        let free = (self.machine.disk_bytes - self.server_stored_bytes()).max(0.0);
        (self.changes_per_day() > 0.0).then(|| (free / daily) as u64)
    }

    /// Returns the limits of the given machine, starting with the highest load.
    pub(crate) fn server_limits(&self) -> Vec<Limit> {
        let System { workload, machine, cost, .. } = self;
        let store = |resource| workload.share(resource, machine) / COPIES;
        let sent = self.zip_reads.bytes_per_second(workload, cost);
        let network = sent.max(workload.rate * workload.bytes) / machine.network_rate;
        let writes = store(Bottleneck::DiskWrites) + self.database_writes() / machine.disk_rate;
        let comps = self.per_change(cost.comps_store_us + cost.comps_score_us);
        let refits = self.hourly(cost.comps_refit_us_per_listing);
        let alerts = self.alerts_matching_cores() + self.database_cores(1);
        let smtp = self.emails() * cost.smtp_seconds / SMTP_CONNECTIONS_MAX as f64;
        ranked(vec![
            ("CPU", self.server_cores() / machine.cores, "all processes share --cores"),
            (
                "memory",
                self.server_memory_bytes() / machine.memory_bytes,
                "all processes share --memory",
            ),
            (
                "disk space",
                self.first_month_bytes() / machine.disk_bytes,
                "all processes share --disk, which must last at least a month",
            ),
            ("disk writes", writes, "the node and alerts share --disk-writes"),
            ("disk operations", store(Bottleneck::DiskOperations), "the node needs --disk-iops"),
            ("network", network, "the feed and ZIP reads use --network"),
            ("search changes", self.per_change(cost.index_us), "one thread indexes all changes"),
            ("search rebuild", self.hourly(cost.index_us), "one thread reindexes within an hour"),
            ("comps changes", comps, "one core stores and scores all changes"),
            ("comps refits", refits, "one core refits all markets, within an hour"),
            ("warehouse", self.warehouse_cores(), "one member writes, compacts and derives"),
            ("alerts database", alerts, "the embedded database has one writer"),
            ("SMTP connections", smtp, "one process opens at most 1,024"),
            ("live streams", self.live_streams() / CONSOLE_STREAMS_MAX, "one console serves all"),
        ])
    }
}
