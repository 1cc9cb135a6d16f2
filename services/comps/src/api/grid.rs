//! Builds the adjustment grid, showing only the comparables that the caller may see.

use platbook_listing::Date;
use platbook_valuation::confidence::{gross_adjustment, is_weak};
use platbook_valuation::{Comparable, Estimate, Home, Relation, Sale};

use super::params::View;
use super::subject::{Subject, zip_text};
use super::{App, Result, unavailable};
use crate::row::{Row, key};
use crate::valuation::{Grid, GridRow, HomeFacts, Others, round};

/// A concealed comparable is summarized in a group of at least this size.
const GROUP_MIN: usize = 5;
/// The mean of a group with less weight is meaningless, because weights may be negative.
const GROUP_WEIGHT_MIN: f64 = 0.02;

/// Numbers with more digits can change when a replica parses and forwards them.
const DECIMALS: i32 = 12;

impl App {
    /// Returns the row of a comparable, unless it is concealed or has changed since the snapshot.
    pub(super) fn visible_row(&self, sale: &Sale, view: &View) -> Result<Option<Row>> {
        let row = self.engine.row(key(sale));
        let row = row.map_err(|error| unavailable("read the database", error))?;
        Ok(row.filter(|row| {
            row.sale == *sale
                && view.shows_comparables_in(row.zip)
                && (view.is_full || row.is_locatable)
        }))
    }

    pub(super) fn grid(
        &self,
        estimate: &Estimate,
        view: &View,
        subject: &Subject<'_>,
    ) -> Result<Grid> {
        let itemized = if subject.is_locatable(view) { view.comparables } else { 0 };
        let mut shown = Vec::new();
        let mut rest = Vec::new();
        let mut has_concealed = false;
        // A short remainder is inspected too, since it must not expose a concealed sale.
        let inspects_all = itemized + GROUP_MIN > estimate.comparables.len();
        // A reader looks for these rows even if they have little weight.
        let mut all: Vec<&Comparable> = estimate.comparables.iter().collect();
        all.sort_by_key(|one| !one.is_added && one.relation != Relation::PreviousSale);
        for comparable in all {
            let mut row = None;
            if shown.len() < itemized || inspects_all {
                row = self.visible_row(&comparable.sale, view)?;
                has_concealed |= row.is_none();
            }
            match row.filter(|_| shown.len() < itemized) {
                Some(row) => shown.push((comparable, row)),
                None => rest.push(comparable),
            }
        }
        while has_concealed
            && rest.len() < GROUP_MIN
            && let Some((last, _)) = shown.pop()
        {
            rest.push(last);
        }
        let weight = rest.iter().fold(0.0, |sum, one| sum + one.weight);
        let log_contribution =
            rest.iter().fold(0.0, |sum, one| sum + one.weight * one.log_adjusted_price());
        let adjusted_price =
            (weight >= GROUP_WEIGHT_MIN).then(|| round((log_contribution / weight).exp(), 2));
        shown.sort_by(|a, b| b.0.weight.total_cmp(&a.0.weight));
        let rows =
            shown.into_iter().map(|(comparable, row)| grid_row(comparable, row, view)).collect();
        let [weight, log_contribution, recentring] =
            [weight, log_contribution, estimate.recentring].map(|exact| round(exact, DECIMALS));
        let log_contribution = Some(log_contribution);
        let others = Others { count: rest.len(), weight, log_contribution, adjusted_price };
        Ok(Grid { comparables: rows, others, recentring })
    }
}

fn grid_row(comparable: &Comparable, row: Row, view: &View) -> GridRow {
    let Sale { home, price, day, is_imported } = comparable.sale;
    let zip_only = comparable.is_zip_only;
    let [latitude, longitude] = if zip_only { [0.0; 2] } else { home.coordinates() };
    let adjusted_price = comparable.log_adjusted_price().exp();
    GridRow {
        id: row.id,
        source: if is_imported { "file" } else { "store" }.to_string(),
        address: row.address,
        zip: zip_text(row.zip),
        latitude,
        longitude,
        distance_km: if zip_only { 0.0 } else { round(comparable.km.into(), 2) },
        zip_only,
        price: price.into(),
        date: (day != 0).then(|| Date(day).to_string()),
        area: home.area,
        beds: home.beds,
        baths: home.baths(),
        year_built: home.built,
        relation: comparable.relation,
        added: comparable.is_added,
        facts: facts(&home, view),
        adjustments: comparable
            .adjustments()
            .map(|(name, by)| (name.into(), round(by, 10)))
            .collect(),
        net_adjustment: round(adjusted_price / f64::from(price) - 1.0, 4),
        gross_adjustment: round(gross_adjustment(comparable), 4),
        weak: is_weak(comparable),
        adjusted_price: round(adjusted_price, 2),
        weight: round(comparable.weight, DECIMALS),
    }
}

pub(super) fn facts(home: &Home, view: &View) -> HomeFacts {
    let mut values = home.facts();
    // `YearBuiltEffective` is not a public field.
    values.year_renovated.take_if(|_| !view.is_full);
    HomeFacts { values, condition_inferred: home.details().is_condition_inferred }
}
