//! A node's metrics, in Prometheus' text format.

use platbook_engine::store::OrderingCacheUsage;
use platbook_server::metrics::Page;
use platbook_server::{FullResponse, Status};

use crate::catch_up::report;
use crate::health::disk_space;
use crate::node::{Disk, Node};
use crate::raft::Role;
use crate::retention::Retention;
use crate::shard::Shard;

impl Status for Node {
    fn unready(&self) -> Option<String> {
        Node::unready(self)
    }

    fn metrics(&self) -> FullResponse {
        let mut page = page(self);
        self.security().write_metrics(&mut page);
        page.put_build_info();
        page.into_response()
    }
}

/// All metrics of a node.
fn page(node: &Node) -> Page {
    let mut page = Page::default();
    let mut put = |name: &str, help: &str, value: f64| {
        page.help(name, help);
        page.put(name, value);
    };
    let shards = node.shards().all();
    let raft_states: Vec<_> = shards.iter().map(|shard| shard.group().raft_state()).collect();
    let led = raft_states.iter().filter(|s| s.role == Role::Leader).count();
    let fenced = raft_states.iter().filter(|s| s.fault.is_some()).count();
    let leaderless = raft_states.iter().filter(|s| s.leader.is_none()).count();
    let is_ready = node.unready().is_none();
    put("platbook_node_ready", "1 while `/readyz` reports ready.", f64::from(u8::from(is_ready)));
    put("platbook_node_replicas", "Replicas running on this node.", shards.len() as f64);
    put("platbook_node_replicas_leading", "Replicas that lead their shard.", led as f64);
    put("platbook_node_replicas_fenced", "Replicas stopped by a fault.", fenced as f64);
    put(
        "platbook_node_replicas_missing",
        "Replicas assigned to this node that are not running.",
        node.replicas_missing() as f64,
    );
    put(
        "platbook_node_replicas_lost",
        "Replicas that were lost with an earlier disk and are not replaced yet.",
        node.replicas_lost() as f64,
    );
    put("platbook_node_shards_leaderless", "Shards without a known leader.", leaderless as f64);
    report::put_metrics(node, &mut put);
    put_disk_health(node, &mut put);
    node.health().comparisons().put_metrics(&mut put);
    crate::contents::put_metrics(node, &mut put);
    node.health().starvation().put_metrics(&mut put);
    node.health().reclaim().put_metrics(&mut put);
    put_capacity(node, &shards, &mut put);
    let scrub = node.scrub().progress();
    put("platbook_node_scrub_bytes_total", "Bytes verified by scrubbing.", scrub.bytes as f64);
    put("platbook_node_scrub_passes_total", "Completed scrub passes.", scrub.passes as f64);
    let offset_ms = node.clock_offset_ms() as f64;
    put("platbook_node_clock_offset_ms", "Offset of this clock from the cluster time.", offset_ms);
    put(
        "platbook_node_leaderships_received_total",
        "Leadership transfers to replicas on this node.",
        node.health().leaderships_received() as f64,
    );
    put(
        "platbook_node_callers_refused_total",
        "Connections and requests rejected as malformed or from another cluster.",
        node.rejections().count() as f64,
    );
    put_lag(&shards, &mut put);
    if let Some(disk) = node.opened() {
        put_disk(disk, &mut put);
        let now = node.clocks().cluster().local().wall();
        put(
            "platbook_store_oldest_snapshot_seconds",
            "Age of the oldest snapshot that a reader holds open.",
            disk.store.oldest_snapshot().map_or(0, |at| now.0.saturating_sub(at.0) / 1_000) as f64,
        );
        put_retention(node, disk, &shards, &mut put);
        let syncs = "platbook_log_sync_duration_seconds";
        page.help(syncs, "Histogram of fdatasync latency.");
        page.put_buckets(syncs, &[], disk.log.sync_durations());
    }
    page
}

fn put_capacity(node: &Node, shards: &[Shard], put: &mut impl FnMut(&str, &str, f64)) {
    if let Some((free, size)) = disk_space(node.data().path()) {
        put("platbook_node_disk_free_bytes", "Available space on the data disk.", free as f64);
        put("platbook_node_disk_size_bytes", "Size of the data disk.", size as f64);
    }
    let led = shards.iter().filter(|shard| shard.group().is_leader());
    let listings: u64 = led.clone().map(|shard| node.health().census().listings(shard.id())).sum();
    put("platbook_node_listings", "Live listings in shards that this node leads.", listings as f64);
    let suspects: u64 = led.clone().map(|shard| node.health().census().suspects(shard.id())).sum();
    put("platbook_node_suspects", "Suspects in shards that this node leads.", suspects as f64);
    put(
        "platbook_node_quarantined_messages",
        "Quarantined messages in shards that this node leads.",
        led.map(|shard| shard.store().applied().quarantine_count).sum::<u64>() as f64,
    );
}

fn put_disk_health(node: &Node, put: &mut impl FnMut(&str, &str, f64)) {
    put(
        "platbook_node_read_only",
        "1 while writes are refused because the disk is nearly full.",
        f64::from(u8::from(node.is_read_only())),
    );
    put(
        "platbook_node_compactions_paused",
        "1 while compactions are paused because their output might not fit on the disk.",
        f64::from(u8::from(node.health().space().are_compactions_paused())),
    );
    put(
        "platbook_node_damaged",
        "1 if data loss was detected on disk and the node must be rebuilt.",
        f64::from(u8::from(node.health().damage().is_some())),
    );
    put(
        "platbook_node_disk_slow",
        "1 while the node declines leadership because its log disk is slow.",
        f64::from(u8::from(node.health().is_disk_slow())),
    );
    node.health().stalls().put_metrics(put);
}

fn put_disk(disk: &Disk, put: &mut impl FnMut(&str, &str, f64)) {
    let log = disk.log.counters();
    put("platbook_log_syncs_total", "Number of fdatasync calls.", log.syncs as f64);
    put("platbook_log_records_total", "Records written.", log.records as f64);
    put("platbook_log_bytes_total", "Bytes written.", log.bytes as f64);
    put("platbook_log_sync_us_p50", "Median fdatasync latency.", log.sync_us_p50 as f64);
    put("platbook_log_sync_us_p99", "p99 fdatasync latency.", log.sync_us_p99 as f64);
    put("platbook_log_disk_bytes", "Total log segment size.", log.disk_bytes as f64);
    let (disk_bytes_max, _) = disk.log.limits();
    put("platbook_log_disk_bytes_max", "Value of `--log-bytes-max`.", disk_bytes_max as f64);
    let store = disk.store.counters();
    put("platbook_store_file_bytes", "Total SST file size.", store.file_bytes as f64);
    put("platbook_store_memtable_bytes", "Memtable size.", store.memtable_bytes as f64);
    put("platbook_store_cache_bytes", "Block cache usage.", store.cache_bytes as f64);
    let OrderingCacheUsage { bytes, limit_bytes, keys, hits, misses } =
        disk.store.ordering_cache_usage();
    put("platbook_store_ordering_cache_bytes", "Ordering cache usage.", bytes as f64);
    put(
        "platbook_store_ordering_cache_limit_bytes",
        "Current limit of the ordering cache, which falls while the cache does not pay.",
        limit_bytes as f64,
    );
    put("platbook_store_ordering_cache_keys", "Keys in the ordering cache.", keys as f64);
    put(
        "platbook_store_ordering_cache_hits_total",
        "Lookups that the ordering cache has answered.",
        hits as f64,
    );
    put(
        "platbook_store_ordering_cache_misses_total",
        "Lookups by writes and reads that went to RocksDB, including those for new listings.",
        misses as f64,
    );
}

/// Writes the backlog and the consumer group lag for the shards that this node leads.
fn put_lag(shards: &[Shard], put: &mut impl FnMut(&str, &str, f64)) {
    let overtaken: u64 = shards.iter().map(|shard| shard.lag().overtaken()).sum();
    let oldest_ms = shards.iter().map(|shard| shard.lag().oldest_ms()).max().unwrap_or(0);
    put(
        "platbook_node_unsettled_writes",
        "Backlog of interrupted moves and other abandoned writes, in shards that this node leads.",
        shards.iter().map(Shard::abandoned_writes).sum::<u64>() as f64,
    );
    put(
        "platbook_node_groups_overtaken",
        "Consumer group offsets older than the retained log, in shards that this node leads.",
        overtaken as f64,
    );
    put(
        "platbook_node_group_lag_seconds",
        "Age of the oldest change unacknowledged by a group, in shards that this node leads.",
        (oldest_ms / 1_000) as f64,
    );
}

fn put_retention(
    node: &Node,
    disk: &Disk,
    shards: &[Shard],
    put: &mut impl FnMut(&str, &str, f64),
) {
    let (bytes_max, age_max) = disk.log.limits();
    let bytes_per_second = node.health().log_bytes_per_second();
    let retention = Retention { bytes_max, age_max, bytes_per_second };
    let window = retention.window_seconds();
    put(
        "platbook_log_retention_window_seconds",
        "Estimated time that a new change stays in the log, at the recent write rate.",
        window as f64,
    );
    let remaining = shards.iter().filter_map(|shard| shard.lag().remaining_seconds(&retention));
    put(
        "platbook_node_group_retention_remaining_seconds",
        "Estimated time until the log drops a change that a consumer group has not acknowledged.",
        remaining.min().unwrap_or(window) as f64,
    );
}
