//! Builds a [`Valuation`], showing only the listings that the caller may see.

use platbook_client::Versioned;
use platbook_listing::{Date, Field, Listing, Visibility};
use platbook_protocol::{Revision, Zip};
use platbook_valuation::{
    Basis, Comparable, Estimate, Level, MODEL_VERSION, Sale, can_be_bought, is_distressed,
};

use super::params::{Selection, View};
use super::{App, Result, unavailable};
use crate::engine::Flag;
use crate::row::{Row, key};
use crate::valuation::{Details, GridRow, NOTICE, Others, Reason, Valuation, money};

/// A concealed comparable is summarized in a group of at least this size.
const GROUP_MIN: usize = 5;
/// The mean of a group with less weight is meaningless, because weights may be negative.
const GROUP_WEIGHT_MIN: f64 = 0.02;

/// A listing to be valued.
pub(super) struct Subject<'a> {
    pub(super) id: Option<String>,
    pub(super) revision: Option<Revision>,
    pub(super) zip: Zip,
    pub(super) listing: Listing<'a>,
}

fn zip_text(zip: Zip) -> Option<String> {
    (zip != Zip::Unknown).then(|| zip.to_string())
}

fn round(value: f64, decimals: i32) -> f64 {
    (value * 10_f64.powi(decimals)).round() / 10_f64.powi(decimals)
}

impl Subject<'_> {
    pub(super) fn stored(found: &Versioned) -> Subject<'_> {
        Subject {
            id: Some(found.id.to_string()),
            revision: Some(found.revision),
            zip: found.zip,
            listing: platbook_listing::read(found.body()),
        }
    }

    /// Returns the fields that do not depend on an estimate.
    pub(super) fn describe(&self, today: i32) -> Valuation {
        let listing = &self.listing;
        let original = listing.money(Field::OriginalListPrice).zip(listing.list_price());
        let time_on_market = listing.time_on_market(self.revision.map(Revision::time));
        Valuation {
            id: self.id.clone(),
            revision: self.revision.map(|revision| revision.to_string()),
            zip: zip_text(self.zip),
            asking_price: listing.list_price(),
            estimate: None,
            abstained: None,
            details: None,
            distressed: is_distressed(listing),
            price_cut: original.filter(|(first, now)| first > now).map(|(first, now)| first - now),
            days_on_market: time_on_market.and_then(|time| time.days(Date(today))),
            reasons: Vec::new(),
            listing: listing.public_json(),
            model: MODEL_VERSION.to_string(),
            notice: NOTICE.to_string(),
        }
    }

    /// Comparables would reveal a withheld address through their distances and weights.
    pub(super) fn is_locatable(&self, view: &View) -> bool {
        view.is_full || self.listing.visibility() == Visibility::Public
    }
}

impl App {
    /// Returns the valuation of a listing if it is one of the selected opportunities.
    pub(super) fn opportunity(
        &self,
        found: &Versioned,
        selection: &Selection,
    ) -> Result<Option<Valuation>> {
        let subject = Subject::stored(found);
        if selection.accepts_listing(found.zip, &subject.listing)
            && let Ok(offer) = Sale::offered(found.id.as_str(), &subject.listing)
            && let Ok(estimate) = self.market(&offer.home)?.estimate(&offer.home, None, &[])
            && let Some(flag) = Flag::of(&estimate.interval, offer.price.into())
            && selection.accepts_flag(flag)
        {
            return self.explain(&subject, &estimate, &selection.view).map(Some);
        }
        Ok(None)
    }

    pub(super) fn explain(
        &self,
        subject: &Subject<'_>,
        estimate: &Estimate,
        view: &View,
    ) -> Result<Valuation> {
        let mut valuation = subject.describe(self.today());
        let interval = estimate.interval;
        let price = valuation.asking_price.filter(|price| *price > 0).map(|price| price as f64);
        let offer = price.filter(|_| can_be_bought(&subject.listing));
        let itemized = if subject.is_locatable(view) { view.comparables } else { 0 };
        let (comparables, others) = self.grid(estimate, view, itemized)?;
        let details = Details {
            p02: interval.p02.round() as u64,
            p10: interval.p10.round() as u64,
            p90: interval.p90.round() as u64,
            confidence: interval.confidence,
            basis: estimate.basis,
            as_of: estimate.as_of.map(|day| Date(day.min(self.today())).to_string()),
            discount: price.map(|price| round(interval.discount(price), 4)),
            score: price.map(|price| round(interval.score(price), 3)),
            level: offer.and_then(|price| interval.level(price)),
            comparables,
            others,
            recentring: estimate.recentring,
        };
        valuation.estimate = Some(interval.estimate.round() as u64);
        valuation.reasons = reasons(&valuation, &details, &subject.listing);
        if estimate.comparables.iter().any(|one| !one.sale.home.is_located()) {
            let text = "Estimated from the whole ZIP, because the listing has no coordinates";
            valuation.reasons.push(Reason { kind: "zip_only".into(), text: text.into() });
        }
        valuation.details = Some(details);
        Ok(valuation)
    }

    /// Returns the row of a comparable, unless it is concealed or has changed since the fit.
    pub(super) fn visible_row(&self, sale: &Sale, view: &View) -> Result<Option<Row>> {
        let row = self.engine.database.row(key(sale));
        let row = row.map_err(|error| unavailable("read the database", error))?;
        Ok(row.filter(|row| {
            row.sale == *sale
                && view.reader.may_read(&row.zip)
                && (view.is_full || row.is_locatable)
        }))
    }

    fn grid(
        &self,
        estimate: &Estimate,
        view: &View,
        itemized: usize,
    ) -> Result<(Vec<GridRow>, Others)> {
        let mut shown = Vec::new();
        let mut rest = Vec::new();
        let mut has_concealed = false;
        // A short remainder is inspected too, since it must not expose a concealed sale.
        let inspects_all = itemized + GROUP_MIN > estimate.comparables.len();
        for comparable in &estimate.comparables {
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
        let rows = shown.into_iter().map(|(comparable, row)| grid_row(comparable, row)).collect();
        Ok((rows, Others { count: rest.len(), weight, log_contribution, adjusted_price }))
    }
}

/// Compounds the sizes of the adjustments. Their sum could be less than the net adjustment.
fn gross_adjustment(fractions: impl Iterator<Item = f64>) -> f64 {
    fractions.map(|fraction| 1.0 + fraction.abs()).product::<f64>() - 1.0
}

fn grid_row(comparable: &Comparable, row: Row) -> GridRow {
    let Sale { home, price, day, is_imported } = comparable.sale;
    let zip_only = !home.is_located();
    let [latitude, longitude] = if zip_only { [0.0; 2] } else { home.coordinates() };
    let adjusted_price = comparable.log_adjusted_price().exp();
    let gross = gross_adjustment(comparable.adjustments().map(|(_, fraction)| fraction));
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
        adjustments: comparable
            .adjustments()
            .map(|(name, by)| (name.into(), round(by, 10)))
            .collect(),
        net_adjustment: round(adjusted_price / f64::from(price) - 1.0, 4),
        gross_adjustment: round(gross, 4),
        adjusted_price: round(adjusted_price, 2),
        weight: comparable.weight,
    }
}

fn reasons(valuation: &Valuation, details: &Details, listing: &Listing<'_>) -> Vec<Reason> {
    let reference = match details.basis {
        Basis::Sales => "the estimate",
        Basis::Asking => "comparable asking prices",
    };
    let discount = details.discount.filter(|discount| *discount >= 0.01);
    let days = |days| format!("{days} day{} on the market", if days == 1 { "" } else { "s" });
    let is_suspect = details.level == Some(Level::Suspect);
    let is_leased = listing.flag(Field::LandLeaseYN) == Some(true);
    let reasons = [
        ("discount", discount.map(|share| format!("{:.0}% below {reference}", 100.0 * share))),
        ("price_cut", valuation.price_cut.map(|cut| format!("Price cut by {}", money(cut)))),
        ("days_on_market", valuation.days_on_market.filter(|days| *days > 0).map(days)),
        ("distressed", valuation.distressed.then(|| "Auction, foreclosure or short sale".into())),
        ("land_lease", is_leased.then(|| "Leased land, which the estimate ignores".into())),
        ("suspect", is_suspect.then(|| "The listing may contain an error".into())),
    ];
    let reason =
        |(kind, text): (&str, Option<String>)| Some(Reason { kind: kind.to_string(), text: text? });
    reasons.into_iter().filter_map(reason).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gross_adjustment_is_at_least_the_net_adjustment() {
        for [first, second] in [[0.2_f64, 0.15], [-0.2, -0.15], [0.2, -0.15]] {
            let net = (1.0 + first) * (1.0 + second) - 1.0;
            assert!(gross_adjustment([first, second].into_iter()) >= net.abs());
        }
    }
}
