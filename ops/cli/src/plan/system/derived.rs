//! Sizes the derived tables of the warehouse, and the rounds that update them every hour.
//!
//! A round rewrites the rows of all offers, and each file of ended listings in which one has
//! changed. The replaced files take space until they expire.

use super::{HOUR_SECONDS, MONTH_DAYS, System, cores};

/// The default of the warehouse's `--derived-retention-hours`, and that of a new server.
pub(crate) const RETENTION_HOURS: u32 = 168;
pub(crate) const SERVER_RETENTION_HOURS: u32 = platbook_launch::serve::DERIVED_RETENTION_HOURS;
/// Expired files are deleted seven times within the retention, and at most hourly.
const VACUUMS_PER_RETENTION: f64 = 7.0;
/// The private state keeps a replaced file for two hours, and until the next hourly vacuum.
const STATE_HOURS: f64 = 3.0;
/// The warehouse divides the ended listings into about this many files, of limited size.
const FILES: f64 = 512.0;
const FILE_ROWS_MIN: f64 = 8_192.0;
const FILE_ROWS_MAX: f64 = 200_000.0;

impl System {
    /// Returns the listings that a round with this many changes rewrites.
    fn rewritten_listings(&self, changes: f64) -> f64 {
        let offers = self.workload.listings * self.cost.offered_share;
        let ended = self.workload.listings - offers;
        let files = (ended / (ended / FILES).clamp(FILE_ROWS_MIN, FILE_ROWS_MAX)).max(1.0);
        // The changes fall on the files at random.
        let untouched = (-changes * self.cost.ended_change_share / files).exp();
        offers + ended * (1.0 - untouched)
    }

    pub(super) fn derivation_cores(&self) -> f64 {
        let rewritten = self.rewritten_listings(self.workload.changes() * HOUR_SECONDS);
        self.per_change(self.cost.round_us_per_change)
            + cores(rewritten / HOUR_SECONDS, self.cost.round_us_per_listing)
    }

    /// Returns the size of the tables in their first month, with the replaced files.
    pub(crate) fn derived_bytes(&self) -> f64 {
        let System { workload, cost, derived_retention_hours: hours, .. } = self;
        let history = cost.history_bytes_per_row;
        let state = cost.derivation_bytes_per_listing;
        let current = workload.listings * (history + state + cost.market_bytes_per_listing);
        let kept_hours = hours + (hours / VACUUMS_PER_RETENTION).max(1.0);
        let hourly = self.rewritten_listings(self.changes_per_day() / 24.0);
        // The first round of a month can replace the files of all listings.
        let monthly = workload.listings * (history + state);
        current + monthly + hourly * (history * kept_hours + state * STATE_HOURS)
    }

    /// `listing_history` gains a row for each change, and one for each listing in every month.
    pub(crate) fn derived_bytes_per_month(&self) -> f64 {
        let rows = self.workload.listings + self.changes_per_day() * MONTH_DAYS;
        rows * self.cost.history_bytes_per_row
    }
}
