//! Defines the index fields and converts a listing to a document for either engine.

use std::collections::HashSet;

use platbook_criteria::place::LEVELS;
use platbook_criteria::{Measure, NumericField, city_key, key};
use platbook_protocol::Zip;
use serde_json::{Value, json};
use tantivy::schema::{
    FAST, Field, INDEXED, IndexRecordOption, STORED, STRING, Schema, TextFieldIndexing, TextOptions,
};
use tantivy::tokenizer::RAW_TOKENIZER_NAME;
use tantivy::{DocId, DocSet, SegmentReader, TERMINATED, TantivyDocument, Term};
use xxhash_rust::xxh3::xxh3_64;

use crate::condition::TermField;
use crate::content::Content;
use crate::document::Document;
use crate::suggestion::suggestions;
use crate::text::tokenizer;

/// The version of the index schema. An index with a different version is rebuilt.
pub(crate) const FORMAT: u32 = 2;
/// The version of the terms within the fields of [`FORMAT`]. Level 1 adds sources and offices,
/// level 2 the month and day of a closing, and level 3 the days on the market and the history.
/// Level 4 omits remarks that have the house number of a withheld address.
const TERM_LEVEL: u64 = 4;

/// Identifies the rules by which documents are derived. An index with another value is rebuilt.
///
/// An index of another level therefore looks like one of another mapping, and is replaced alike.
pub(crate) fn fingerprint() -> u64 {
    platbook_listing::mapping().fingerprint().wrapping_add(TERM_LEVEL)
}

/// The field handles of the embedded index.
#[derive(Clone, Debug)]
pub(crate) struct Fields {
    pub(crate) id: Field,
    pub(crate) version: Field,
    /// Present on every listing that may appear in results.
    pub(crate) found: Field,
    zip: Field,
    city: Field,
    description: Field,
    address: Field,
    names: Field,
    tags: Field,
    status: Field,
    property_type: Field,
    pub(crate) cell: Field,
    pub(crate) suggestion: Field,
    /// A hash of the ID, which orders listings of equal rank consistently across rebuilds.
    tie: Field,
    numbers: Vec<Field>,
    facets: Vec<Field>,
    lat: Field,
    lon: Field,
}

/// A field by which results can be grouped and counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FacetField {
    Status,
    Type,
    City,
    Zip,
    Market,
    Subtype,
    Feature,
}

impl FacetField {
    pub(crate) const ALL: [FacetField; 7] = [
        FacetField::Status,
        FacetField::Type,
        FacetField::City,
        FacetField::Zip,
        FacetField::Market,
        FacetField::Subtype,
        FacetField::Feature,
    ];
    /// The number of facets that format 1 has.
    pub(crate) const IN_FORMAT_1: usize = 4;

    /// Returns the query parameter that filters on the facet.
    pub(crate) fn parameter(self) -> &'static str {
        self.column().trim_end_matches("_name")
    }

    /// Returns the name of the column that stores the display value.
    pub(crate) fn column(self) -> &'static str {
        match self {
            FacetField::Status => "status_name",
            FacetField::Type => "type_name",
            FacetField::City => "city_name",
            FacetField::Zip => "zip_name",
            FacetField::Market => "market_name",
            FacetField::Subtype => "subtype_name",
            FacetField::Feature => "feature_name",
        }
    }

    fn values<'a>(self, zip: &'a str, content: &'a Content) -> impl Iterator<Item = &'a str> {
        let single = match self {
            FacetField::Status => content.status.as_deref(),
            FacetField::Type => content.types.first().map(String::as_str),
            FacetField::City => content.city.as_deref(),
            FacetField::Zip => Some(zip),
            FacetField::Market => Some(content.market),
            FacetField::Subtype => content.subtype.as_deref(),
            FacetField::Feature => None,
        };
        let features: &[&str] = if self == FacetField::Feature { &content.features } else { &[] };
        single.into_iter().chain(features.iter().copied())
    }
}

impl Fields {
    /// The column that breaks ties.
    pub(crate) const TIE: &str = "tie";
    pub(crate) const VERSION: &str = "version";
    pub(crate) const LAT: &str = "lat";
    pub(crate) const LON: &str = "lon";

    /// The order of the fields is stored. Those that format 2 has added come last.
    pub(crate) fn schema() -> (Schema, Fields) {
        let mut schema = Schema::builder();
        let analyzed = |record| {
            let indexing = TextFieldIndexing::default().set_tokenizer(tokenizer::NAME);
            TextOptions::default().set_indexing_options(indexing.set_index_option(record))
        };
        let text = || analyzed(IndexRecordOption::WithFreqsAndPositions);
        let label = || TextOptions::default().set_fast(RAW_TOKENIZER_NAME);
        let (numbers, new_numbers) = Measure::ALL.split_at(NumericField::ALL.len());
        let (facets, new_facets) = FacetField::ALL.split_at(FacetField::IN_FORMAT_1);
        let mut fields = Fields {
            id: schema.add_text_field("id", STRING | STORED),
            version: schema.add_u64_field(Fields::VERSION, FAST),
            found: schema.add_u64_field("found", INDEXED),
            zip: schema.add_text_field("zip", STRING),
            city: schema.add_text_field("city", STRING),
            description: schema.add_text_field("text", text()),
            status: schema.add_text_field("status", STRING),
            property_type: schema.add_text_field("type", STRING),
            cell: schema.add_u64_field("cell", INDEXED),
            suggestion: schema.add_text_field("suggestion", STRING),
            tie: schema.add_u64_field(Fields::TIE, FAST),
            numbers: numbers.iter().map(|one| schema.add_u64_field(one.name(), FAST)).collect(),
            facets: facets.iter().map(|one| schema.add_text_field(one.column(), label())).collect(),
            lat: schema.add_f64_field(Fields::LAT, FAST),
            lon: schema.add_f64_field(Fields::LON, FAST),
            address: schema.add_text_field("address", text()),
            names: schema.add_text_field("names", text()),
            tags: schema.add_text_field("tags", analyzed(IndexRecordOption::Basic)),
        };
        fields.numbers.extend(new_numbers.iter().map(|one| schema.add_u64_field(one.name(), FAST)));
        for facet in new_facets {
            fields.facets.push(schema.add_text_field(facet.column(), label()));
        }
        (schema.build(), fields)
    }

    pub(crate) fn get(&self, field: TermField) -> Field {
        match field {
            TermField::Description => self.description,
            TermField::Address => self.address,
            TermField::Names => self.names,
            TermField::Tags => self.tags,
            TermField::Zip => self.zip,
            TermField::City => self.city,
            TermField::Status => self.status,
            TermField::Type => self.property_type,
        }
    }

    pub(crate) fn number(&self, number: Measure) -> Field {
        self.numbers[number as usize]
    }

    pub(crate) fn id_term(&self, id: &str) -> Term {
        Term::from_field_text(self.id, id)
    }

    /// Returns the documents of a segment that belong to `zip`.
    pub(crate) fn documents_of_zip(
        &self,
        segment: &SegmentReader,
        zip: Zip,
    ) -> tantivy::Result<HashSet<DocId>> {
        let terms = segment.inverted_index(self.zip)?;
        let term = Term::from_field_text(self.zip, zip.as_str());
        let mut documents = HashSet::new();
        if let Some(mut postings) = terms.read_postings(&term, IndexRecordOption::Basic)? {
            while postings.doc() != TERMINATED {
                documents.insert(postings.doc());
                postings.advance();
            }
        }
        Ok(documents)
    }

    pub(crate) fn document(&self, document: &Document) -> TantivyDocument {
        let Document { id, version, zip, content } = document;
        let text_bytes = content.as_ref().map_or(0, |content| content.description.len());
        let mut out = TantivyDocument::with_capacity(text_bytes + 1_024);
        out.add_text(self.id, id);
        out.add_u64(self.version, *version);
        out.add_text(self.zip, zip);
        let Some(content) = content else { return out };
        out.add_u64(self.found, 1);
        out.add_u64(self.tie, xxh3_64(id.as_bytes()));
        for (field, text) in content.texts() {
            out.add_text(self.get(field), text);
        }
        content.city.iter().for_each(|city| out.add_text(self.city, city_key(city)));
        content.status.iter().for_each(|status| out.add_text(self.status, key(status)));
        content.types.iter().for_each(|name| out.add_text(self.property_type, key(name)));
        for (field, value) in self.numbers.iter().zip(content.numbers) {
            value.into_iter().for_each(|value| out.add_u64(*field, value));
        }
        for (field, facet) in self.facets.iter().zip(FacetField::ALL) {
            facet.values(zip, content).for_each(|value| out.add_text(*field, value));
        }
        if let Some(place) = content.place {
            out.add_f64(self.lat, place.lat);
            out.add_f64(self.lon, place.lon);
            place.cells(LEVELS).into_iter().for_each(|cell| out.add_u64(self.cell, cell));
        }
        for suggestion in suggestions(zip, content) {
            out.add_text(self.suggestion, suggestion);
        }
        out
    }
}

/// Converts a listing to an OpenSearch document.
pub(crate) fn json(document: &Document) -> Value {
    let Document { id, version, zip, content } = document;
    let mut out = json!({"version": version, "found": content.is_some(), "zip": zip});
    let Some(content) = content else { return out };
    // The `long` field type is signed.
    out["tie"] = (xxh3_64(id.as_bytes()) >> 1).into();
    for (field, text) in content.texts() {
        out[field.name()] = text.lines().collect();
    }
    out["city"] = content.city.as_deref().map(city_key).into();
    out["status"] = content.status.as_deref().map(key).into();
    out["type"] = content.types.iter().map(|name| key(name)).collect();
    for (number, value) in Measure::ALL.iter().zip(content.numbers) {
        let value = value.and_then(|value| i64::try_from(value).ok());
        value.into_iter().for_each(|value| out[number.name()] = value.into());
    }
    for facet in FacetField::ALL {
        out[facet.column()] = facet.values(zip, content).collect();
    }
    if let Some(place) = content.place {
        out["place"] = json!({"lat": place.lat, "lon": place.lon});
    }
    out["suggestion"] = suggestions(zip, content).into();
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::background::Arrival;

    /// Existing indexes are opened without a schema check, so a new field needs a new [`FORMAT`],
    /// and a new term a new [`TERM_LEVEL`].
    #[test]
    fn the_fields_and_terms_match_the_stored_sample() {
        let listing = include_str!("../tests/typed/listings.ndjson").lines().next().unwrap();
        let provenance = r#"{"OriginatingSystemName":"Metro MLS","ListOfficeName":"Elm & Co.",
            "DaysOnMarket":3,"@platbook.history":{"cuts":2,"returns":1},"#;
        let body = listing.replacen('{', provenance, 1);
        let (listing, sources) =
            platbook_listing::provenance::read_with_sources("a", body.as_bytes());
        let content = Content::new(listing, &Arrival { sources, stored_at: None });
        let document = Document { id: "a".into(), version: 3, zip: "98103".into(), content };
        let (schema, _) = Fields::schema();
        let fields: Vec<_> = schema.fields().map(|(_, field)| field.name()).collect();
        let found = json!({"fields": fields, "document": json(&document)});
        let sample = format!("tests/format-{FORMAT}-level-{TERM_LEVEL}.json");
        let path = platbook_chaos_tests::beside::package_file(&sample);
        let stored = std::fs::read_to_string(&path).ok().and_then(|text| text.parse().ok());
        assert!(stored.as_ref() == Some(&found), "{path} differs from:\n{found}");
    }
}
