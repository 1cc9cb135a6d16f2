//! Decides whether a listing meets the strategy of a saved search, and states its figures.
//!
//! The comps service supplies a home's inputs, which are the same for all users, so one valuation
//! serves every search.

use platbook_criteria::strategy::Fit;
use platbook_criteria::strategy::inputs::Inputs;
use platbook_criteria::strategy::outcome::{CostDoubt, Figures, Outcome, RentSource};
use platbook_criteria::strategy::terms::Term;
use platbook_listing::{Price, PriceKind};

use crate::app::App;
use crate::comps::Valuation;
use crate::database::Result;
use crate::users::roster;
use crate::users::saved::SavedSearch;
use crate::users::strategy::{Conditions, needs_firm_rents};

#[derive(Debug, PartialEq)]
pub(crate) enum Verdict {
    /// With the sentences for the email, if the search has a plan.
    Meets(Option<String>),
    Fails,
    /// The comps service is unavailable, or has not supplied what the strategy needs.
    Unknown,
}

pub(crate) fn uses_firm_rents(saved: &SavedSearch) -> bool {
    saved.refinements.strategy.as_deref().is_some_and(needs_firm_rents)
}

/// Reads the firm's table of rents, which is empty if it has none.
pub(crate) async fn firm_rents(app: &App) -> Result<String> {
    Ok(roster::rent_table(&app.database.roster().await?))
}

pub(crate) fn judge(saved: &SavedSearch, valuation: &Valuation, firm_rents: &str) -> Verdict {
    let Some(query) = &saved.refinements.strategy else { return Verdict::Meets(None) };
    let (Ok(conditions), Some(inputs)) = (Conditions::parse(query, firm_rents), &valuation.inputs)
    else {
        return Verdict::Unknown;
    };
    // Only a home that can be bought has an activity.
    if !valuation.activity.is_some_and(|activity| conditions.activity.accepts(activity))
        || !valuation.has_caveats_for(saved)
    {
        return Verdict::Fails;
    }
    let Some(strategy) = conditions.strategy else { return Verdict::Meets(None) };
    let outcome = strategy.terms.apply(inputs);
    if strategy.fit(&outcome) != Fit::Meets {
        return Verdict::Fails;
    }
    let mut sentences = describe(&outcome);
    if matches!(outcome.figures, Some(Figures::Resale(_)))
        && valuation.basis.as_deref() == Some("asking")
    {
        sentences.push("The value rests only on asking prices, for lack of sales".into());
    }
    sentences.extend(outcome.doubts.iter().map(|doubt| warning(*doubt, inputs)));
    sentences.extend(valuation.warnings().map(String::from));
    Verdict::Meets(Some(sentences.join(". ")))
}

fn warning(doubt: CostDoubt, Inputs { fee, tax, .. }: &Inputs) -> String {
    let [fee, tax, local] =
        [fee.stated, tax.stated, tax.local].map(|amount| money(amount.unwrap_or(0) as i64));
    match doubt {
        CostDoubt::FeeExceedsHolding => {
            format!("The HOA fee of {fee}/mo exceeds your holding costs")
        }
        CostDoubt::TaxExceedsHolding => {
            format!("Your holding costs do not cover the tax of {tax} a year")
        }
        CostDoubt::ImplausibleTax => {
            format!("The listed tax of {tax} a year may be wrong: {local} is usual at this price")
        }
    }
}

fn money(amount: i64) -> String {
    let size = Price {
        amount: amount.unsigned_abs(),
        kind: PriceKind::Asking,
        is_rent: false,
        frequency: None,
    };
    format!("{}{size}", if amount < 0 { "-" } else { "" })
}

fn names(terms: &[Term]) -> String {
    let name = |term: &Term| match term {
        Term::Fee => "HOA fee".to_string(),
        Term::Resale => "resale price".to_string(),
        _ => term.name().replace('_', " "),
    };
    terms.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn describe(outcome: &Outcome) -> Vec<String> {
    let bound = |words| if outcome.is_complete() { "" } else { words };
    let mut sentences = vec![match outcome.figures {
        None => return vec![format!("No figures without: {}", names(&outcome.missing))],
        Some(Figures::Resale(resale)) => format!(
            "Your profit: {} if bought for {} and resold for about {}{}. Maximum offer: {}",
            money(resale.profit),
            money(resale.price),
            money(resale.value),
            if resale.after_repair { " after repair" } else { "" },
            money(resale.maximum_offer),
        ),
        Some(Figures::Rental(rental)) => {
            let gain = rental.cash_on_cash.map(|it| format!(" ({:.1}% cash-on-cash)", 100.0 * it));
            let rent = match rental.rent_source {
                RentSource::Stated => "the listing's rent",
                RentSource::Own => "your rent",
                RentSource::Table => "the table's rent",
                RentSource::Size | RentSource::Estimate => "an estimated rent",
            };
            format!(
                "Your cash flow: {}{}/mo{} at {rent} of {} a year",
                bound("at most "),
                money(rental.cash_flow),
                gain.unwrap_or_default(),
                money(rental.rent),
            )
        }
        Some(Figures::Home(home)) => {
            format!("Your monthly payment: {}{}", bound("at least "), money(home.payment))
        }
    }];
    for (label, terms) in
        [("Not included", &outcome.unknown), ("Local estimate", &outcome.estimated)]
    {
        if !terms.is_empty() {
            sentences.push(format!("{label}: {}", names(terms)));
        }
    }
    sentences
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn search(more: &str) -> Option<SavedSearch> {
        let strategy = format!("plan=home&down=20&mortgage=6&insurance=1200&{more}");
        let body = json!({"email": "a@b.c", "zip": "98103", "strategy": strategy});
        SavedSearch::parse("ada", "home", body.to_string().as_bytes()).ok()
    }

    /// Judges a home with an unknown tax.
    fn verdict(more: &str, (field, value): (&str, Value)) -> Verdict {
        let mut valuation = json!({
            "distressed": false, "notice": "", "activity": {"cuts": 1, "back_on_market": false},
            "inputs": {"price": 400_000, "tax": {"local": 6_000}, "fee": {"stated": 0},
                "needs_repair": false, "land_lease": false},
        });
        valuation[field] = value;
        judge(&search(more).unwrap(), &serde_json::from_value(valuation).unwrap(), "")
    }

    #[test]
    fn an_email_says_what_a_total_lacks_and_only_a_complete_one_meets_a_target() {
        let meets = |text| Verdict::Meets(Some(format!("Your monthly payment: {text}")));
        for (more, expected) in [
            ("", meets("at least $2,019. Not included: tax")),
            ("max_payment=3000", Verdict::Fails),
            ("max_payment=3000&local_estimates=true", meets("$2,519. Local estimate: tax")),
            ("min_cuts=2", Verdict::Fails),
        ] {
            assert_eq!(verdict(more, ("distressed", json!(false))), expected, "{more}");
        }
        assert_eq!(verdict("", ("distressed", json!(true))), Verdict::Fails);
        assert_eq!(verdict("", ("activity", Value::Null)), Verdict::Fails);
        assert_eq!(verdict("", ("inputs", Value::Null)), Verdict::Unknown);
    }

    #[test]
    fn a_resale_warns_of_a_value_without_sales_and_of_a_fee_that_it_does_not_cover() {
        let mut saved = search("").unwrap();
        let terms = "plan=resale&months=6&holding=900&interest=10&selling=6&margin=15";
        saved.refinements.strategy = Some(terms.into());
        for (basis, fee, warns) in [("asking", 901, true), ("sales", 900, false)] {
            let valuation = json!({
                "distressed": false, "notice": "", "activity": {"cuts": 0, "back_on_market": false},
                "inputs": {"price": 400_000, "value": {"price": 500_000, "p10": 450_000}, "tax": {},
                    "fee": {"stated": fee}, "needs_repair": false, "land_lease": false},
                "basis": basis,
            });
            let text =
                format!("{:?}", judge(&saved, &serde_json::from_value(valuation).unwrap(), ""));
            let found = ["Your profit", "asking prices", "HOA fee"].map(|it| text.contains(it));
            assert_eq!(found, [true, warns, warns], "{text}");
        }
    }

    #[test]
    fn a_rental_uses_the_firms_rents_unless_it_has_its_own() {
        let valuation = json!({
            "distressed": false, "notice": "", "activity": {"cuts": 0, "back_on_market": false},
            "inputs": {"price": 400_000, "zip": 98103, "beds": 0, "tax": {"stated": 1_200},
                "fee": {"stated": 0}, "needs_repair": false, "land_lease": false},
        });
        let valuation = serde_json::from_value(valuation).unwrap();
        let firm = roster::rent_table(r#"{"members":{},"rent_table":"98103-1000"}"#);
        for (own, rent) in [("", "$12,000"), ("&rent_table=98103-2000", "$24,000")] {
            let mut saved = search("").unwrap();
            let terms = format!("plan=rental&vacancy=0&upkeep=0&insurance=0{own}");
            saved.refinements.strategy = Some(terms);
            let text = format!("{:?}", judge(&saved, &valuation, &firm));
            assert!(text.contains(&format!("rent of {rent} a year")), "{text}");
        }
    }

    #[test]
    fn a_strategy_with_a_mistake_cannot_be_saved() {
        for more in ["max_paymnet=1", "down=30", "min_profit=1", &"&".repeat(4_000)] {
            assert!(search(more).is_none(), "{more}");
        }
    }
}
