//! Applies the input of one round to the catalog, one slice of ZIPs at a time.

use std::collections::BTreeSet;

use platbook_protocol::{SlotRange, TimeMs};

use super::catalog::Catalog;
use super::correct::Corrector;
use super::partition::{Partitions, Rows};
use super::plan::{self, Census, Slice};
use super::settling::{self, Settling};
use super::watermark::Increment;
use super::{Input, Limits, Role, all_inputs, slice};
use crate::error::WarehouseError;
use crate::keys::Keys;
use crate::market::Period;
use crate::month::Month;
use crate::scan::ZipRange;
use crate::table::Table;

pub(super) struct Round<'a> {
    pub(super) changes: &'a Table,
    pub(super) range: SlotRange,
    pub(super) catalog: Catalog,
    pub(super) corrector: Corrector<'a>,
    pub(super) limits: Limits,
    /// Whether outdated rows are accepted. A member with other settings may keep adding them.
    pub(super) is_reinterpreted: bool,
    pub(super) has_outdated_rows: bool,
    pub(super) rows: usize,
}

impl Round<'_> {
    pub(super) fn is_abandoned(&self) -> bool {
        self.has_outdated_rows && !self.is_reinterpreted
    }

    pub(super) async fn run(
        &mut self,
        increment: Option<Increment>,
        period: Period,
    ) -> Result<(), WarehouseError> {
        let mut ranges = None;
        if let Some(Increment { files, mut stale }) = increment {
            if let Some(since) = period.since {
                self.catalog.carry_settled(Month::of(since), Month::of(period.now)).await?;
            }
            stale.extend(self.apply(&files, None, &period).await?);
            let swept = is_sweep(&period).then_some(Month::of(period.now));
            self.catalog.merge_settled(swept).await?;
            if stale.is_empty() || self.is_abandoned() {
                return Ok(());
            }
            ranges = plan::stale_ranges(&stale, &self.catalog.all_parts());
        }
        match &ranges {
            Some(ranges) => {
                tracing::info!(
                    ranges = ranges.len(),
                    "rebuilding ZIP ranges of the derived tables"
                );
                for zips in ranges {
                    self.catalog.clear(zips).await?;
                }
            }
            None => {
                tracing::info!("building the derived tables from all changes");
                self.catalog.clear_all().await?;
            }
        }
        let files = all_inputs(self.changes);
        self.apply(&files, ranges.as_deref(), &Period { since: None, ..period }).await?;
        Ok(())
    }

    /// Applies the rows of `files`, or those in the sorted `ranges`. Returns the stale ZIPs.
    async fn apply(
        &mut self,
        files: &[Input],
        ranges: Option<&[ZipRange]>,
        period: &Period,
    ) -> Result<BTreeSet<String>, WarehouseError> {
        let mut stale = BTreeSet::new();
        let mut census = Census::take(self.changes, self.range, files, ranges).await?;
        self.has_outdated_rows |= census.has_outdated_rows;
        if self.is_abandoned() {
            return Ok(stale);
        }
        if period.has_new_day() || (period.since.is_some() && is_sweep(period)) {
            for zip in self.catalog.zips().await? {
                census.rows.entry(zip).or_default();
            }
        }
        for zip in self.corrector.changed.zips().filter(|_| period.since.is_some()) {
            census.rows.entry(zip.to_string()).or_default();
        }
        // Even a ZIP with one listing has statistics for every day.
        let first = files
            .iter()
            .map(|(month, _)| month.start())
            .chain(period.since)
            .chain(census.first_sent)
            .min();
        let day = |time: TimeMs| period.calendar.day(time).0;
        let days = usize::try_from(day(period.now) - day(first.unwrap_or(period.now))).unwrap_or(0);
        let parts = self.catalog.parts();
        let slices = census.slices(ranges, &parts, days + 1, self.limits);
        for pass in plan::passes(&slices, self.limits) {
            let mut partitions =
                Partitions::read(self.changes, self.range, files, pass, self.limits).await?;
            for (index, slice) in pass.iter().enumerate() {
                let rows = partitions.take(index).await?;
                stale.extend(self.apply_slice(slice, rows, period).await?);
            }
        }
        Ok(stale)
    }

    async fn apply_slice(
        &mut self,
        Slice { zips, rows: count }: &Slice,
        rows: Rows,
        period: &Period,
    ) -> Result<Vec<String>, WarehouseError> {
        let mut open = Vec::new();
        let mut known = Keys::default();
        if let Some(since) = period.since {
            open = self.catalog.read_open(Month::of(since), zips, &settling::COLUMNS).await?;
            known = Keys::of(rows.values().flatten());
        }
        let is_sweep = is_sweep(period);
        let mut settling = Settling::new(&open, &rows, is_sweep, self.limits.settled_rows_min);
        let mut index = Vec::new();
        if !rows.is_empty() || is_sweep {
            index = self.catalog.gather(Role::Index, zips, &known).await?;
        }
        // A new listing needs no further search among the settled ones.
        let known = known.found_in(&index);
        let (appended, corrections) =
            self.corrector.prepare(zips, rows.clone(), index.clone(), period).await?;
        let catalog = &mut self.catalog;
        let stale =
            slice::apply(catalog, zips, appended, corrections, &known, &mut settling, period)
                .await?;
        self.rows += count;
        slice::apply_index(catalog, zips, index, rows, &settling, period).await?;
        Ok(stale)
    }
}

/// Returns whether every ZIP is visited and its ended listings settle. That is so in the first
/// round of a month, which has to copy every open interval anyway.
fn is_sweep(period: &Period) -> bool {
    period.since.map(Month::of) != Some(Month::of(period.now))
}
