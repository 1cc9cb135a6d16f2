//! The sentences that explain a valuation.

use platbook_listing::{Date, Field};
use platbook_valuation::{Basis, Estimate, Level, Remarks};

use super::params::View;
use super::subject::Subject;
use crate::price_age::is_stale;
use crate::valuation::{Reason, Valuation, money, present_fields};

/// A valuation date that lies further back deserves a warning.
const CURRENT_DAYS: i32 = 180;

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
    let stale = valuation.days_at_price.filter(|days| is_stale(*days) && valuation.kind.is_some());
    let repaired = valuation.after_repair.as_ref().map(|value| money(value.estimate));
    let repair_level = valuation.after_repair.as_ref().and_then(|value| value.level);
    let is_suspect = repair_level.or(details.level) == Some(Level::Suspect);
    let zip_only =
        "Estimated from the whole ZIP, because coordinates are missing or far from any sale";
    let before = [
        ("discount", discount.map(|share| format!("{:.0}% below {reference}", 100.0 * share))),
        ("price_cut", valuation.price_cut.map(|cut| format!("Price cut by {}", money(cut)))),
        ("days_on_market", valuation.days_on_market.filter(|days| *days > 0).map(days)),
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
        ("edited", valuation.overrides.as_ref().map(|_| "This estimate was edited".into())),
    ];
    let reason = |(kind, text): (&str, Option<String>)| {
        Some(Reason { kind: kind.to_string(), text: text?, quote: None })
    };
    let (before, after) =
        (before.into_iter().filter_map(reason), after.into_iter().filter_map(reason));
    before.chain(caveats(valuation, subject, view)).chain(after).collect()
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
    let names = amenities.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| format!("Not priced, because no sale records it: {names}"))
}

fn caveats(valuation: &Valuation, subject: &Subject<'_>, view: &View) -> Vec<Reason> {
    // The public projection drops remarks that reveal a withheld address.
    let listing = subject.listing.clone();
    let visible = if view.is_full { Some(listing) } else { listing.into_public() };
    let text = visible.as_ref().and_then(|listing| listing.text(Field::PublicRemarks));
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
