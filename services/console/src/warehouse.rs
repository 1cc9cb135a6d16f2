//! Queries and verifies the warehouse by running `platbook-sql` and `platbook-warehouse`.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow};
use platbook_api::ApiError;
use platbook_api::job::Job;
use platbook_listing::{Date, Field, Listing, Mapping, Market, read};
use platbook_parser::parse_time;
use platbook_program::{parent, sibling};
use platbook_protocol::problem::Code;
use platbook_protocol::{ListingId, TimeMs, Zip};
use platbook_server::Clock;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::cache::Expiring;
use crate::gaps::{self, Gap};
use crate::reply::ApiResult;
use crate::sql::Sql;
use crate::timeline::Snapshot;

const CONCURRENT_QUERIES: usize = 8;
/// The deadline of a query, including its wait for a free slot.
const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// Verification reads the whole store, so this deadline only ends runs that are stuck.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);
/// A result contains at most this many of its last rows.
const ROWS_MAX: usize = 10_000;
/// Pages reload on every change, so results are cached briefly.
const RESULTS_CACHE_BYTES: usize = 16 << 20;
/// The charge for one field of a report: its name, a number or short text, and its share of a map.
const FIELD_BYTES: usize = 160;
const RESULT_AGE_MAX: Duration = Duration::from_secs(30);

/// A handle to the warehouse's tables.
pub(crate) struct Warehouse {
    location: String,
    sql: Sql,
    slots: Semaphore,
    snapshots: Expiring<ListingId, Vec<(Zip, Snapshot)>>,
    reports: Expiring<(&'static str, Zip, &'static str), Vec<Value>>,
    gaps: Expiring<Zip, Vec<Gap>>,
    /// The variables with which a subprocess connects to the store.
    env: Vec<(&'static str, OsString)>,
    /// The latest comparison of the tables with the store.
    pub(crate) verified: Job<Value>,
}

/// One stored version of a listing.
#[derive(Debug)]
pub(crate) struct Version {
    pub(crate) zip: Zip,
    /// `None` if this version is hidden.
    pub(crate) snapshot: Option<Snapshot>,
    /// The time at which it took effect.
    pub(crate) changed_at: Option<String>,
    pub(crate) list_price: Option<u64>,
    pub(crate) standard_status: Option<String>,
}

impl Version {
    fn parse(row: Value) -> anyhow::Result<Version> {
        let listing = read(row["body"].as_str().unwrap_or_default().as_bytes());
        let stored = json!({"ModificationTimestamp": row["changed_at"]}).to_string();
        let stored_on =
            Listing::new(&Mapping::default(), stored.as_bytes()).date(Field::ModificationTimestamp);
        Ok(Version {
            zip: row["zip"].as_str().and_then(Zip::try_parse).context("a row has no valid ZIP")?,
            snapshot: Snapshot::of(&listing, stored_on),
            changed_at: row["changed_at"].as_str().map(Into::into),
            list_price: listing.list_price(),
            standard_status: listing.status_name().map(Into::into),
        })
    }
}

/// Returns `not_ready` if a query fails or times out. The cause is only logged, because it can
/// contain storage paths that end users should not see.
async fn with_deadline<T>(query: impl Future<Output = anyhow::Result<T>>) -> ApiResult<T> {
    let result = timeout(QUERY_TIMEOUT, query).await;
    let result = result.unwrap_or_else(|_| Err(anyhow!("timed out after {QUERY_TIMEOUT:?}")));
    result.map_err(|error| {
        tracing::warn!(error = format!("{error:#}"), "warehouse query failed");
        ApiError::new(Code::NotReady, "historical data is unavailable: try again later")
    })
}

impl Warehouse {
    pub(crate) fn new(location: String, env: Vec<(&'static str, OsString)>) -> Warehouse {
        Warehouse {
            location,
            sql: Sql::default(),
            slots: Semaphore::new(CONCURRENT_QUERIES),
            snapshots: Expiring::expiring(RESULTS_CACHE_BYTES, |all: &Vec<_>| {
                size_of_val(&all[..])
            }),
            reports: Expiring::expiring(RESULTS_CACHE_BYTES, |rows: &Vec<Value>| {
                rows.iter().filter_map(Value::as_object).map(|row| row.len() * FIELD_BYTES).sum()
            }),
            gaps: Expiring::expiring(RESULTS_CACHE_BYTES, |all: &Vec<_>| size_of_val(&all[..])),
            env,
            verified: Job::default(),
        }
    }

    /// Returns all versions of a listing, oldest first. This reads a part of every file.
    pub(crate) async fn versions(&self, id: &ListingId) -> ApiResult<Vec<Version>> {
        with_deadline(self.query(&["@timeline", id.as_str()], Version::parse)).await
    }

    /// Returns the public versions that make up the price history of a listing that is now in
    /// `zip`, oldest first, from the cache if possible.
    pub(crate) async fn snapshots(
        &self,
        id: &ListingId,
        zip: Zip,
    ) -> ApiResult<Vec<(Zip, Snapshot)>> {
        let load = async {
            let versions =
                self.query(&["@timeline", id.as_str(), zip.as_str()], Version::parse).await?;
            Ok(versions.into_iter().filter_map(|one| Some((one.zip, one.snapshot?))).collect())
        };
        with_deadline(self.snapshots.get_or_load(id.clone(), RESULT_AGE_MAX, load)).await
    }

    /// Returns the time of the latest change in the tables.
    pub(crate) async fn last_change(&self) -> ApiResult<Option<TimeMs>> {
        // A snapshot of a restored cluster dates every listing by the restore.
        let query = ["SELECT coalesce(max(CASE WHEN reason = 'feed' THEN changed_at END), \
                      max(changed_at)) AS latest FROM listing_changes"];
        let convert = |row: Value| Ok(row["latest"].as_str().and_then(parse_time));
        Ok(with_deadline(self.query(&query, convert)).await?.pop().flatten())
    }

    /// Runs a named query such as `@trends` for one ZIP, from the cache if possible.
    pub(crate) async fn report(
        &self,
        name: &'static str,
        zip: Zip,
        market: Market,
    ) -> ApiResult<Vec<Value>> {
        let query = [name, zip.as_str(), market.name()];
        let load = self.query(&query, Ok);
        with_deadline(self.reports.get_or_load((name, zip, market.name()), RESULT_AGE_MAX, load))
            .await
    }

    /// Returns the periods from the day `first` on in which changes of any of the ZIPs are missing.
    pub(crate) async fn gaps(
        &self,
        zips: BTreeSet<Zip>,
        first: Option<Date>,
    ) -> ApiResult<Vec<Gap>> {
        let mut all = Vec::new();
        for zip in zips {
            let query = ["@gaps", zip.as_str()];
            let load = self.query(&query, |row| Ok(serde_json::from_value(row)?));
            all.extend(with_deadline(self.gaps.get_or_load(zip, RESULT_AGE_MAX, load)).await?);
        }
        Ok(gaps::since(all, first))
    }

    /// Runs a query, given with its parameters, and converts each row as it arrives.
    async fn query<T>(
        &self,
        query: &[&str],
        convert: fn(Value) -> anyhow::Result<T>,
    ) -> anyhow::Result<Vec<T>> {
        let _slot = self.slots.acquire().await?;
        let command = || {
            let mut command = subprocess("platbook-sql", "services/sql")?;
            command.args(["@pipe", "--warehouse", &self.location, "--memory-mib", "512"]);
            command.args(["--seconds", &QUERY_TIMEOUT.as_secs().to_string()]);
            Ok(command)
        };
        let mut result = self.sql.query(query, command).await?;
        let mut rows = VecDeque::new();
        while let Some(row) = result.next().await? {
            if rows.len() == ROWS_MAX {
                rows.pop_front();
            }
            rows.push_back(convert(row)?);
        }
        Ok(rows.into())
    }

    /// Starts a comparison with the store, unless one is already running.
    pub(crate) fn verify(&self) {
        let comparison = compare(self.location.clone(), self.env.clone());
        self.verified.start(&Clock::system(), async move {
            comparison.await.map_err(|error| format!("{error:#}"))
        });
    }
}

fn subprocess(name: &'static str, package: &'static str) -> anyhow::Result<Command> {
    let mut command = Command::new(sibling::find(name, package)?);
    // The inherited value names the console's parent, so the child would exit as an orphan.
    command.env_remove(parent::VARIABLE).stdin(Stdio::null()).kill_on_drop(true);
    Ok(command)
}

async fn compare(location: String, env: Vec<(&'static str, OsString)>) -> anyhow::Result<Value> {
    let mut command = subprocess("platbook-warehouse", "services/warehouse")?;
    command.args(["verify", "--warehouse", &location]).envs(env);
    let output = timeout(VERIFY_TIMEOUT, command.output()).await.with_context(|| {
        format!("verification timed out: run `platbook warehouse verify --warehouse {location}`")
    })??;
    // If there are differences, the command fails but still prints its report.
    let report: Value = serde_json::from_slice(&output.stdout)
        .map_err(|_| anyhow!("{}", String::from_utf8_lossy(&output.stderr).trim()))?;
    let counts = ["missing", "outdated", "gone"].map(|name| report[name].as_u64());
    let different: u64 = counts.into_iter().flatten().sum();
    Ok(json!({"listings": report["listings"], "different": different}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_deadline_includes_the_wait_behind_stalled_queries() {
        let warehouse = Warehouse::new(String::new(), Vec::new());
        let _stalled = warehouse.slots.acquire_many(CONCURRENT_QUERIES as u32).await.unwrap();
        let id = ListingId::try_new("a").unwrap();
        let result = timeout(QUERY_TIMEOUT * 2, warehouse.versions(&id)).await.unwrap();
        assert_eq!(result.unwrap_err().code(), Code::NotReady);
    }
}
