//! The unit costs of the services, and where each comes from. `docs/scale.md` gives the methods.

use serde_json::{Map, Value};

/// The evidence behind an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Measured,
    /// Measured in a debug build, which overstates the CPU time of Platbook's own code.
    MeasuredInDebug,
    Assumed,
}

/// Defines one constant per input, and lists them so that the output cannot omit one.
macro_rules! inputs {
    ($($(#[$comment:meta])* $origin:ident $name:ident = $value:expr;)*) => {
        $($(#[$comment])* pub(crate) const $name: f64 = $value;)*
        const ALL: &[(Origin, &str, f64)] = &[$((Origin::$origin, stringify!($name), $name)),*];
    };
}

inputs! {
    /// CPU time that the queue adds to a write.
    Measured INGEST_US_PER_KB = 27.0;
    /// CPU time of a read by id, in all processes.
    Measured READ_US = 114.0;
    /// Server CPU time to read a ZIP that is not cached, per KB of listings.
    Measured ZIP_UNCACHED_US_PER_KB = 3.1;
    /// The same after one write to a cached ZIP.
    Measured ZIP_CACHED_US_PER_KB = 1.0;
    /// CPU time to stream a change to one consumer.
    Measured STREAM_US = 4.0;
    /// CPU time to write changes to the warehouse.
    Measured WAREHOUSE_US_PER_KB = 9.5;
    /// CPU time to merge a listing of 10 KB twice, and then cluster it.
    Measured COMPACTION_US = 519.0;
    /// CPU time of a derivation round per listing. A busy feed makes it rewrite all of them.
    Measured ROUND_US_PER_LISTING = 8.0;
    /// Its additional CPU time per new change.
    Measured ROUND_US_PER_CHANGE = 7.2;
    /// CPU time of a checkpoint of the warehouse's log, per file or tombstone.
    Measured CHECKPOINT_US_PER_ENTRY = 3.3;
    /// Memory of a process that lists all files of the warehouse.
    Measured WAREHOUSE_LIST_BYTES_PER_FILE = 1_386.0;
    /// CPU time to back up changes.
    Measured BACKUP_US_PER_KB = 8.4;
    /// CPU time to publish changes to Kafka.
    Measured KAFKA_US_PER_KB = 7.4;
    /// CPU time to index a change in embedded search.
    Measured INDEX_US = 100.0;
    /// The size of a listing in the embedded index.
    Measured INDEX_BYTES_PER_SEARCHABLE_LISTING = 370.0;
    /// Memory of one comps replica per listing.
    Measured COMPS_BYTES_PER_LISTING = 173.0;
    /// CPU time to refit a market, per listing in it.
    Measured COMPS_REFIT_US_PER_LISTING = 37.0;
    /// Memory of the console per live stream.
    Measured CONSOLE_BYTES_PER_STREAM = 38_000.0;

    /// CPU time that the alerts leader spends on a price change without matches.
    Measured ALERTS_US_PER_CHANGE = 178.0;
    /// CPU time that the alerts leader spends on each matching search.
    Measured ALERTS_US_PER_MATCH = 6.3;
    /// CPU time to render and send an email.
    Measured ALERTS_US_PER_EMAIL = 485.0;
    /// PostgreSQL's CPU time for such a change.
    Measured POSTGRESQL_US_PER_CHANGE = 169.0;
    /// PostgreSQL's CPU time per email with one match.
    Measured POSTGRESQL_US_PER_EMAIL = 292.0;
    /// The size of a saved search in PostgreSQL, including indexes.
    Measured POSTGRESQL_BYTES_PER_SEARCH = 1_016.0;
    /// The size of a listing's filter values in PostgreSQL.
    Measured POSTGRESQL_BYTES_PER_LISTING = 317.0;
    /// The size of an entry in the delivery log.
    Measured POSTGRESQL_BYTES_PER_EMAIL = 918.0;
    /// CPU time that an indexer spends on a change for OpenSearch.
    MeasuredInDebug INDEXER_US = 710.0;
    /// CPU time of a search in an API replica, for equal shares of filters and text.
    MeasuredInDebug SEARCH_API_US = 15_200.0;
    /// OpenSearch's CPU time for those searches, on a small index.
    Measured OPENSEARCH_US_PER_QUERY = 26_500.0;
    /// OpenSearch's CPU time to index a change in one copy.
    Measured OPENSEARCH_US_PER_CHANGE = 1_370.0;
    /// The size of a listing in one copy of the OpenSearch index.
    Measured OPENSEARCH_BYTES_PER_LISTING = 867.0;
    /// A released field of the output. The model uses the costs of a round above.
    MeasuredInDebug DERIVATION_US_PER_ROW = 140.0;

    /// CPU time to apply a change in comps, which parses it as embedded search does.
    Assumed COMPS_US_PER_CHANGE = 100.0;
    /// CPU time of a request in the console.
    Assumed CONSOLE_US_PER_REQUEST = 1_000.0;
    /// CPU time of a query in the embedded index.
    Assumed EMBEDDED_QUERY_US = 10_000.0;
    /// PostgreSQL's CPU time to check the session of a request.
    Assumed POSTGRESQL_US_PER_REQUEST = 100.0;
    /// Every request counts as a search, which reads this many listings from the store.
    Assumed LISTINGS_PER_REQUEST = 20.0;
    /// The number of users for each request per second at the peak.
    Assumed USERS_PER_REQUEST_PER_SECOND = 40_000.0;
    /// The number of users for each open live stream.
    Assumed USERS_PER_STREAM = 1_000.0;
    /// The number of matches that one email reports.
    Assumed MATCHES_PER_EMAIL = 5.0;
    /// The peak rate of emails as a multiple of the average.
    Assumed EMAIL_PEAK_FACTOR = 2.5;
    /// The time that the relay takes to accept an email.
    Assumed SMTP_SECONDS = 0.05;
    /// The time for which a commit occupies the warehouse's log: four requests to a bucket.
    Assumed WAREHOUSE_COMMIT_SECONDS = 0.2;
    /// The largest primary shard in OpenSearch.
    Assumed OPENSEARCH_SHARD_BYTES = 30e9;
}

/// Adds the inputs of one origin to a JSON object.
pub(crate) fn extend(object: &mut Map<String, Value>, origin: Origin) {
    let inputs = ALL.iter().filter(|(found, ..)| *found == origin);
    object.extend(inputs.map(|(_, name, value)| (name.to_lowercase(), Value::from(*value))));
}
