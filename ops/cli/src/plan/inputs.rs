//! The unit costs of the services. `make scale` and `make bench-plan` measure `costs.json`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// The inputs by which the model divides.
const DIVISORS: [&str; 5] = [
    "burst_seconds",
    "users_per_request_per_second",
    "users_per_stream",
    "opensearch_shard_bytes",
    "searches_per_zip",
];

/// Defines one field per input, and lists them so that the output cannot omit one.
macro_rules! inputs {
    (
        measured { $($(#[$first:meta])* $measured:ident,)* }
        assumed { $($(#[$second:meta])* $assumed:ident = $value:expr,)* }
    ) => {
        #[derive(Clone, Copy, Debug)]
        pub(crate) struct Costs {
            $($(#[$first])* pub(crate) $measured: f64,)*
            $($(#[$second])* pub(crate) $assumed: f64,)*
        }

        impl Costs {
            fn take(values: &mut BTreeMap<String, f64>) -> Result<Costs> {
                let mut take = |name: &str| values.remove(name);
                Ok(Costs {
                    $($measured: take(stringify!($measured)).context(stringify!($measured))?,)*
                    $($assumed: take(stringify!($assumed)).unwrap_or($value),)*
                })
            }

            pub(crate) fn describe(&self, all: &mut Inputs) {
                $(all.measured[stringify!($measured)] = self.$measured.into();)*
                $(all.assumed[stringify!($assumed)] = self.$assumed.into();)*
            }
        }
    };
}

/// The inputs of a plan. Each part is a JSON object of numbers, by name.
#[derive(serde::Serialize)]
pub(crate) struct Inputs {
    pub(crate) measured: Value,
    pub(crate) assumed: Value,
}

inputs! {
    measured {
        /// The cores that a node with four shards uses without any load.
        idle_cores_per_node,
        /// CPU time of an ingester.
        ingest_us_per_kb,
        /// CPU time of the store per listing of a search result.
        read_us,
        /// Server CPU time to read an uncached ZIP as JSON, per KB of listings.
        zip_uncached_us_per_kb,
        /// The same after one write to a cached ZIP.
        zip_cached_us_per_kb,
        /// The same two for stored frames, still per KB of JSON.
        frames_uncached_us_per_kb,
        frames_cached_us_per_kb,
        /// The same two with gzip.
        gzip_uncached_us_per_kb,
        gzip_cached_us_per_kb,
        /// The size of such a response.
        gzip_bytes_per_raw_byte,
        /// CPU time of the store to stream a change to one consumer.
        stream_us,
        /// CPU time to write changes to the warehouse.
        warehouse_us_per_kb,
        /// CPU time to merge a listing of 10 KB twice, and then cluster it.
        compaction_us,
        /// CPU time of a derivation round per listing that it rewrites.
        round_us_per_listing,
        /// Its additional CPU time per new change.
        round_us_per_change,
        /// The size of a row of `listing_history`.
        history_bytes_per_row,
        /// The size of the warehouse's private state.
        derivation_bytes_per_listing,
        /// The size of the events and statistics, with their private copies.
        market_bytes_per_listing,
        /// CPU time of a checkpoint of the warehouse's log, per file or tombstone.
        checkpoint_us_per_entry,
        /// Memory of a process that lists all files of the warehouse.
        warehouse_list_bytes_per_file,
        /// CPU time to back up changes.
        backup_us_per_kb,
        /// CPU time to publish changes to Kafka.
        kafka_us_per_kb,
        /// CPU time to index a change in embedded search.
        index_us,
        /// The size of a listing in the embedded index.
        index_bytes_per_searchable_listing,
        /// Memory of comps per listing in its markets.
        comps_bytes_per_listing,
        /// CPU time to refit a market, per listing in it.
        comps_refit_us_per_listing,
        /// Memory of the console per live stream.
        console_bytes_per_stream,
        /// CPU time of alerts for a change of no field that searches test.
        alerts_us_per_change,
        /// CPU time to render and send an email with one listing.
        alerts_us_per_email,
        /// PostgreSQL's CPU time for such a change.
        postgresql_us_per_change,
        /// PostgreSQL's CPU time for an email.
        postgresql_us_per_email,
        /// CPU time of alerts for each further listing that an email shows.
        alerts_us_per_listing_shown,
        /// PostgreSQL's CPU time for the same.
        postgresql_us_per_listing_shown,
        /// CPU time of the store for every listing shown. Emails that leave together share reads.
        store_us_per_listing_shown,
        /// CPU time of alerts to keep an event for digests.
        alerts_us_per_history,
        /// PostgreSQL's CPU time for the same.
        postgresql_us_per_history,
        /// What PostgreSQL writes to its disk for the same.
        postgresql_written_bytes_per_history,
        /// The size of a saved search in PostgreSQL, including indexes.
        postgresql_bytes_per_search,
        /// The size of a listing's filter values in PostgreSQL.
        postgresql_bytes_per_listing,
        /// The size of an entry in the delivery log.
        postgresql_bytes_per_email,
        /// CPU time that an indexer spends on a change for OpenSearch.
        indexer_us,
        /// CPU time of a search in an API replica, for equal shares of filters and text.
        search_api_us,
        /// OpenSearch's CPU time for those searches, on a small index.
        opensearch_us_per_query,
        /// OpenSearch's CPU time to index a change in one copy.
        opensearch_us_per_change,
        /// The size of a listing in one copy of the OpenSearch index.
        opensearch_bytes_per_listing,
        /// CPU time of comps to read, store and score a change.
        comps_us_per_change,
        /// CPU time of a request in the console.
        console_us_per_request,
        /// CPU time of a search with the embedded index.
        embedded_query_us,
        /// PostgreSQL's CPU time to check the session of a request.
        postgresql_us_per_request,
        /// The part of a change's cost in comps that stores it, on one thread.
        comps_store_us,
        /// The part that scores it, which only the holders of its market do.
        comps_score_us,
        /// CPU time of the opportunity feed for a change without a flag.
        feed_us_per_change,
        /// The same for a flagged change.
        feed_us_per_flag,
        /// CPU time of one console for a change that nobody watches.
        console_us_per_change,
        /// CPU time of a digest for each listing that has changed in its place.
        digest_us_per_listing,
        /// PostgreSQL's CPU time for the same.
        postgresql_us_per_digest_listing,
        /// The size of an email's text in the delivery log.
        postgresql_bytes_per_email_text,
        /// The size of the changes that digests still need, per changed listing.
        postgresql_bytes_per_history,
        /// The instant searches that accept an event, if half of `searches_per_zip` are instant.
        matches_per_cut,
        /// CPU time of alerts to find and store one such match.
        alerts_us_per_instant_match,
        /// PostgreSQL's CPU time for the same.
        postgresql_us_per_match,
        /// What PostgreSQL writes to its disk for a change without matches.
        postgresql_written_bytes_per_change,
        /// The same for a match.
        postgresql_written_bytes_per_match,
        /// The same for an email.
        postgresql_written_bytes_per_email,
        /// What a comps replica writes to its disk for a change in one of its markets.
        comps_written_bytes_per_change,
        /// The disk space of a comps replica per listing in its markets.
        comps_disk_bytes_per_listing,
        /// CPU time of the store for a change that arrives alone, beyond one in a burst.
        store_us_per_batch,
        /// CPU time of a digest apart from its listings and its email.
        alerts_us_per_digest,
        /// PostgreSQL's CPU time for the same.
        postgresql_us_per_digest,
        /// The cores that an ingester spends on small batches, under a steady flow of any rate.
        ingest_batch_cores,
        /// The same for a replica of embedded search.
        search_batch_cores,
        /// The same for a replica of comps.
        comps_batch_cores,
        /// The same for a replica of alerts.
        alerts_batch_cores,
        /// The same in PostgreSQL, for each replica of alerts.
        postgresql_batch_cores,
        /// The same for a console.
        console_batch_cores,
        /// The same for a member of the warehouse.
        warehouse_batch_cores,
        /// The same for a member of the backup.
        backup_batch_cores,
    }
    assumed {
        /// Every request counts as a search, which reads this many listings from the store.
        listings_per_request = 20.0,
        /// The number of users for each request per second at the peak.
        users_per_request_per_second = 40_000.0,
        /// The number of users for each open live stream.
        users_per_stream = 1_000.0,
        /// The peak rate of a given number of emails as a multiple of the average.
        email_peak_factor = 2.5,
        /// The share of the daily digests that are due in the busiest hour: 08:00 in the most
        /// populous time zone.
        morning_share = 0.45,
        /// The time that the relay takes to accept an email.
        smtp_seconds = 0.05,
        /// The time for which a commit occupies the warehouse's log: four requests to a bucket.
        warehouse_commit_seconds = 0.2,
        /// The share of the listings that are on the market, or have left it within a month.
        offered_share = 0.1,
        /// The share of the changes that concern any other listing.
        ended_change_share = 0.01,
        /// The largest primary shard in OpenSearch.
        opensearch_shard_bytes = 30e9,
        /// The density at which matching was measured.
        searches_per_zip = 2_440.0,
        /// The listings in the place of a search as a multiple of the average ZIP's, as in the
        /// scale run. Cities and map areas span several ZIPs, and searches favour large ones.
        zips_per_search = 3.5,
        /// The homes that an old search remembers, at their limit. A scale run has none.
        homes_bytes_per_search = 1_600.0,
        /// The share of the searches that are daily digests, as in the measurement.
        digest_share = 0.5,
        /// The peak rate of market events as a multiple of their average.
        event_peak_factor = 10.0,
        /// The duration of a burst at `--rate`.
        burst_seconds = 1_200.0,
        /// The share of the changes in one burst a day that are events, beyond the market's.
        cut_share = 0.0,
        /// The size of a change in a stream without bodies.
        summary_bytes_per_change = 250.0,
        /// The cores that one server uses without any load.
        serve_idle_cores = 0.1,
        /// The memory of its services apart from their indexes, models and live streams.
        serve_services_bytes = 1_073_741_824.0,
        /// The time for which a busy shard collects changes into one batch.
        batch_seconds = 0.01,
        /// The share of the changes that concern an opportunity.
        flagged_share = 0.015,
        /// A busy backup starts a new series when its changes outnumber the rows of its snapshot.
        snapshot_rows_per_change = 1.0,
        /// The traffic of a month as a share of what the peak rates would add up to. `--daily`
        /// replaces it for the feed.
        average_share_of_peak = 0.1,
        /// The full snapshots that a backup keeps, each with the changes that follow it.
        backup_series = 2.0,
        /// The price of sending email.
        dollars_per_thousand_emails = 0.10,
        /// The price of requests to the queue.
        dollars_per_million_queue_requests = 0.40,
        /// The price of traffic between availability zones, for both directions together.
        dollars_per_gb_across_zones = 0.02,
    }
}

impl Costs {
    /// Returns the recorded costs, except for those that `file` replaces.
    pub(crate) fn load(file: Option<&Path>) -> Result<Costs> {
        let mut values: BTreeMap<String, f64> = serde_json::from_str(include_str!("costs.json"))?;
        if let Some(file) = file {
            let bytes = std::fs::read(file);
            let bytes = bytes.with_context(|| format!("cannot read {}", file.display()))?;
            let (text, is_malformed) = encoding_rs::UTF_8.decode_with_bom_removal(&bytes);
            ensure!(!is_malformed, "--costs is not UTF-8; save the file in that encoding");
            let own = serde_json::from_str(&text);
            values.append(&mut own.context(
                "--costs must be a JSON object of numbers, as `scale.py fit` prints for a run",
            )?);
        }
        ensure!(values.values().all(|cost| *cost >= 0.0), "--costs has a negative number");
        for (name, value) in &values {
            let is_share = name.ends_with("_share") || name == "average_share_of_peak";
            ensure!(!is_share || *value <= 1.0, "--costs: {name} is a fraction, from 0 to 1");
            let is_divisor = DIVISORS.contains(&name.as_str());
            ensure!(!is_divisor || *value > 0.0, "--costs: {name} must be above 0");
        }
        let costs = Costs::take(&mut values)?;
        ensure!(costs.burst_seconds <= 86_400.0, "--costs: burst_seconds must be at most a day");
        ensure!(costs.event_peak_factor >= 1.0, "--costs: event_peak_factor must be at least 1");
        let unknown = Vec::from_iter(values.into_keys()).join(", ");
        ensure!(
            unknown.is_empty(),
            "--costs has names that are not inputs of a service: {unknown}; spell them as \
             `-o json` does; the inputs of the store are fixed, or have flags"
        );
        Ok(costs)
    }
}
