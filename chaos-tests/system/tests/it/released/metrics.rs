//! Checks the name, type and labels of every released metric.

use std::collections::{BTreeMap, BTreeSet};

use crate::installation::cluster;
use crate::released::contract::Server;

/// A server's unlabelled metrics, grouped by type.
type Plain = [(&'static str, &'static [&'static str]); 2];

const NODE: Plain = [
    (
        "counter",
        &[
            "platbook_node_scrub_bytes_total",
            "platbook_node_scrub_passes_total",
            "platbook_node_leaderships_received_total",
            "platbook_node_callers_refused_total",
            "platbook_log_syncs_total",
            "platbook_log_records_total",
            "platbook_log_bytes_total",
        ],
    ),
    (
        "gauge",
        &[
            "platbook_node_replicas",
            "platbook_node_replicas_leading",
            "platbook_node_replicas_fenced",
            "platbook_node_replicas_missing",
            "platbook_node_replicas_lost",
            "platbook_node_shards_leaderless",
            "platbook_node_read_only",
            "platbook_node_damaged",
            "platbook_node_disk_slow",
            "platbook_node_clock_offset_ms",
            "platbook_node_groups_overtaken",
            "platbook_node_group_lag_seconds",
            "platbook_log_sync_us_p50",
            "platbook_log_sync_us_p99",
            "platbook_log_disk_bytes",
            "platbook_store_file_bytes",
            "platbook_store_memtable_bytes",
            "platbook_store_cache_bytes",
        ],
    ),
];

const ROUTER: Plain = [
    (
        "counter",
        &[
            "platbook_router_requests_shed_total",
            "platbook_router_listings_streamed_total",
            "platbook_router_cache_hits_total",
            "platbook_router_not_modified_total",
            "platbook_router_streams_cut_total",
        ],
    ),
    (
        "gauge",
        &[
            "platbook_router_connections",
            "platbook_router_requests_in_flight",
            "platbook_router_cache_bytes",
            "platbook_router_followers_resting",
        ],
    ),
];

const INGEST: Plain = [
    (
        "counter",
        &[
            "platbook_ingest_messages_received_total",
            "platbook_ingest_messages_done_total",
            "platbook_ingest_messages_busy_total",
            "platbook_ingest_messages_later_total",
            "platbook_ingest_quarantine_refused_total",
            "platbook_ingest_delete_retries_total",
            "platbook_ingest_visibility_extensions_total",
        ],
    ),
    (
        "gauge",
        &[
            "platbook_ingest_messages_held",
            "platbook_ingest_lag_seconds",
            "platbook_ingest_queue_messages_waiting",
            "platbook_ingest_queue_messages_in_flight",
            "platbook_ingest_queue_in_flight_alarm",
        ],
    ),
];

const FEED: Plain = [
    (
        "counter",
        &[
            "platbook_feed_messages_accepted_total",
            "platbook_feed_messages_delivered_total",
            "platbook_feed_messages_deleted_total",
        ],
    ),
    ("gauge", &["platbook_feed_messages_waiting", "platbook_feed_messages_in_flight"]),
];

/// A label and its values. A metric with two labels has every combination.
type Label = (&'static str, &'static [&'static str]);
const ROUTE: Label = ("route", &["zip", "listing", "write", "bulk", "other"]);
const STATUS: Label = ("status", &["1xx", "2xx", "3xx", "4xx", "5xx"]);
const KIND: Label = ("kind", &["propose", "registers", "rows"]);
const OUTCOMES: &[&str] = &["applied", "unchanged", "duplicate", "stale", "suspect", "quarantined"];

const ROUTER_LABELLED: [(&str, &str, &[Label]); 5] = [
    ("counter", "platbook_router_responses_total", &[ROUTE, STATUS]),
    ("histogram", "platbook_router_request_duration_seconds", &[ROUTE]),
    ("counter", "platbook_router_batch_items_total", &[KIND]),
    ("counter", "platbook_router_batch_failures_total", &[KIND]),
    ("histogram", "platbook_router_batch_duration_seconds", &[KIND]),
];

const INGEST_LABELLED: [(&str, &str, &[Label]); 2] = [
    ("counter", "platbook_ingest_messages_total", &[("outcome", OUTCOMES)]),
    ("counter", "platbook_ingest_errors_total", &[("step", &["poll", "post"])]),
];

/// A parsed `/metrics` response.
struct Page {
    types: BTreeMap<String, String>,
    /// Names with their labels.
    series: BTreeSet<String>,
}

impl Page {
    async fn of(address: &str) -> Page {
        let response = Server::at(address).get("/metrics").await;
        let (mut types, mut series) = (BTreeMap::new(), BTreeSet::new());
        for line in response.text().lines() {
            let words: Vec<&str> = line.split(' ').collect();
            match words[..] {
                ["#", "TYPE", name, kind] => drop(types.insert(name.into(), kind.into())),
                [name, _] => drop(series.insert(name.replace("{}", ""))),
                _ => assert!(line.starts_with("# HELP "), "{line}"),
            }
        }
        Page { types, series }
    }

    fn has(&self, kind: &str, name: &str, labels: &[Label]) {
        assert_eq!(self.types.get(name).map(String::as_str), Some(kind), "{name}");
        let mut sets = vec![String::new()];
        for (label, values) in labels {
            let with = |set: &String| {
                let comma = if set.is_empty() { "" } else { "," };
                values.iter().map(move |value| format!("{set}{comma}{label}=\"{value}\"")).collect()
            };
            sets = sets.iter().flat_map(|set| -> Vec<String> { with(set) }).collect();
        }
        for set in sets {
            let wanted: Vec<String> = match (kind, set.is_empty()) {
                ("histogram", _) => vec![
                    format!("{name}_bucket{{{set},le=\"+Inf\"}}"),
                    format!("{name}_sum{{{set}}}"),
                    format!("{name}_count{{{set}}}"),
                ],
                (_, true) => vec![name.to_string()],
                (_, false) => vec![format!("{name}{{{set}}}")],
            };
            let missing: Vec<&String> =
                wanted.iter().filter(|wanted| !self.series.contains(*wanted)).collect();
            assert!(missing.is_empty(), "{missing:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_is_exposed_with_its_type_and_labels() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    for (address, plain, labelled) in [
        (&cluster.node_addresses[0], NODE, &[][..]),
        (&cluster.router_address, ROUTER, &ROUTER_LABELLED),
        (&cluster.ingest_address, INGEST, &INGEST_LABELLED),
        (&cluster.feed_address, FEED, &[]),
    ] {
        let page = Page::of(address).await;
        for (kind, names) in plain {
            names.iter().for_each(|name| page.has(kind, name, &[]));
        }
        labelled.iter().for_each(|(kind, name, labels)| page.has(kind, name, labels));
    }
}
