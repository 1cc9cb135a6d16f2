//! Writes the demo's listings, whose synthetic parts agree with each other and with the record.

use serde_json::{Value, json};

use super::calendar::{self, DAY_MS};
use super::chance::Chance;
use super::listing::{ListingInput, SENTENCES, introduction, listing};
use super::present::{Present, Stage, demand, key};
use super::sales::Sale;

/// Generated fields that would mislead a valuation, or contradict the status or the date.
const OMITTED: [&str; 9] = [
    "BathroomsTotalInteger",
    "GarageSpaces",
    "ParkingFeatures",
    "TaxAssessedValue",
    "TaxYear",
    "NewConstructionYN",
    "MajorChangeType",
    "MajorChangeTimestamp",
    "SourceSystemKey",
];
const LABEL: &str = "(This description is synthetic.)";
/// The monthly rent of a home that sold for [`TYPICAL_PRICE`].
const TYPICAL_RENT: f64 = 2_200.0;
const TYPICAL_PRICE: f64 = 450_000.0;

/// What explains a low price.
#[derive(Clone, Copy, PartialEq)]
enum Problem {
    NeedsWork,
    /// The same, in words that state no caveat.
    Hinted,
    Foreclosure,
}

const FIXERS: [&str; 3] = [
    "This fixer upper has solid bones and great potential.",
    "A fixer upper with upside: cash or a renovation loan.",
    "This fixer upper is a project for cash, with potential and solid bones.",
];
const HINT: &str = "Great potential and upside for the right project.";
const FORECLOSURE: &str = "Bank-owned foreclosure.";

/// Gives a problem to the homes in poor condition, and to about half of the cheap, older ones.
fn problem(sale: &Sale, is_cheap: bool) -> Option<Problem> {
    let may_have_one = is_cheap && sale.condition == 3 && sale.renovated == 0 && sale.built < 1990;
    match Chance::new(2, &key(sale)).below(10) {
        _ if sale.condition < 3 => Some(Problem::NeedsWork),
        0..5 if may_have_one => Some(Problem::NeedsWork),
        5 if may_have_one => Some(Problem::Hinted),
        6 if may_have_one => Some(Problem::Foreclosure),
        _ => None,
    }
}

fn remarks(input: &ListingInput<'_>, problem: Option<Problem>, rng: &mut Chance) -> String {
    let mut sentences = vec![introduction(input)];
    sentences.extend(problem.map(|problem| match problem {
        Problem::NeedsWork => rng.pick(&FIXERS).to_string(),
        Problem::Hinted => HINT.to_string(),
        Problem::Foreclosure => FORECLOSURE.to_string(),
    }));
    sentences.extend(SENTENCES.iter().filter(|_| rng.happens(350)).map(ToString::to_string));
    sentences.push(LABEL.to_string());
    sentences.join(" ")
}

/// Returns the status, the dates and the prices. `input.price` is below the recorded price after a
/// cut.
fn terms(input: &ListingInput<'_>, stage: Stage, rng: &mut Chance) -> Value {
    let sale = input.sale;
    // Homes close about 3% below their asking prices where demand is lowest, and 2% above where it
    // is highest.
    let markup_per_mille = 1_000 + rng.below(31) + rng.below(31) - 5 * demand(sale);
    let asking = |price: u64| (price * markup_per_mille / 1_000).next_multiple_of(1_000);
    let days = |since: u64, until: u64| until.saturating_sub(since) / DAY_MS;
    match stage {
        Stage::Active { since } => json!({
            "StandardStatus": "Active",
            "ListingContractDate": calendar::date(since),
            "DaysOnMarket": days(since, input.modified),
            "ListPrice": asking(input.price),
            "OriginalListPrice": asking(sale.price),
            "PriceChangeTimestamp":
                (input.price < sale.price).then(|| calendar::timestamp(input.modified)),
        }),
        Stage::Closed { since, agreed, at } => json!({
            "StandardStatus": "Closed",
            "ListingContractDate": calendar::date(since),
            "PurchaseContractDate": calendar::date(agreed),
            "DaysOnMarket": days(since, agreed),
            "ListPrice": asking(input.price),
            "OriginalListPrice": asking(sale.price),
            "ClosePrice": sale.price,
            "CloseDate": calendar::date(at),
        }),
        Stage::ForRent { since } => {
            // Rents rise more slowly than prices.
            let rent = TYPICAL_RENT * (sale.price as f64 / TYPICAL_PRICE).powf(0.6);
            json!({
                "ListingKey": format!("{}-rent", sale.id),
                "StandardStatus": "Active",
                "PropertyType": "Residential Lease",
                "LeaseAmountFrequency": "Monthly",
                "ListingContractDate": calendar::date(since),
                "DaysOnMarket": days(since, input.modified),
                "ListPrice": (rent as u64 * (93 + rng.below(15)) / 100).next_multiple_of(25),
            })
        }
    }
}

/// Generates a listing whose status, prices and dates are consistent with `stage`.
pub(super) fn render(present: &Present, input: &ListingInput<'_>, stage: Stage) -> Value {
    let sale = input.sale;
    let mut rng = Chance::new(input.seed, &key(sale));
    let is_for_rent = matches!(stage, Stage::ForRent { .. });
    let problem = problem(sale, present.is_cheap(sale)).filter(|_| !is_for_rent);
    let mut body = listing(input);
    // A stated condition would overrule the remarks in a valuation.
    if problem == Some(Problem::NeedsWork) && sale.condition == 3 {
        body["PropertyCondition"].take();
    }
    let facts = json!({
        "ListingKey": key(sale),
        "ClosePrice": null,
        "CloseDate": null,
        "OriginalListPrice": null,
        "PreviousListPrice": null,
        "PropertySubType": "Single Family Residence",
        "Stories": sale.floors.parse::<f64>().ok(),
        "BathroomsTotalDecimal": sale.bathrooms,
        "ViewYN": sale.view > 0,
        "InternetAutomatedValuationDisplayYN": true,
        "PublicRemarks": remarks(input, problem, &mut rng),
    });
    let terms = terms(input, stage, &mut rng);
    body["MlsStatus"] = terms["StandardStatus"].clone();
    let fields = body.as_object_mut().expect("a listing is an object");
    for part in [facts, terms] {
        fields.extend(part.as_object().cloned().unwrap_or_default());
    }
    fields.retain(|name, value| {
        !value.is_null() && !OMITTED.contains(&name.as_str()) && !name.starts_with("ListAgent")
    });
    body
}
