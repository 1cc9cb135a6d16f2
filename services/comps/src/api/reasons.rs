//! The sentences that explain a valuation.

use platbook_listing::{Date, Field, Listing};
use platbook_valuation::condition::unknown_conditions;
use platbook_valuation::confidence::{Doubt, doubt};
use platbook_valuation::{Basis, Caveats, Estimate, Home, Interval, Level, Remarks};

use super::params::View;
use super::subject::Subject;
use crate::engine::Fitted;
use crate::price_age::is_stale;
use crate::valuation::{Reason, Valuation, money, present_fields};
use crate::{row, unbuilt};

/// A valuation date that lies further back deserves a warning.
const CURRENT_DAYS: i32 = 180;
const QUOTE_CHARS_MAX: usize = 100;

pub(super) fn of(
    valuation: &Valuation,
    subject: &Subject<'_>,
    view: &View,
    estimate: Option<&Estimate>,
    today: i32,
) -> Vec<Reason> {
    let Some((details, estimate)) = valuation.details.as_ref().zip(estimate) else {
        return caveats(valuation, subject, view);
    };
    let is_zip_only = estimate.comparables.iter().any(|one| one.is_zip_only);
    let old =
        estimate.as_of.filter(|day| today - day > CURRENT_DAYS && !subject.listing.is_closed());
    let reference = match details.basis {
        Basis::Sales => "the estimate",
        Basis::Asking => "comparable asking prices",
    };
    let discount = details.discount.filter(|discount| *discount >= 0.01);
    let days = |days| format!("{days} day{} on the market", if days == 1 { "" } else { "s" });
    let total = valuation.activity.filter(|it| it.back_on_market).and_then(|it| it.days_on_market);
    let exposure = match total.filter(|_| total > valuation.days_on_market) {
        Some(total) => Some(format!("{}, including earlier listings", days(total))),
        None => valuation.days_on_market.filter(|days| *days > 0).map(days),
    };
    let stale = valuation.days_at_price.filter(|days| is_stale(*days) && valuation.kind.is_some());
    let repaired = valuation.after_repair.as_ref().and_then(|it| Some(money(it.value?.price)));
    let repair_level = valuation.after_repair.as_ref().and_then(|value| value.level);
    let is_suspect = repair_level.or(details.level) == Some(Level::Suspect);
    let zip_only =
        "Estimated from the whole ZIP, because coordinates are missing or far from any sale";
    let before = [
        ("discount", discount.map(|share| format!("{:.0}% below {reference}", 100.0 * share))),
        ("price_cut", valuation.price_cut.map(|cut| format!("Price cut by {}", money(cut)))),
        ("days_on_market", exposure),
        ("stale_price", stale.map(|days| format!("Unsold at this price for {days} days"))),
    ];
    let after = [
        ("after_repair", repaired.map(|value| format!("Estimated at {value} after repair"))),
        ("suspect", is_suspect.then(|| "The listing may contain an error".into())),
        ("zip_only", is_zip_only.then(|| zip_only.into())),
        (
            "old_sales",
            old.map(|day| format!("At the prices of {}, for lack of newer sales", Date(day))),
        ),
        ("unpriced", unpriced(valuation, estimate)),
        ("unknown_condition", unknown_condition(subject, view)),
        ("unbuilt", unfinished(subject, view, today)),
        ("edited", valuation.overrides.as_ref().map(|_| "This estimate was edited".into())),
    ];
    let reason = |(kind, text): (&str, Option<String>)| {
        Some(Reason { kind: kind.to_string(), text: text?, quote: None })
    };
    let (before, after) =
        (before.into_iter().filter_map(reason), after.into_iter().filter_map(reason));
    before.chain(caveats(valuation, subject, view)).chain(after).collect()
}

fn unfinished(subject: &Subject<'_>, view: &View, today: i32) -> Option<String> {
    let evidence = unbuilt::evidence(&visible(subject, view)?, unbuilt::year(today))?;
    Some(format!("May not be built yet, so the price may exclude options: {evidence}"))
}

/// Names the values of `PropertyCondition` that the estimate ignores.
fn unknown_condition(subject: &Subject<'_>, view: &View) -> Option<String> {
    let values = unknown_conditions(&visible(subject, view)?).join("”, “");
    let values: String =
        values.chars().filter(|it| !it.is_control()).take(QUOTE_CHARS_MAX).collect();
    (!values.is_empty())
        .then(|| format!("Not priced, because this condition is unknown: “{values}”"))
}

/// Names the subject's amenities that have no price, because no sale in the market records them.
fn unpriced(valuation: &Valuation, estimate: &Estimate) -> Option<String> {
    let mut amenities = present_fields(valuation.facts.as_ref()?.values);
    amenities.retain(|name, value| {
        let mut adjustments = estimate.comparables.iter().flat_map(|one| one.adjustments());
        let mut others = estimate.comparables.iter().map(|one| one.sale.home.facts());
        *value == true
            && !adjustments.any(|(feature, _)| feature == name)
            && others.any(|facts| present_fields(facts).get(name) != Some(value))
    });
    let names = amenities.keys().map(|name| name.replace('_', " ")).collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| format!("Not priced, because no sale records it: {names}"))
}

/// Explains the confidence of an estimate.
pub(super) fn confidence(home: &Home, estimate: &Estimate) -> String {
    let Interval { p10, p90, .. } = estimate.interval;
    let spread = format!("about ±{:.0}%", 50.0 * (p90 / p10).ln());
    match doubt(home, estimate) {
        None => format!("Similar homes nearby agree: four of five sell within {spread}."),
        Some(Doubt::WideInterval) => format!("Prices of similar homes here vary by {spread}."),
        Some(Doubt::WeakComparables) => "Many comparables need large adjustments.".into(),
        Some(Doubt::NeedsRepair) => "The home needs an unknown amount of work.".into(),
        Some(Doubt::DistantSales) => "Few comparable homes of this type are nearby.".into(),
        Some(Doubt::UnusualSize) => "No comparable has a similar size.".into(),
        Some(Doubt::ZipOnly) => "The comparables come from anywhere in the ZIP.".into(),
    }
}

/// Returns what the caller may see. The public projection drops text that reveals an address.
fn visible<'a>(subject: &Subject<'a>, view: &View) -> Option<Listing<'a>> {
    let listing = subject.listing.clone();
    if view.is_full { Some(listing) } else { listing.into_public() }
}

fn visible_remarks(subject: &Subject<'_>, view: &View) -> Option<String> {
    visible(subject, view)?.text(Field::PublicRemarks).map(|text| text.to_string())
}

/// Records the words that make the market suspect the remarks, and returns their reason.
pub(super) fn suspicion(
    valuation: &mut Valuation,
    subject: &Subject<'_>,
    view: &View,
    market: &Fitted,
) -> Option<Reason> {
    let caveats: Caveats = valuation.caveats.iter().copied().collect();
    let weights = market.fit.words.as_ref()?;
    if !weights.suspects(row::words(&subject.listing, caveats), caveats) {
        return None;
    }
    let mut text = "The remarks resemble those of homes that need work".to_string();
    if let Some(remarks) = visible_remarks(subject, view) {
        let words = weights.worst(&remarks, caveats);
        text += &format!(": “{}”", words.join("”, “"));
        valuation.suspect_words = words.into_iter().map(str::to_string).collect();
    }
    Some(Reason { kind: "suspect_words".to_string(), text, quote: None })
}

fn caveats(valuation: &Valuation, subject: &Subject<'_>, view: &View) -> Vec<Reason> {
    let text = visible_remarks(subject, view);
    let remarks = text.as_deref().filter(|_| !valuation.caveats.is_empty()).map(Remarks::read);
    let reasons = valuation.caveats.iter().map(|caveat| {
        let quote = remarks.as_ref().and_then(|remarks| remarks.quote(*caveat));
        let quoted = quote.map(|quote| format!(": “{}”", quote.replace(char::is_control, " ")));
        Reason {
            kind: caveat.name().to_string(),
            text: format!("{}{}", caveat.detail(), quoted.unwrap_or_default()),
            quote: quote.map(str::to_string),
        }
    });
    reasons.collect()
}
