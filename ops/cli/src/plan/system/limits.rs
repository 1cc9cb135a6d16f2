//! Ranks the limits that more replicas cannot lift.
//!
//! The [`Limit`] with the highest load is the first bottleneck. Every load is about linear in the
//! workload, so a load of 2 means that half of the workload can be served.

use platbook_protocol::map::SHARD_BYTES_MAX;
use platbook_protocol::token::SHARDS_MAX;
use serde::Serialize;

use super::{Component, DAY_SECONDS, HOLDERS, REPLICAS_MIN, System, cores, needed, rounded};

/// The size of a warehouse writer's buffer, and of a compacted file.
const WAREHOUSE_FILE_BYTES: f64 = (128 << 20) as f64;
/// The warehouse's default intervals of commits and checkpoints, and the lifetime of a tombstone.
const COMMIT_SECONDS: f64 = 54.0;
const CHECKPOINT_SECONDS: f64 = 300.0;
const TOMBSTONE_SECONDS: f64 = 14.0 * DAY_SECONDS;

/// A resource that does not grow with the number of replicas.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Limit {
    pub(crate) name: &'static str,
    /// Demand divided by capacity. Above 1, the workload cannot be served.
    pub(crate) load: f64,
    pub(crate) reason: &'static str,
}

/// What each storage node needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Node {
    pub(crate) memory_bytes: f64,
    /// Bytes per second.
    pub(crate) network_rate: f64,
}

/// Turns names, loads and reasons into limits, starting with the highest load.
pub(super) fn ranked(mut all: Vec<(&'static str, f64, &'static str)>) -> Vec<Limit> {
    all.sort_by(|a, b| b.1.total_cmp(&a.1));
    all.into_iter()
        .map(|(name, load, reason)| Limit { name, load: rounded(load), reason })
        .collect()
}

/// Returns whether the workload is within every limit.
pub(crate) fn fits(limits: &[Limit]) -> bool {
    limits.iter().all(|limit| limit.load <= 1.0)
}

impl System {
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
                (writes + merges) * self.cost.warehouse_commit_seconds,
                "all members append to one log",
            ),
            (
                "warehouse checkpoint",
                cores(entries / CHECKPOINT_SECONDS, self.cost.checkpoint_us_per_entry),
                "one member rewrites the list of files every five minutes",
            ),
            (
                "warehouse file list",
                files * self.cost.warehouse_list_bytes_per_file / self.machine.memory_bytes,
                "each SQL server and console holds the list of files in memory",
            ),
        ]
    }

    fn disk_limits(&self, held: f64) -> [(&'static str, f64, &'static str); 2] {
        let changes = self.workload.changes();
        [
            (
                "PostgreSQL writes",
                self.database_writes() / self.machine.disk_rate,
                "one primary writes all changes, matches and emails; give it a faster disk",
            ),
            (
                "comps writes",
                held * changes * self.cost.comps_written_bytes_per_change / self.machine.disk_rate,
                "each replica writes the changes of its markets to its own disk",
            ),
        ]
    }

    /// Returns the resources of which a node or a replica needs more than one machine has. Sizing
    /// avoids that, unless the number of nodes is given or the machine is very small.
    fn overloads(
        &self,
        node: Node,
        components: &[Component],
    ) -> impl Iterator<Item = (&'static str, f64, &'static str)> {
        // These two have limits of their own.
        let others = components.iter().filter(|one| !["routers", "PostgreSQL"].contains(&one.name));
        let disk_bytes = others.clone().filter_map(|one| one.disk_bytes).max().unwrap_or(0);
        let memory_bytes = others.filter_map(|one| one.memory_bytes).max().unwrap_or(0);
        let all = [
            (
                "node network",
                node.network_rate / self.machine.network_rate,
                "the nodes send the log and the rows of ZIP reads; raise --nodes or --network",
            ),
            (
                "node memory",
                node.memory_bytes / self.machine.memory_bytes,
                "a node needs memory for itself and its listings; raise --memory",
            ),
            (
                "replica disk",
                disk_bytes as f64 / self.machine.disk_bytes,
                "a component's DISK EACH must fit on one machine; raise --disk",
            ),
            (
                "replica memory",
                memory_bytes as f64 / self.machine.memory_bytes,
                "a component's MEMORY EACH must fit on one machine; raise --memory",
            ),
        ];
        all.into_iter().filter(|(_, load, _)| *load > 1.0)
    }

    /// Returns the limits, starting with the highest load.
    pub(crate) fn limits(&self, node: Node, components: &[Component]) -> Vec<Limit> {
        let shards_bytes = SHARDS_MAX as f64 * SHARD_BYTES_MAX as f64;
        let held = HOLDERS / self.comps().replicas as f64;
        let mut all = vec![
            (
                "alerts matching",
                self.matching_cores() / self.shards,
                "one replica matches all changes of a shard; split the shards",
            ),
            (
                "opportunity feed",
                self.feed_cores() + self.cost.flagged_share * self.matching_cores(),
                "one alerts replica reads and matches the flagged changes",
            ),
            (
                "comps changes",
                self.per_change(self.cost.comps_store_us + held * self.cost.comps_score_us),
                "every replica checks all changes, and scores its share, on one core",
            ),
            (
                "comps refits",
                held * self.hourly(self.cost.comps_refit_us_per_listing),
                "one core refits a replica's markets, within an hour",
            ),
            (
                "console changes",
                self.per_change(self.cost.console_us_per_change),
                "every replica reads the summaries of all changes",
            ),
            (
                "PostgreSQL CPU",
                self.postgresql().cores / self.machine.cores,
                "one primary takes all writes; give it more cores",
            ),
            (
                "PostgreSQL disk",
                self.database_bytes(self.log_text_days()) / self.machine.disk_bytes,
                "one primary stores all searches and the delivery log; give it a larger disk",
            ),
            (
                "store shards",
                self.workload.copy_bytes() / shards_bytes,
                "the number of shards is limited, and oversized shards move slowly",
            ),
        ];
        if self.router_cache_bytes() > 0.0 {
            all.push((
                "router cache",
                self.router_cache_bytes() / self.machine.memory_bytes,
                "every router holds the cached share of all ZIPs in memory; lower --zip-cached",
            ));
        }
        all.extend(self.warehouse_limits());
        all.extend(self.disk_limits(held));
        all.extend(self.overloads(node, components));
        ranked(all)
    }
}
