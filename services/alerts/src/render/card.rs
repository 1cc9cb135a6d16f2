//! The text that describes one listing in an email.

use platbook_criteria::Measure;
use platbook_listing::{
    Field, Listing, Market, OFF_THE_MARKET, Price, PriceKind, Status, is_absent,
};
use platbook_protocol::TimeMs;
use serde::Serialize;

use crate::comps::{Comparable, Estimate, Valuation};
use crate::model::notification::{Notification, is_history};
use crate::render::attribution;
use crate::users::saved::EventKind;

const KM_PER_MILE: f64 = 1.609_344;
/// As on the site. The market value itself is rounded by up to 1%.
const BARGAIN_PERCENT_MIN: i64 = 2;

/// The template values for one listing.
#[derive(Debug, Serialize)]
pub(crate) struct Card {
    pub(crate) id: String,
    /// The distance of the price from the market value, in words and in percent below.
    pub(crate) gap: Option<String>,
    pub(crate) percent_below: Option<i64>,
    /// Whether the price is below the market value. Nothing else is called an opportunity.
    pub(crate) is_bargain: bool,
    pub(crate) headline: String,
    pub(crate) price: String,
    price_before: Option<String>,
    /// The asking price of a home that can be bought, unless it is in doubt.
    #[serde(skip)]
    offered_at: Option<u64>,
    facts: String,
    pub(crate) address: String,
    /// The line that names the listing brokerage.
    attribution: Option<String>,
    pub(crate) picture: Option<String>,
    pub(crate) page: Option<String>,
    /// The result of the search's strategy.
    figures: Option<String>,
    valuation: Option<Explanation>,
    /// The limits of the valuation, which an email states once.
    pub(crate) notice: Option<String>,
}

/// The evidence for an opportunity.
#[derive(Debug, Serialize)]
struct Explanation {
    worth: Vec<String>,
    warnings: String,
    heading: &'static str,
    comparables: Vec<String>,
}

impl Card {
    /// Describes a listing that has passed through [`Listing::into_public`]. `body` is its JSON.
    pub(crate) fn new(
        id: &str,
        event: &Notification,
        listing: &Listing<'_>,
        body: &[u8],
        valuation: Option<&Valuation>,
    ) -> Card {
        let percent_below = valuation.and_then(Valuation::gap);
        let is_bargain = percent_below >= Some(BARGAIN_PERCENT_MIN);
        Card {
            id: id.to_string(),
            gap: percent_below.map(gap),
            percent_below,
            is_bargain,
            headline: match valuation.and_then(|valuation| valuation.after_repair.as_ref()) {
                Some(_) if event.kind == EventKind::Opportunity => "Renovation candidate".into(),
                None if event.kind == EventKind::Opportunity && !is_bargain => "Asking".into(),
                _ => headline(event, listing),
            },
            price: price(listing),
            price_before: price_before(event, listing),
            offered_at: listing
                .list_price()
                .filter(|_| listing.is_offer() && listing.market() == Market::Sale),
            facts: facts(listing),
            address: identify(id, listing),
            attribution: attribution::describe(listing, body),
            picture: listing.photos().into_iter().next(),
            page: None,
            figures: None,
            valuation: valuation.and_then(explain),
            notice: valuation.map(|valuation| valuation.notice.clone()),
        }
    }

    pub(crate) fn with(self, figures: Option<String>) -> Card {
        Card { figures, ..self }
    }

    pub(crate) fn lacks_gap(&self) -> bool {
        self.offered_at.is_some() && self.valuation.is_none()
    }

    /// Adds the gap, the value and the warnings, but not the evidence that an opportunity has.
    pub(crate) fn add_gap(&mut self, valuation: &Valuation) {
        // The price may have changed since the listing was read.
        let is_current = valuation.asking_price == self.offered_at;
        let Some(percent_below) = valuation.gap().filter(|_| is_current) else { return };
        let Some(mut explanation) = explain(valuation) else { return };
        explanation.worth.truncate(1);
        explanation.comparables.clear();
        if self.figures.is_some() {
            // The figures of a strategy end with them.
            explanation.warnings.clear();
        }
        self.gap = Some(gap(percent_below));
        self.percent_below = Some(percent_below);
        self.is_bargain = percent_below >= BARGAIN_PERCENT_MIN;
        self.valuation = Some(explanation);
        self.notice = Some(valuation.notice.clone());
    }

    /// Removes a price that looks mistyped. `believed` is the listing with the price before it.
    pub(crate) fn doubting(mut self, event: &Notification, believed: &Listing<'_>) -> Card {
        self.offered_at = None;
        // Either price may be the mistyped one, unless a still earlier price supports the first.
        let Some(before) = price_before(event, believed) else {
            return Card { price: "Price to be confirmed".into(), price_before: None, ..self };
        };
        let facts = [&self.facts, "A later price is still to be confirmed"].join(" · ");
        Card { price: price(believed), price_before: Some(before), facts, ..self }
    }
}

fn gap(percent_below: i64) -> String {
    match percent_below {
        0 => "At market value".to_string(),
        1.. => format!("{percent_below}% below market value"),
        _ => format!("{}% above market value", percent_below.unsigned_abs()),
    }
}

fn price_before(event: &Notification, listing: &Listing<'_>) -> Option<String> {
    let price = listing.price().filter(|price| price.kind == PriceKind::Asking)?;
    let amount = event.comparable_price(listing).filter(|before| *before != price.amount)?;
    Some(Price { amount, ..price }.to_string())
}

fn headline(event: &Notification, listing: &Listing<'_>) -> String {
    let before = event.status_before.as_deref().and_then(Status::parse);
    let was_taken = before.is_some_and(|old| !old.is_on_market() || old.is_under_contract())
        || event.status_before.as_deref() == Some(OFF_THE_MARKET);
    let listed_on = listing.listed_on_or_counted(TimeMs(event.at));
    let is_established = event.price_before.is_some() || is_history(listed_on, event.at);
    let text = match event.kind {
        EventKind::Opportunity => "Opportunity",
        EventKind::Price => "Price cut",
        _ if was_taken && listing.status() == Some(Status::Active) => "Back on the market",
        _ if is_absent(listing) => OFF_THE_MARKET,
        EventKind::New if listing.is_offer() && is_established => "New match",
        EventKind::New if listing.is_offer() => "New",
        EventKind::New | EventKind::Status => {
            return format!("Now {}", listing.status_name().unwrap_or_default());
        }
    };
    text.to_string()
}

/// Labels every price except a current asking price.
fn price(listing: &Listing<'_>) -> String {
    match listing.price() {
        Some(price) if price.kind == PriceKind::Asking => price.to_string(),
        Some(price) => format!("{} {price}", price.label()),
        None if !listing.is_offer() => "Price not disclosed".to_string(),
        None if listing.market() == Market::Lease => "Rent on request".to_string(),
        None => "Price on request".to_string(),
    }
}

fn rooms(beds: Option<u16>, baths: Option<f64>, area: Option<u32>) -> impl Iterator<Item = String> {
    let count = |count: f64, noun| format!("{count} {noun}{}", if count == 1.0 { "" } else { "s" });
    let parts = [
        beds.map(|beds| if beds == 0 { "Studio".to_string() } else { count(beds.into(), "bed") }),
        baths.map(|baths| count(baths, "bath")),
        area.map(|area| format!("{} sq ft", with_commas(area.into()))),
    ];
    parts.into_iter().flatten()
}

fn facts(listing: &Listing<'_>) -> String {
    let mut parts: Vec<_> = rooms(listing.beds(), listing.baths(), listing.living_area()).collect();
    if listing.market() == Market::Land {
        parts.push("Land".to_string());
        parts.extend(listing.lot_acres().map(|acres| format!("{acres:.2} acres")));
    }
    if let Some(date) = listing.closed_on() {
        parts.push(format!("Closed on {date}"));
    } else {
        parts.extend(listing.status_name().map(String::from));
        parts.extend(listing.listed_on().map(|date| format!("Listed on {date}")));
        let cut = Measure::PriceCut.of(listing);
        parts.extend(cut.map(|cut| format!("Cut by ${} in all", with_commas(cut))));
    }
    parts.join(" · ")
}

/// Returns the address, with the listing's IDs if the address does not name a house.
pub(crate) fn identify(id: &str, listing: &Listing<'_>) -> String {
    let address = listing.address();
    if address.number.is_some() && address.street.is_some() {
        return address.to_string();
    }
    let number = listing.text(Field::ListingId).filter(|number| number != id);
    let number = number.map(|number| format!(", MLS# {number}")).unwrap_or_default();
    match address.to_string().as_str() {
        "" => format!("Listing {id}{number}"),
        place => format!("{place} (listing {id}{number})"),
    }
}

/// States what a home is worth. The estimate that flagged it is too high on average, so it appears
/// only if there is no market value, and never as a saving.
fn worth(estimate: &Estimate, qualifier: &str) -> Option<String> {
    let (name, prices) = match estimate.value {
        Some(value) => ("Market value", [value.price, value.p10, value.p90]),
        None => ("Estimate from comparables", [estimate.median?, estimate.p10?, estimate.p90?]),
    };
    let [price, low, high] = prices.map(with_commas);
    Some(format!("{name} ${price}{qualifier} (80% range: ${low} to ${high})"))
}

fn explain(valuation: &Valuation) -> Option<Explanation> {
    let as_of = valuation.as_of.as_ref().map(|day| format!(" as of {day}")).unwrap_or_default();
    let mut sentences = vec![worth(&valuation.as_is, &as_of)?];
    let repaired = valuation.after_repair.as_ref();
    sentences.extend(repaired.and_then(|it| worth(it, " after repair, before its cost")));
    let is_from_sales = valuation.basis.as_deref() == Some("sales");
    let describe = |home: &Comparable| {
        let verb = if is_from_sales { "sold for" } else { "listed at" };
        let date = home.date.as_ref().map(|date| format!(" on {date}")).unwrap_or_default();
        let mut parts = vec![format!("{verb} ${}{date}", with_commas(home.price))];
        parts.extend(rooms(home.beds, home.baths, home.area));
        parts.push(match home.relation.as_deref() {
            Some("previous_sale") => "this home".to_string(),
            Some("same_building") => "same building".to_string(),
            _ => format!("{:.2} mi away", home.distance_km / KM_PER_MILE),
        });
        let name = if home.address.is_empty() { &home.id } else { &home.address };
        format!("{name}: {}", parts.join(" · "))
    };
    Some(Explanation {
        worth: sentences,
        warnings: valuation.warnings().collect::<Vec<_>>().join(". "),
        heading: if is_from_sales { "Comparable sales" } else { "Comparable asking prices" },
        comparables: valuation.comparables.iter().map(describe).collect(),
    })
}

fn with_commas(number: u64) -> String {
    let mut digits = number.to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

#[cfg(test)]
mod tests {
    use platbook_listing::read;
    use platbook_listing::spellings::Sample;

    use super::*;

    fn card(event: &Notification, body: &str) -> Card {
        let body = body.as_bytes();
        Card::new("A1", event, &read(body).into_public().unwrap(), body, None)
    }

    #[test]
    fn prices_carry_their_label_and_unit() {
        let mut event = Notification::new(EventKind::Status, 0);
        event.status_before = Some("Hold".into());
        event.price_before = Some(2_500);
        event.price_unit = Some("/mo".into());
        for (fields, expected, before) in [
            (r#""Sold","ListPrice":9,"ClosePrice":8"#, "Now Closed: Sold price $8", None),
            (r#""Sold","ListPrice":9"#, "Now Closed: Last asking price $9", None),
            (r#""Sold""#, "Now Closed: Price not disclosed", None),
            (r#""Leased","Rent":9,"ClosePrice":8"#, "Now Closed: Agreed rent $8/mo", None),
            (r#""Pending","ListPrice":9,"ClosePrice":8"#, "Now Pending: $9", None),
            (r#""For Rent","Price":2400"#, "Back on the market: $2,400/mo", Some("$2,500/mo")),
        ] {
            let card = card(&event, &format!(r#"{{"Status":{fields}}}"#));
            assert_eq!(format!("{}: {}", card.headline, card.price), expected);
            assert_eq!(card.price_before.as_deref(), before);
        }
    }

    #[test]
    fn an_opportunity_states_its_market_value_instead_of_the_estimate_that_flagged_it() {
        let summary = |value: &str| {
            let estimate =
                format!(r#""estimate":1590,"p10":1400,"p90":1800,"discount":0.3{value}"#);
            let json = format!(r#"{{{estimate},"distressed":false,"notice":""}}"#);
            explain(&serde_json::from_str(&json).unwrap()).unwrap().worth.concat()
        };
        let value = r#","value":{"price":1150,"p10":990,"p90":1300}"#;
        assert_eq!(summary(value), "Market value $1,150 (80% range: $990 to $1,300)");
        assert_eq!(summary(""), "Estimate from comparables $1,590 (80% range: $1,400 to $1,800)");
    }

    #[test]
    fn only_a_home_below_its_market_value_is_called_an_opportunity() {
        let body = br#"{"ListPrice":1000}"#;
        for (discount, gap, headline) in [
            (Some(0.091), Some("9% below market value"), "Opportunity"),
            (Some(0.01), Some("1% below market value"), "Asking"),
            (Some(0.004), Some("At market value"), "Asking"),
            (Some(-0.031), Some("3% above market value"), "Asking"),
            (None, None, "Asking"),
        ] {
            let valuation = serde_json::json!({
                "asking_price": 1_000, "discount": 0.26, "distressed": false, "notice": "",
                "value": {"price": 1_100, "p10": 1, "p90": 2, "discount": discount},
            });
            let valuation = serde_json::from_value(valuation).unwrap();
            let event = Notification::opportunity(1_000, 0);
            let card = Card::new("A1", &event, &read(body), body, Some(&valuation));
            assert_eq!((card.gap.as_deref(), &*card.headline), (gap, headline));
        }
    }

    #[test]
    fn any_home_for_sale_gets_the_gap_of_its_current_price() {
        let valuation = serde_json::json!({
            "asking_price": 1_000, "distressed": false, "notice": "",
            "value": {"price": 1_100, "p10": 1, "p90": 2, "discount": 0.091},
        });
        let valuation = serde_json::from_value(valuation).unwrap();
        for (fields, expected) in [
            (r#""Active","ListPrice":1000"#, Some("9% below market value")),
            (r#""Active","ListPrice":900"#, None),
            (r#""Sold","ListPrice":1000"#, None),
            (r#""For Rent","ListPrice":1000"#, None),
        ] {
            let event = Notification::new(EventKind::Price, 0);
            let mut card = card(&event, &format!(r#"{{"Status":{fields}}}"#));
            card.add_gap(&valuation);
            assert_eq!(card.gap.as_deref(), expected, "{fields}");
        }
    }

    #[test]
    fn days_on_market_decide_whether_an_undated_listing_is_new() {
        let event = Notification::new(EventKind::New, 1_778_068_800_000);
        for (days, expected) in [(2, "New"), (120, "New match")] {
            let body = format!(r#"{{"Status":"Active","DaysOnMarket":{days}}}"#);
            assert_eq!(card(&event, &body).headline, expected);
        }
    }

    #[test]
    fn a_listing_without_an_address_is_identified_by_its_id() {
        let event = Notification::new(EventKind::New, 0);
        assert_eq!(card(&event, "{}").address, "Listing A1");
        let body = r#"{"Address":"1 Elm St","ShowAddress":"N","Zip":"98103","ListingId":"77"}"#;
        assert_eq!(card(&event, body).address, "98103 (listing A1, MLS# 77)");
    }

    #[test]
    fn every_spelling_of_a_listing_is_described_alike() {
        for seed in 0..200 {
            let describe = |spelling| {
                let body = Sample::new(seed).spell("A1", "98103", spelling);
                let card = card(&Notification::new(EventKind::New, 0), &body);
                (card.headline, card.price, card.facts, card.address)
            };
            assert_eq!(describe(seed), describe(seed + 1), "seed {seed}");
        }
    }
}
