//! Loads a snapshot into other databases with the warehouse's columns: a DuckDB file sorted by ZIP,
//! and a monthly PostgreSQL partition indexed by ZIP.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::Context;
use serde_json::{Value, json};

use super::{cpu_of_programs, took};
use crate::postgres::Postgres;

/// The listing fields extracted into columns, grouped by SQL type.
const COLUMNS: [(&str, &[&str]); 4] = [
    (
        "VARCHAR",
        &[
            "StandardStatus",
            "PropertyType",
            "PropertySubType",
            "MlsStatus",
            "UnparsedAddress",
            "City",
            "CountyOrParish",
            "StateOrProvince",
            "SubdivisionName",
            "ListAgentKey",
            "ListOfficeKey",
            "ListOfficeName",
        ],
    ),
    (
        "BIGINT",
        &[
            "ListPrice",
            "BedroomsTotal",
            "LivingArea",
            "OriginalListPrice",
            "PreviousListPrice",
            "ClosePrice",
            "YearBuilt",
            "PhotosCount",
        ],
    ),
    (
        "FLOAT8",
        &["BathroomsTotalInteger", "Latitude", "Longitude", "LotSizeSquareFeet", "LotSizeAcres"],
    ),
    (
        "TIMESTAMP",
        &[
            "ListingContractDate",
            "OnMarketDate",
            "PurchaseContractDate",
            "CloseDate",
            "OriginalEntryTimestamp",
            "StatusChangeTimestamp",
            "ModificationTimestamp",
        ],
    ),
];

/// The location and size of a snapshot.
pub(super) struct Copy<'a> {
    pub(super) file: &'a Path,
    pub(super) listings: f64,
    pub(super) raw_bytes: f64,
}

impl Copy<'_> {
    /// Loads the snapshot into each available database.
    pub(super) async fn load_databases(
        &self,
        dir: &Path,
        postgres: Option<&Path>,
    ) -> anyhow::Result<Value> {
        let duckdb = self.load_duckdb(dir)?;
        let postgresql = match postgres {
            Some(bin) => self.load_postgres(bin, dir).await?,
            None => Value::Null,
        };
        Ok(json!({"duckdb": duckdb, "postgresql": postgresql}))
    }

    /// Formats the result of one load.
    fn report(&self, wall: f64, cpu: f64, bytes: f64) -> Value {
        json!({
            "listings_per_second": self.listings / wall,
            "listings_per_cpu_second": self.listings / cpu,
            "bytes_per_raw_byte": bytes / self.raw_bytes,
        })
    }

    /// Loads a new DuckDB file. Returns null if `duckdb` is not on `PATH`.
    fn load_duckdb(&self, dir: &Path) -> anyhow::Result<Value> {
        let database = dir.join("duckdb.db");
        let sql = format!(
            "CREATE TABLE listing_changes AS SELECT json ->> 'PostalCode' AS zip, \
             json ->> 'ListingKey' AS id, {}, json::VARCHAR AS body \
             FROM read_ndjson_objects({}) ORDER BY zip, id",
            columns("TRY_CAST"),
            quoted(self.file)
        );
        let mut command = Command::new("duckdb");
        let took = match took(command.arg(&database).args(["-bail", "-c", &sql])) {
            Err(error) if error.downcast_ref::<io::Error>().is_some() => return Ok(Value::Null),
            took => took?,
        };
        let bytes = database.metadata().context("reading the DuckDB file size")?.len() as f64;
        Ok(self.report(took.wall.as_secs_f64(), took.cpu.as_secs_f64(), bytes))
    }

    /// Loads a new PostgreSQL server started from `bin`.
    async fn load_postgres(&self, bin: &Path, dir: &Path) -> anyhow::Result<Value> {
        let postgres = Postgres::start_alone(bin, dir).await?;
        let create = format!(
            "CREATE EXTENSION file_fdw; CREATE SERVER files FOREIGN DATA WRAPPER file_fdw; \
             CREATE FOREIGN TABLE copy (line text) SERVER files OPTIONS \
             (filename {}, format 'csv', quote E'\\x01', delimiter E'\\x02'); \
             CREATE TABLE listing_changes (changed_at timestamptz, zip text, id text, {}, \
             body text COMPRESSION lz4) PARTITION BY RANGE (changed_at); \
             CREATE TABLE january PARTITION OF listing_changes \
             FOR VALUES FROM ('2020-01-01') TO ('2020-02-01')",
            quoted(self.file),
            names_and_types()
        );
        postgres.query(&create).await?;
        // OFFSET 0 keeps PostgreSQL from reading the JSON once for each column.
        let load = format!(
            "INSERT INTO listing_changes SELECT '2020-01-01 12:00Z', json ->> 'PostalCode', \
             json ->> 'ListingKey', {}, line FROM (SELECT line, line::jsonb AS json FROM copy \
             OFFSET 0) listings; CREATE INDEX ON listing_changes (zip, id)",
            columns("CAST")
        );
        let (before, began) = (cpu_of_programs()?, Instant::now());
        postgres.query(&load).await?;
        postgres.query("CHECKPOINT").await?;
        let wall = began.elapsed().as_secs_f64();
        let size = postgres.query("SELECT pg_total_relation_size('january')").await?;
        let bytes = size.first().and_then(|row| row.first()?.parse().ok());
        // A child's CPU time is accounted only after it exits.
        postgres.stop().await?;
        let cpu = cpu_of_programs()? - before;
        Ok(self.report(wall, cpu.as_secs_f64(), bytes.context("parsing the table size")?))
    }
}

/// Returns the SQL expressions that extract the columns from `json`.
fn columns(cast: &str) -> String {
    every(|kind, name| format!("{cast}(json ->> '{name}' AS {kind}) AS {name}"))
}

fn names_and_types() -> String {
    every(|kind, name| format!("{name} {kind}"))
}

fn every(column: impl Fn(&str, &str) -> String) -> String {
    let columns =
        COLUMNS.iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name)));
    columns.map(|(kind, name)| column(kind, name)).collect::<Vec<String>>().join(", ")
}

fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', "''"))
}
