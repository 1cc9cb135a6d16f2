//! How long each table keeps the files that it has replaced.
//!
//! The setting is stored in the log of `listing_changes`, so every process that deletes agrees.

use std::time::Duration;

use platbook_delta::action::{Action, Domain};

use crate::error::WarehouseError;
use crate::table::Table;
use crate::{changes, late};

const HOUR_SECONDS: u64 = 60 * 60;
/// The default of the public tables. It is also the maximum, because checkpoints keep the time of a
/// file's removal only for a limited time.
const HOURS_MAX: u64 = 7 * 24;
pub(crate) const WEEK: Duration = Duration::from_secs(HOURS_MAX * HOUR_SECONDS);
/// Only Platbook reads the private derived tables, and only in their latest version.
const PRIVATE: Duration = Duration::from_secs(2 * HOUR_SECONDS);
/// Domain key for the retention of the public derived tables, in hours.
const DERIVED_HOURS: &str = "platbook.derived-retention-hours";

#[derive(Debug, clap::Args)]
pub(crate) struct RetentionArgs {
    /// Hours for which the derived tables keep replaced files for running queries and time travel;
    /// it is saved in the tables, which start with 168
    #[arg(long, value_name = "HOURS")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=HOURS_MAX))]
    pub(crate) derived_retention_hours: Option<u64>,
}

impl RetentionArgs {
    /// Saves the retention, if one was given.
    pub(crate) async fn save(&self, changes: &mut Table) -> Result<(), WarehouseError> {
        let Some(hours) = self.derived_retention_hours else { return Ok(()) };
        let hours = hours.to_string();
        let domain =
            Domain { domain: DERIVED_HOURS.into(), configuration: hours.clone(), removed: false };
        let actions = [Action::DomainMetadata(domain)];
        let commit = changes.commit("SET RETENTION", &actions, |table| {
            table.domains.get(DERIVED_HOURS) != Some(&hours)
        });
        commit.await.map(drop)
    }
}

/// Returns the retention of the table with this name.
pub(crate) fn of(changes: &Table, name: &str) -> Duration {
    // A round reads the commits of these two since the previous round, which can be days ago.
    if [changes::TABLE, late::TABLE].contains(&name) {
        return WEEK;
    }
    if name.starts_with('_') {
        return PRIVATE;
    }
    let saved = changes.snapshot().domains.get(DERIVED_HOURS).and_then(|text| text.parse().ok());
    Duration::from_secs(saved.unwrap_or(HOURS_MAX).clamp(1, HOURS_MAX) * HOUR_SECONDS)
}
