//! Cards: the public projection of a listing, with the derived figures that pages display.

use platbook_criteria::Measure;
use platbook_listing::history::History;
use platbook_listing::{Date, Listing, Price};
use platbook_protocol::TimeMs;
use serde::Serialize;
use serde_json::{Map, Value};

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Card {
    pub(crate) id: String,
    pub(crate) address: String,
    pub(crate) street: Option<String>,
    pub(crate) zip: String,
    pub(crate) price_per_sqft: Option<u64>,
    pub(crate) price_cut: Option<u64>,
    pub(crate) cuts: u8,
    pub(crate) back_on_market: bool,
    pub(crate) monthly_fee: Option<u64>,
    pub(crate) days_on_market: Option<u32>,
    /// The public projection, whose fields the listing model defines.
    pub(crate) listing: Map<String, Value>,
    /// The words that a search has matched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) highlights: Option<Vec<String>>,
}

/// Returns the card of a listing, or `None` if it is hidden. `shows` selects its pictures.
pub(crate) fn build(
    id: &str,
    listing: Listing<'_>,
    stored_at: Option<TimeMs>,
    today: Date,
    shows: impl Fn(&str) -> bool,
) -> Option<Card> {
    let listing = listing.into_public()?;
    let mut fields = listing.public_json()?;
    if let Some(Value::Array(pictures)) = fields.get_mut("Pictures") {
        pictures.retain(|url| url.as_str().is_some_and(&shows));
    }
    let address = listing.address();
    let History { cuts, has_returned, .. } = History::of(&listing);
    Some(Card {
        id: id.to_string(),
        address: address.to_string(),
        street: address.street_line(),
        zip: listing.zip().as_str().to_string(),
        price_per_sqft: Measure::PricePerSqft.of(&listing),
        price_cut: Measure::PriceCut.of(&listing).filter(|_| !listing.is_closed()),
        cuts,
        back_on_market: has_returned,
        monthly_fee: Measure::Hoa.of(&listing).filter(|fee| *fee > 0),
        days_on_market: listing.time_on_market(stored_at).and_then(|time| time.days(today)),
        listing: fields,
        highlights: None,
    })
}

/// Removes the long fields that a list of homes does not display.
pub(crate) fn abridge(mut card: Card) -> Card {
    card.listing.retain(|name, value| match (name.as_str(), value) {
        ("Pictures", Value::Array(pictures)) => {
            pictures.truncate(1);
            true
        }
        ("Features", _) => true,
        (name, value) => name != "PublicRemarks" && !value.is_array() && !value.is_boolean(),
    });
    card
}

/// A price in the form of the public projection.
#[derive(Debug, Serialize)]
pub(crate) struct ShownPrice {
    amount: u64,
    label: &'static str,
    unit: &'static str,
    pub(crate) text: String,
}

impl From<Price> for ShownPrice {
    fn from(price: Price) -> ShownPrice {
        let (label, unit, text) = (price.label(), price.unit(), price.to_string());
        ShownPrice { amount: price.amount, label, unit, text }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn card(body: &Value) -> Option<Value> {
        let body = body.to_string();
        let listing = platbook_listing::read(body.as_bytes());
        build("a", listing, None, Date(20_000), |_| true).map(|card| json!(card))
    }

    #[test]
    fn prices_have_their_label_and_unit() {
        let sold = json!({"Status": "Sold", "ListPrice": 699_000, "ClosePrice": 660_000});
        let rental = json!({"list_price": 2400, "PropertyType": "Residential Lease", "SqFt": 800});
        for (body, expected) in [
            (
                json!({"ListPrice": "$450,000", "SqFt": "1,500"}),
                json!(["Asking price", "$450,000", 300]),
            ),
            (sold, json!(["Sold price", "$660,000", null])),
            (rental, json!(["Rent", "$2,400/mo", null])),
        ] {
            let card = card(&body).unwrap();
            let price = &card["listing"]["Price"];
            assert_eq!(json!([price["label"], price["text"], card["price_per_sqft"]]), expected);
        }
    }

    #[test]
    fn hidden_listings_withheld_addresses_and_private_photos_are_omitted() {
        for body in [
            json!({"InternetEntireListingDisplayYn": false}),
            json!({"InternetEntireListingDisplayYN": "unknown"}),
            json!({"MlgCanUse": ["BO"]}),
            json!({"StandardStatus": "Incomplete"}),
        ] {
            assert_eq!(card(&body), None, "{body}");
        }
        let body = json!({
            "InternetAddressDisplayYn": "N", "UnparsedAddress": "1 Secret St", "Media": [
                {"MediaURL": "https://img.example/front.jpg"},
                {"MediaURL": "https://img.example/Secret.jpg", "Permission": ["Private"]},
            ],
        });
        let text = card(&body).unwrap().to_string();
        assert!(text.contains("front.jpg") && !text.contains("Secret"), "{text}");
    }

    #[test]
    fn every_spelling_of_a_listing_has_the_same_figures() {
        for seed in 0..50 {
            let sample = platbook_listing::spellings::Sample::new(seed);
            let figures = |spelling| {
                let body = sample.spell("a", "98103", spelling);
                let listing = platbook_listing::read(body.as_bytes());
                let card = build("a", listing, None, Date(30_000), |_| false).unwrap();
                let fields = ["Price", "Baths", "Market"].map(|name| card.listing.get(name));
                json!([fields, card.price_per_sqft, card.days_on_market])
            };
            (1..8).for_each(|spelling| assert_eq!(figures(spelling), figures(0), "seed {seed}"));
        }
    }

    #[test]
    fn a_card_has_the_history_that_its_listing_records() {
        let history = json!({"first_price": 500_000, "cuts": 2, "returns": 1});
        let card = card(&json!({"ListPrice": 470_000, "@platbook.history": history})).unwrap();
        let found = ["price_cut", "cuts", "back_on_market"].map(|name| &card[name]);
        assert_eq!(json!(found), json!([30_000, 2, true]));
    }

    #[test]
    fn days_on_market_stop_at_the_contract() {
        let mut body = json!({"OnMarketDate": "2024-09-04", "PurchaseContractDate": "2024-09-11"});
        for (status, days) in [("Active", 30), ("Pending", 7), ("Closed", 7)] {
            body["StandardStatus"] = status.into();
            assert_eq!(card(&body).unwrap()["days_on_market"], days, "{status}");
        }
    }
}
