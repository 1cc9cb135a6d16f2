//! Names the origin of each default that is not measured. `docs/reference/plan.md` has the details.

use serde_json::Value;

/// Each source, with the names of its inputs.
const SOURCES: [(&str, &str); 16] = [
    ("estimate from Realtor.com's listing counts and NAR's sales", "market_events_per_day"),
    ("estimate from the US population in Eastern time", "morning_share"),
    ("estimate: a burst has no events beyond the market's", "cut_share"),
    ("estimate: half of the smallest memory budget", "serve_services_bytes"),
    ("estimate: the design assumes 6 to 20 KB", "listing_bytes"),
    ("design target", "burst_seconds zip_reads_per_second users_per_request_per_second"),
    ("benchmark of one server", "serve_idle_cores"),
    ("the scale run's density, to which matches_per_cut refers", "searches_per_zip"),
    ("worst case", "changed_percent_of_messages zip_cached_percent homes_bytes_per_search"),
    ("estimate, as in the scale run", "zips_per_search digest_share"),
    ("estimate: --rate for average_share_of_peak of the day", "messages_per_day"),
    ("Platbook's behaviour", "copies snapshot_rows_per_change derived_retention_hours"),
    ("compaction benchmark", REWRITES),
    (
        "example machine",
        "cores memory_bytes disk_bytes disk_bytes_per_second disk_operations_per_second \
         network_bytes_per_second",
    ),
    (
        "estimate of cloud prices",
        "dollars_a_month_per_gb dollars_a_month_per_machine dollars_per_thousand_emails \
         dollars_per_million_queue_requests dollars_per_gb_across_zones",
    ),
    (
        "estimate",
        "saved_searches_per_user emails_per_user_and_day email_peak_factor listings_per_request \
         users_per_stream flagged_share average_share_of_peak changed_percent_of_a_copy zips \
         smtp_seconds warehouse_commit_seconds batch_seconds backup_series opensearch_shard_bytes \
         summary_bytes_per_change bytes_per_unchanged_message metadata_bytes_per_listing \
         index_bytes_per_listing event_peak_factor zip_listings used_share_of_a_machine \
         offered_share ended_change_share",
    ),
];

/// This input has no default of its own, because it follows from `--compaction`.
const REWRITES: &str = "times_that_tables_are_written_again";

/// Returns an object with the source of each `assumed` input. One that differs from its value in
/// `defaults` comes from the user.
pub(super) fn by_input(assumed: &Value, defaults: &Value) -> Value {
    let is_given = |name: &str| name != REWRITES && assumed[name] != defaults[name];
    let pairs = SOURCES
        .iter()
        .flat_map(|(source, names)| names.split(' ').map(move |name| (name, *source)));
    pairs.map(|(name, source)| (name, if is_given(name) { "given" } else { source })).collect()
}
