//! The public projection of the listing model, for callers that work with JSON.

use std::sync::LazyLock;

use platbook_client::changes::ListingSummary;
use platbook_listing::{Listing, Mapping, read};
use serde_json::{Map, Value};

/// Returns whether the listing may be shown at all.
pub fn is_public(listing: &[u8]) -> bool {
    read(listing).is_public()
}

/// Returns [`Listing::public_json`], which is `None` if the listing is hidden.
pub fn public(listing: &[u8]) -> Option<Map<String, Value>> {
    read(listing).public_json()
}

/// Reads a JSON number or a numeric string.
pub fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Number(number) => number.as_f64(),
        Value::String(text) => text.trim().parse().ok(),
        _ => None,
    }
}

/// Returns the time the listing came on the market, in Unix milliseconds.
pub fn listed(shown: &Map<String, Value>) -> Option<u64> {
    interpret(shown, |listing| listing.listed_at().map(|time| time.0))
}

/// Builds a change-stream summary from the public fields.
pub fn facts(shown: &Map<String, Value>) -> ListingSummary {
    interpret(shown, |listing| listing.summary().into())
}

/// Formats the address as one line: street, city, state and ZIP.
pub fn address(shown: &Map<String, Value>) -> String {
    match shown.get("Address") {
        Some(Value::String(address)) => address.clone(),
        _ => interpret(shown, |listing| listing.address().to_string()),
    }
}

/// Interprets a projection. It has standard names, so the configured mapping does not apply.
fn interpret<T>(shown: &Map<String, Value>, read: impl FnOnce(&Listing<'_>) -> T) -> T {
    static STANDARD: LazyLock<Mapping> = LazyLock::new(Mapping::default);
    read(&Listing::new(&STANDARD, &serde_json::to_vec(shown).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_fields_and_hidden_listings_are_omitted() {
        let listing = r#"{"ListPrice":5,"PrivateRemarks":"key","OwnerName":"Ada","City":"Seattle",
            "StreetNumber":12,"StreetName":"Main","StreetSuffix":"St","StateOrProvince":"WA",
            "PostalCode":"98103","Latitude":47.6,"View":null,
            "Media":[{"Order":2,"MediaURL":"https://b"},{"Order":1,"MediaURL":"https://a"},
                     {"MediaURL":"javascript:alert(1)"}]}"#;
        let shown = public(listing.as_bytes()).expect("the listing is public");
        assert_eq!(address(&shown), "12 Main St, Seattle, WA 98103");
        assert_eq!(shown["Pictures"], serde_json::json!(["https://a", "https://b"]));
        for name in ["PrivateRemarks", "OwnerName", "Media", "View"] {
            assert!(!shown.contains_key(name), "{name}");
        }
        let hidden = listing.replacen('{', r#"{"InternetAddressDisplayYN":false,"#, 1);
        let shown = public(hidden.as_bytes()).expect("only the address is withheld");
        assert_eq!(address(&shown), "Seattle, WA 98103");
        assert!(!shown.contains_key("Latitude"));
        let hidden = listing.replacen('{', r#"{"InternetEntireListingDisplayYN":"N","#, 1);
        assert_eq!(public(hidden.as_bytes()), None);
        assert!(is_public(listing.as_bytes()) && !is_public(hidden.as_bytes()));
        assert!(!is_public(br#"{"MlgCanView":0}"#));
    }
}
