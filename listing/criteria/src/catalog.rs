//! The list of all filters on a listing, from which the services' OpenAPI documents are completed.

use serde_json::{Value, json};

use crate::Measure;
use crate::background::{DAYS_MAX, NAMES_MAX};
use crate::openapi::{Components, Document, Parameter, QueryParameter, Schema, Type};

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

fn schema(kind: Kind, values: Values, description: Option<String>) -> Schema {
    let plain = |name| Schema { description, ..Schema::of(Type::One(name)) };
    let (name, minimum, maximum) = match kind {
        Kind::List | Kind::Names => {
            let is_limited = kind == Kind::Names || values == Values::Stored;
            let items = Some(Box::new(Schema::of(Type::One("string"))));
            return Schema { items, max_items: is_limited.then_some(NAMES_MAX), ..plain("array") };
        }
        Kind::Text => return plain("string"),
        Kind::Integer => ("integer", None, None),
        Kind::Count => ("integer", Some(0), None),
        Kind::Days => ("integer", Some(0), Some(DAYS_MAX)),
        Kind::Number => ("number", None, None),
        Kind::Flag => ("boolean", None, None),
    };
    let r#type = match values {
        Values::Requested => Type::One(name),
        Values::Stored => Type::Either([name, "string"]),
    };
    Schema { r#type, minimum, maximum, ..plain(name) }
}

/// Parses a service's OpenAPI document, and puts the filters where it has the placeholder
/// `filters`. A filter that the document describes itself in that place is left as it is.
///
/// # Panics
///
/// Panics unless the text is an OpenAPI document with paths and components.
pub fn with_filters(document: &str, values: Values) -> Value {
    let mut document: Document = serde_json::from_str(document).expect("the document is valid");
    let mut has_parameters = false;
    for list in document.parameter_lists() {
        let placeholder = Parameter::reference(PLACEHOLDER);
        let Some(at) = list.iter().position(|it| *it == placeholder) else { continue };
        let names = all().map(|(name, ..)| name);
        let missing = names.filter(|name| list.iter().all(|own| own.name.as_ref() != Some(name)));
        let missing: Vec<_> = missing.map(|name| Parameter::reference(&name)).collect();
        list.splice(at..=at, missing);
        has_parameters = true;
    }
    let Components { parameters, schemas, .. } = &mut document.components;
    for (name, kind, description) in all().filter(|_| has_parameters) {
        let schema = schema(kind, values, None);
        let parameter = QueryParameter { name: name.clone(), r#in: "query", description, schema };
        parameters.entry(name).or_insert(json!(parameter));
    }
    for properties in schemas.values_mut().filter_map(|one| one.properties.as_mut()) {
        if properties.remove(PLACEHOLDER).is_some() {
            for (name, kind, description) in all() {
                properties.entry(name).or_insert(json!(schema(kind, values, Some(description))));
            }
        }
    }
    json!(document)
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

    fn reference(name: &str) -> Value {
        json!({"$ref": format!("#/components/parameters/{name}")})
    }

    #[test]
    fn a_document_without_the_placeholder_is_unchanged() {
        let path = json!({"summary": "A", "parameters": [reference("id")], "get": {"tags": []}});
        let schemas = json!({"A": {"type": "string"}, "B": {"properties": {}}});
        let document = json!({
            "openapi": "3.1.0", "paths": {"/a": path},
            "components": {"schemas": schemas, "responses": {}},
        });
        assert_eq!(with_filters(&document.to_string(), Values::Stored), document);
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
