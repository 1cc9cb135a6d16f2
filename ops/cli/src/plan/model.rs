//! The capacity model: pure functions that derive cluster size from measured per-listing costs.

use platbook_protocol::map::{SHARD_BYTES_MAX, shards_for};
use platbook_protocol::token::SHARDS_MAX;

use crate::servers::Strategy;

/// Router CPU time per write in microseconds: a fixed cost, and a cost per KB of JSON.
pub(crate) const ROUTER_US: (f64, f64) = (12.0, 8.0);
/// Node CPU time per write and replica, in the same form as [`ROUTER_US`].
pub(crate) const COPY_US: (f64, f64) = (12.0, 2.0);
/// The additional CPU time in the router and in each replica for a change that arrives through a
/// queue and is not cached, from `platbook bench feed`. It costs the router no more than an insert.
pub(crate) const FEED_CHANGE_US: (f64, f64) = (0.0, 55.0);
/// The same for a message that does not change its listing. The router receives only its digest, so
/// this is its whole cost.
pub(crate) const FEED_UNCHANGED_US: (f64, f64) = (7.6, 20.0);
/// SST bytes per byte of JSON.
pub(crate) const TABLE_RATIO: f64 = 0.22;
/// Compressed bytes in the log and on the network per byte of JSON.
pub(crate) const COMPRESSED_RATIO: f64 = 0.21;
/// Warehouse bytes per byte of changed JSON.
pub(crate) const WAREHOUSE_RATIO: f64 = 0.24;
/// The assumed log and table bytes for a message that does not change its listing.
pub(crate) const UNCHANGED_BYTES: f64 = 250.0;
/// Disk reads per replica for a change, from `platbook bench feed`.
pub(crate) const READS_PER_CHANGE: f64 = 0.34;
/// The same for a message that does not change its listing.
pub(crate) const READS_PER_UNCHANGED: f64 = 0.05;
/// The assumed size of a listing's register and row metadata.
pub(crate) const METADATA_BYTES: f64 = 230.0;
/// The share of a node's memory that caches table blocks.
const CACHE_SHARE: f64 = 0.4;
/// The memory per stored listing with which the cache can hold all registers and row metadata.
pub(crate) const MEMORY_PER_LISTING: f64 = (INDEX_BYTES + METADATA_BYTES) / CACHE_SHARE;
/// The largest write that a cloud volume counts as one operation.
const WRITE_OPERATION_BYTES: f64 = 256.0 * 1024.0;
/// The assumed memory for indexes and filters per stored listing. Caches use the remainder.
pub(crate) const INDEX_BYTES: f64 = 30.0;
/// The approximate memory use of an empty node.
pub(crate) const NODE_BYTES: f64 = 1e9;
/// The target utilization, which leaves headroom for failures, repairs and peaks.
pub(crate) const UTILIZATION: f64 = 0.6;
/// The replication factor.
pub(crate) const COPIES: f64 = 3.0;

/// The resources of one machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Machine {
    pub(crate) cores: f64,
    pub(crate) memory_bytes: f64,
    pub(crate) disk_bytes: f64,
    /// Disk write throughput in bytes per second.
    pub(crate) disk_rate: f64,
    /// Disk operations per second.
    pub(crate) disk_iops: f64,
    /// Network bandwidth in bytes per second.
    pub(crate) network_rate: f64,
    pub(crate) compaction: Strategy,
}

impl Machine {
    /// Returns the write amplification of the tables, measured by `make bench-compaction`.
    pub(crate) fn rewrites(&self) -> f64 {
        match self.compaction {
            Strategy::Leveled => 13.5,
            Strategy::Universal => 6.0,
        }
    }

    /// Returns the peak disk space of the tables, as a multiple of the live data. A full universal
    /// compaction copies tables that hold up to 1.54 times the live data.
    pub(crate) fn space_factor(&self) -> f64 {
        match self.compaction {
            Strategy::Leveled => 1.14,
            Strategy::Universal => 3.1,
        }
    }
}

/// The workload that the store must sustain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) listings: f64,
    /// Messages per second.
    pub(crate) rate: f64,
    /// The share of the messages that change their listing.
    pub(crate) changed: f64,
    /// The JSON size of a listing in bytes.
    pub(crate) bytes: f64,
    /// Seconds of changes that the log must retain. With 0 the log has its default size, which
    /// fits into the unused share of the disk.
    pub(crate) log_seconds: f64,
}

/// The constraint that determines the cluster size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bottleneck {
    Cpu,
    Memory,
    DiskSpace,
    DiskWrites,
    DiskOperations,
    Network,
    /// Each replica needs a separate node.
    Copies,
}

impl Bottleneck {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Bottleneck::Cpu => "CPU",
            Bottleneck::Memory => "memory",
            Bottleneck::DiskSpace => "disk space",
            Bottleneck::DiskWrites => "disk writes",
            Bottleneck::DiskOperations => "disk operations",
            Bottleneck::Network => "network",
            Bottleneck::Copies => "copies",
        }
    }
}

fn cpu_us((each, for_kb): (f64, f64), bytes: f64) -> f64 {
    each + for_kb * bytes / 1e3
}

impl Workload {
    /// Returns the average CPU time of a message in the router and in each replica.
    fn message_us(&self) -> (f64, f64) {
        let mean = |change: f64, unchanged: f64| unchanged + self.changed * (change - unchanged);
        (
            mean(cpu_us(ROUTER_US, self.bytes) + FEED_CHANGE_US.0, FEED_UNCHANGED_US.0),
            cpu_us(COPY_US, self.bytes * self.changed)
                + mean(FEED_CHANGE_US.1, FEED_UNCHANGED_US.1),
        )
    }

    /// Returns the cores that apply messages on all nodes together.
    pub(crate) fn node_cores(&self) -> f64 {
        self.rate * COPIES * self.message_us().1 / 1e6
    }

    /// Returns the CPU time of one change in the router and all replicas, in microseconds.
    pub(crate) fn change_us(&self) -> f64 {
        let (router, replica) = Workload { changed: 1.0, ..*self }.message_us();
        router + COPIES * replica
    }

    /// Returns the duration of a first load, in which every message changes its listing. Nodes
    /// that are sized for a reload cannot sustain `rate` then.
    pub(crate) fn load_seconds(&self, nodes: f64, machine: &Machine) -> f64 {
        let (most, _) = Workload::capacity(self.bytes, 1.0, nodes, machine);
        self.listings / self.rate.min(most.rate).max(1.0)
    }

    /// Returns the changes per second, which is the load on the services.
    pub(crate) fn changes(&self) -> f64 {
        self.rate * self.changed
    }

    /// Returns the bytes per second that all replicas store at `ratio` bytes per byte of JSON.
    fn stored_rate(&self, ratio: f64) -> f64 {
        (self.changes() * self.bytes * ratio + (self.rate - self.changes()) * UNCHANGED_BYTES)
            * COPIES
    }

    /// Returns the number of CPU cores that the routers need.
    pub(crate) fn router_cores(&self) -> f64 {
        self.rate * self.message_us().0 / 1e6
    }

    /// Returns the stored size of all listings before replication.
    pub(crate) fn copy_bytes(&self) -> f64 {
        self.listings * self.bytes * TABLE_RATIO
    }

    /// Bytes per second that all nodes together append to their logs.
    pub(crate) fn log_rate(&self) -> f64 {
        self.stored_rate(COMPRESSED_RATIO)
    }

    /// Returns the demand for each resource as a multiple of one machine's capacity.
    fn shares(&self, machine: &Machine) -> [(Bottleneck, f64); 6] {
        let written = self.log_rate() + self.stored_rate(TABLE_RATIO) * machine.rewrites();
        // Compactions read about as much as they write.
        let sequential = 2.0 * written / WRITE_OPERATION_BYTES;
        let unchanged = self.rate - self.changes();
        let reads = self.changes() * READS_PER_CHANGE + unchanged * READS_PER_UNCHANGED;
        let operations = reads * COPIES + sequential;
        let cpu = self.rate * COPIES * self.message_us().1 / 1e6;
        let tables = COPIES * self.copy_bytes() * machine.space_factor();
        let stored = tables + self.log_rate() * self.log_seconds;
        [
            (Bottleneck::Cpu, cpu / machine.cores),
            (
                Bottleneck::Memory,
                self.listings * COPIES * MEMORY_PER_LISTING / machine.memory_bytes,
            ),
            (Bottleneck::DiskSpace, stored / machine.disk_bytes),
            (Bottleneck::DiskWrites, written / machine.disk_rate),
            (Bottleneck::DiskOperations, operations / machine.disk_iops),
            (Bottleneck::Network, self.log_rate() / machine.network_rate),
        ]
    }

    /// Returns the demand of all replicas for one resource, in machines.
    pub(crate) fn share(&self, resource: Bottleneck, machine: &Machine) -> f64 {
        let found = self.shares(machine).into_iter().find(|(one, _)| *one == resource);
        found.map_or(0.0, |(_, share)| share)
    }

    /// Returns the required number of nodes and the limiting resource.
    pub(crate) fn nodes(&self, machine: &Machine) -> (u64, Bottleneck) {
        let busiest = self.shares(machine).into_iter().max_by(|a, b| a.1.total_cmp(&b.1));
        busiest
            .map(|(bottleneck, share)| ((share / UTILIZATION).ceil() as u64, bottleneck))
            .filter(|(nodes, _)| *nodes > COPIES as u64)
            .unwrap_or((COPIES as u64, Bottleneck::Copies))
    }

    /// Returns the largest workload that `nodes` machines support, and the resource that limits its
    /// change rate.
    pub(crate) fn capacity(
        bytes: f64,
        changed: f64,
        nodes: f64,
        machine: &Machine,
    ) -> (Workload, Bottleneck) {
        let one = Workload { listings: 1.0, rate: 1.0, changed, bytes, log_seconds: 0.0 };
        let [cpu, (_, memory), (_, space), writes, operations, network] = one.shares(machine);
        let busiest =
            [cpu, writes, operations, network].into_iter().max_by(|a, b| a.1.total_cmp(&b.1));
        let (bottleneck, share) = busiest.expect("the array is not empty");
        let usable_nodes = nodes * UTILIZATION;
        (
            Workload {
                listings: usable_nodes / space.max(memory),
                rate: usable_nodes / share,
                ..one
            },
            bottleneck,
        )
    }

    /// Returns a shard count that uses all cores and respects the shard size limit, capped at the
    /// number of shards that a consumer can follow.
    pub(crate) fn shards(&self, cores: f64) -> u64 {
        let for_size = (self.copy_bytes() / SHARD_BYTES_MAX as f64).ceil() as u64;
        // Each split halves a shard.
        let halved = for_size.max(1).next_power_of_two();
        halved.max(shards_for(cores as u32).into()).min(SHARDS_MAX as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Listing size, node count and median listings per second on two cores, measured by `platbook
    /// bench growth` (see `docs/reference/plan.md`).
    const MEASURED: [(f64, f64, f64); 6] = [
        (3_500.0, 1.0, 28_801.0),
        (3_500.0, 3.0, 16_764.0),
        (3_500.0, 5.0, 17_422.0),
        (14_000.0, 1.0, 9_990.0),
        (14_000.0, 3.0, 6_157.0),
        (14_000.0, 5.0, 6_988.0),
    ];
    /// The share of the two cores not used by the load generator.
    const CORES: f64 = 1.65;

    #[test]
    fn the_model_matches_the_measurements() {
        for (bytes, nodes, measured) in MEASURED {
            let write_us = cpu_us(ROUTER_US, bytes) + COPIES.min(nodes) * cpu_us(COPY_US, bytes);
            let rate = CORES * 1e6 / write_us;
            assert!((rate / measured - 1.0).abs() < 0.15, "{bytes}, {nodes}: {rate}, {measured}");
        }
    }

    #[test]
    fn the_model_matches_the_recorded_feed_benchmark() {
        let report = &std::fs::read_to_string("../../docs/benchmarks/feed.json").unwrap();
        let report: serde_json::Value = serde_json::from_str(report).unwrap();
        let bytes = report["listing_bytes"].as_f64().unwrap();
        for (phase, changed) in [("update", 1.0), ("reload", 0.02)] {
            let workload = Workload { listings: 0.0, rate: 0.0, changed, bytes, log_seconds: 0.0 };
            let (router, replica) = workload.message_us();
            for (part, estimate) in [("router", router), ("server", router + COPIES * replica)] {
                let measured = report["platbook"][format!("{phase}_{part}_cpu_us")].as_f64();
                assert!((estimate / measured.unwrap() - 1.0).abs() < 0.15, "{phase}, {part}");
            }
        }
    }

    #[test]
    fn capacity_and_sizing_are_inverses() {
        let machine = Machine {
            cores: 16.0,
            memory_bytes: 128e9,
            disk_bytes: 2e12,
            disk_rate: 5e8,
            disk_iops: 12e3,
            network_rate: 1.25e9,
            compaction: Strategy::Leveled,
        };
        for nodes in [4, 10, 1_000] {
            let (most, bottleneck) = Workload::capacity(10_000.0, 1.0, nodes as f64, &machine);
            for workload in [Workload { listings: 1.0, ..most }, Workload { rate: 1.0, ..most }] {
                let (found, _) = workload.nodes(&machine);
                assert!(found == nodes || found == nodes + 1, "{found} for {nodes}");
            }
            assert_eq!(Workload { listings: 1.0, ..most }.nodes(&machine).1, bottleneck);
        }
        let small =
            Workload { listings: 1e3, rate: 1.0, changed: 1.0, bytes: 1e4, log_seconds: 0.0 };
        assert_eq!(small.nodes(&machine), (3, Bottleneck::Copies));
        assert_eq!(small.shards(48.0), 8);
        assert_eq!(Workload { listings: 2e8, ..small }.shards(48.0), 64);
        assert_eq!(Workload { listings: 2e10, ..small }.shards(48.0), 400);
    }
}
