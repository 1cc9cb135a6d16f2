//! The list of all filters on a listing, from which the services' OpenAPI documents are completed.

use serde_json::{Value, json};

use crate::Measure;
use crate::background::{DAYS_MAX, NAMES_MAX};

/// What a document writes in place of the filters: a reference in the parameters of an operation,
/// and a property in a schema.
const PLACEHOLDER: &str = "filters";

/// The values that a filter takes.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// Several texts.
    List,
    /// Up to [`NAMES_MAX`] texts.
    Names,
    Text,
    Integer,
    Count,
    /// Up to [`DAYS_MAX`].
    Days,
    Number,
    Flag,
}

/// The filters other than the two bounds of each [`Measure`].
const FILTERS: [(&str, Kind, &str); 19] = [
    ("zip", Kind::List, "Accepted ZIP codes."),
    ("city", Kind::List, "Accepted cities."),
    ("status", Kind::List, "Accepted statuses."),
    ("type", Kind::List, "Accepted property types."),
    ("subtype", Kind::List, "Accepted subtypes."),
    ("market", Kind::List, "Accepted markets."),
    ("feature", Kind::List, "Required features."),
    ("without_feature", Kind::List, "Excluded features."),
    ("near", Kind::Text, "The centre of a circle as `lat,lon`."),
    ("km", Kind::Number, "The radius of the circle."),
    ("bounds", Kind::Text, "`south,west,north,east` in degrees."),
    ("polygon", Kind::Text, "Up to 1,000 vertices as `lat,lon,lat,lon,...`."),
    ("source", Kind::Names, "Accepted sources: a system's name or ID, or an `id_prefix`."),
    ("office", Kind::Names, "Accepted listing offices, by `ListOfficeName`."),
    ("sold_within_days", Kind::Days, "Closed today or at most this many days earlier, in UTC."),
    ("min_days_on_market", Kind::Count, "Minimum days on the market."),
    ("max_days_on_market", Kind::Count, "Maximum days on the market."),
    ("min_cuts", Kind::Count, "Minimum number of known price cuts."),
    ("back_on_market", Kind::Flag, "Only listings known to have returned to the market."),
];

fn noun(measure: Measure) -> &'static str {
    match measure {
        Measure::Price => "price",
        Measure::Beds => "bedrooms",
        Measure::Baths => "bathrooms",
        Measure::Area => "living area in square feet",
        Measure::Year => "year built",
        Measure::Listed => "listing time in Unix milliseconds",
        Measure::Lot => "lot size in square feet",
        Measure::PricePerSqft => "price per square foot",
        Measure::PriceCut => "reduction from the first known asking price",
        Measure::Stories => "stories",
        Measure::Garage => "garage spaces",
        Measure::Hoa => "monthly association fee",
    }
}

/// Returns the name, the kind and the description of every filter.
fn all() -> impl Iterator<Item = (String, Kind, String)> {
    let bounds = Measure::ALL.iter().flat_map(|&measure| {
        let kind = if measure.scale() == 1 { Kind::Integer } else { Kind::Number };
        [("min", "Minimum"), ("max", "Maximum")].map(|(side, word)| {
            (format!("{side}_{}", measure.name()), kind, format!("{word} {}.", noun(measure)))
        })
    });
    FILTERS.into_iter().map(|(name, kind, text)| (name.into(), kind, text.into())).chain(bounds)
}

/// Returns the filters that may repeat.
pub fn lists() -> Vec<&'static str> {
    let lists = FILTERS.iter().filter(|(_, kind, _)| matches!(kind, Kind::List | Kind::Names));
    lists.map(|(name, ..)| *name).collect()
}

/// How a service represents the values of filters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Values {
    /// They occur only in requests.
    Requested,
    /// They are stored, so every list is limited, and they are returned as text.
    Stored,
}

fn schema(kind: Kind, values: Values) -> Value {
    let typed = |name: &str| match values {
        Values::Requested => json!(name),
        Values::Stored => json!([name, "string"]),
    };
    let texts = json!({"type": "string"});
    match kind {
        Kind::List if values == Values::Requested => json!({"type": "array", "items": texts}),
        Kind::List | Kind::Names => json!({"type": "array", "items": texts, "maxItems": NAMES_MAX}),
        Kind::Text => texts,
        Kind::Integer => json!({"type": typed("integer")}),
        Kind::Count => json!({"type": typed("integer"), "minimum": 0}),
        Kind::Days => json!({"type": typed("integer"), "minimum": 0, "maximum": DAYS_MAX}),
        Kind::Number => json!({"type": typed("number")}),
        Kind::Flag => json!({"type": typed("boolean")}),
    }
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/parameters/{name}")})
}

/// Parses a service's OpenAPI document, and puts the filters where it has the placeholder
/// `filters`. A filter that the document describes itself in that place is left as it is.
///
/// # Panics
///
/// Panics unless the document is a JSON object.
pub fn with_filters(document: &str, values: Values) -> Value {
    let mut document: Value = document.parse().expect("the document is valid JSON");
    let mut has_parameters = false;
    let paths = document["paths"].as_object_mut().into_iter().flat_map(|all| all.values_mut());
    for operation in paths.filter_map(Value::as_object_mut).flat_map(|all| all.values_mut()) {
        let Some(Value::Array(list)) = operation.get_mut("parameters") else { continue };
        let Some(at) = list.iter().position(|it| *it == reference(PLACEHOLDER)) else { continue };
        let missing = all().filter(|(name, ..)| list.iter().all(|own| own["name"] != **name));
        let missing: Vec<_> = missing.map(|(name, ..)| reference(&name)).collect();
        list.splice(at..=at, missing);
        has_parameters = true;
    }
    let components = &mut document["components"];
    for (name, kind, description) in all().filter(|_| has_parameters) {
        let own = &mut components["parameters"][&name];
        if own.is_null() {
            let schema = schema(kind, values);
            *own =
                json!({"name": name, "in": "query", "description": description, "schema": schema});
        }
    }
    for one in components["schemas"].as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
        if let Some(Value::Object(properties)) = one.get_mut("properties")
            && properties.remove(PLACEHOLDER).is_some()
        {
            for (name, kind, description) in all() {
                let mut schema = schema(kind, values);
                schema["description"] = description.into();
                properties.entry(name).or_insert(schema);
            }
        }
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::background::Background;
    use crate::{Filter, MAY_REPEAT};

    #[test]
    fn every_listed_filter_is_parsed() {
        let example = |name: &str, kind| match (name, kind) {
            ("zip", _) => "98103",
            ("market", _) => "sale",
            ("feature" | "without_feature", _) => "pool",
            ("near", _) => "47,-122",
            ("bounds", _) => "47,-123,48,-122",
            ("polygon", _) => "47,-123,48,-123,48,-122",
            (_, Kind::Flag) => "true",
            _ => "1",
        };
        let pairs = all().map(|(name, kind, _)| (name.clone(), example(&name, kind).into()));
        let mut pairs: Vec<(String, String)> = pairs.collect();
        Filter::take(&mut pairs).unwrap();
        Background::take(&mut pairs).unwrap();
        assert_eq!(pairs, []);
        assert!(MAY_REPEAT.iter().all(|name| lists().contains(name)));
    }

    #[test]
    fn a_document_gains_the_filters_that_it_does_not_describe_itself() {
        let own = json!({"name": "bounds", "required": true});
        let document = json!({
            "paths": {"/a": {"get": {"parameters": [own, reference(PLACEHOLDER)]}}},
            "components": {"schemas": {"A": {"properties": {"zip": true, "filters": {}}}}},
        });
        let found = with_filters(&document.to_string(), Values::Requested);
        let parameters = found["paths"]["/a"]["get"]["parameters"].as_array().unwrap();
        assert!(parameters.len() == all().count() && parameters.contains(&reference("min_cuts")));
        assert_eq!(found["components"]["parameters"]["max_baths"]["schema"]["type"], "number");
        let properties = found["components"]["schemas"]["A"]["properties"].as_object().unwrap();
        assert!(properties.len() == all().count() && properties["zip"] == true);
    }
}
