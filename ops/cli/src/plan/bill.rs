//! The monthly cost of the whole system, from its size and from assumed prices.

use serde::Serialize;

use super::model::{COMPRESSED_RATIO, COPIES, UTILIZATION};
use super::system::{Component, DAY_SECONDS, MONTH_DAYS, System, ZONES, streams};

/// A message is received and deleted in batches of ten. The provider pays for sending it.
const QUEUE_BATCH: f64 = 10.0;
/// The queue bills each started part of this size as a request.
const QUEUE_REQUEST_BYTES: f64 = 65_536.0;
/// A call crosses zones unless it happens to reach its own.
const CROSSING_SHARE: f64 = 1.0 - 1.0 / ZONES as f64;

/// The prices that are flags.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Prices {
    /// Dollars a month for a machine with its disk.
    pub(crate) machine: f64,
    /// Dollars a month for a GB in a bucket.
    pub(crate) stored_gb: f64,
}

/// One line of the bill.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Item {
    pub(crate) name: &'static str,
    pub(crate) dollars_a_month: f64,
}

/// Returns the cost of the nodes, of each component, and of what is paid by use.
pub(crate) fn items(
    system: &System,
    nodes: u64,
    components: &[Component],
    prices: Prices,
) -> Vec<Item> {
    let System { workload, cost, .. } = system;
    let feed_seconds = MONTH_DAYS * DAY_SECONDS * system.feed_share_of_peak;
    let read_seconds = MONTH_DAYS * DAY_SECONDS * cost.average_share_of_peak;
    let emails = system.emails_per_day() * MONTH_DAYS;
    let receives = (QUEUE_BATCH * workload.bytes / QUEUE_REQUEST_BYTES).ceil();
    let queue_requests = workload.rate / QUEUE_BATCH * (receives + 1.0) * feed_seconds;
    let fed_bytes = feed_crossing(system, components) * feed_seconds;
    let crossing_gb = (fed_bytes + read_crossing(system) * read_seconds) / 1e9;
    let mut all = vec![("nodes", nodes as f64 * prices.machine)];
    all.extend(components.iter().map(|one| (one.name, machines(system, one) * prices.machine)));
    all.extend([
        ("warehouse storage", system.warehouse_bytes / 1e9 * prices.stored_gb),
        ("derived tables", system.derived_bytes() / 1e9 * prices.stored_gb),
        ("backup storage", system.backup_bytes() / 1e9 * prices.stored_gb),
        ("queue requests", queue_requests / 1e6 * cost.dollars_per_million_queue_requests),
        ("cross-zone traffic", crossing_gb * cost.dollars_per_gb_across_zones),
        ("email", emails / 1e3 * cost.dollars_per_thousand_emails),
    ]);
    all.into_iter().map(|(name, dollars)| Item { name, dollars_a_month: dollars.round() }).collect()
}

/// Returns the machines that a component occupies. Small replicas share them, and pay for the
/// resource of which they take the largest part.
fn machines(system: &System, component: &Component) -> f64 {
    let replicas = component.replicas as f64;
    if matches!(component.name, "routers" | "search" | "search API" | "OpenSearch" | "PostgreSQL") {
        return replicas;
    }
    let cores = replicas.max(component.cores / UTILIZATION);
    let total = |bytes: Option<u64>| replicas * bytes.unwrap_or(0) as f64;
    let links = if component.name == "ingesters" { system.feed_links() } else { 0.0 };
    (cores / system.machine.cores)
        .max(links / UTILIZATION)
        .max(total(component.memory_bytes) / system.machine.memory_bytes)
        .max(total(component.disk_bytes) / system.machine.disk_bytes)
}

/// Returns the bytes per second that the feed sends between zones at its peak. Replication always
/// crosses them.
fn feed_crossing(system: &System, components: &[Component]) -> f64 {
    let System { workload, cost, .. } = system;
    let frames = workload.log_rate() / COPIES;
    let frame_bytes = workload.bytes * COMPRESSED_RATIO;
    // Consoles follow the changes without their bodies.
    let console = components.iter().find(|one| one.name == "console");
    let consoles = console.map_or(0.0, |console| console.replicas as f64);
    let change_bytes =
        (streams(components) - consoles) * frame_bytes + consoles * cost.summary_bytes_per_change;
    // A stream goes from a node to a router, and from there to the service.
    let streamed = 2.0 * workload.changes() * change_bytes;
    (COPIES - 1.0) * frames + (workload.rate * workload.bytes + frames + streamed) * CROSSING_SHARE
}

/// Returns the same for reads at their peak. Responses to users are not included.
fn read_crossing(system: &System) -> f64 {
    let System { workload, zip_reads, audience, cost, .. } = system;
    let frame_bytes = workload.bytes * COMPRESSED_RATIO;
    // A listing that is read by its ID reaches the router as stored, and the service as JSON.
    let by_id = audience.requests * cost.listings_per_request + system.listings_shown();
    let read = zip_reads.row_bytes_per_second(workload) + by_id * (frame_bytes + workload.bytes);
    read * CROSSING_SHARE
}
