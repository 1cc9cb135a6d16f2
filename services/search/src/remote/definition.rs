//! The settings and mappings of an index, and the evidence that the service created it.

use platbook_criteria::{Measure, NumericField};
use serde_json::{Value, json};

use super::suggest::SAMPLES;
use crate::schema::FacetField;

/// How the mappings of an existing index relate to the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The index has an ownership mark with its own name.
    Marked,
    /// The index has the service's fields but not its own mark. An earlier release created it, or
    /// an administrator cloned it.
    Compatible,
    /// The index belongs to another application.
    Foreign,
}

impl Origin {
    pub(super) fn of(name: &str, mappings: &Value) -> Origin {
        if mappings["_meta"]["platbook"]["index"] == name {
            return Origin::Marked;
        }
        // An index template may have added fields.
        let is_mapped = |(field, expected): (&String, &Value)| {
            mappings["properties"][field]["type"] == expected["type"]
        };
        let is_compatible = format_1_fields().as_object().into_iter().flatten().all(is_mapped);
        if is_compatible { Origin::Compatible } else { Origin::Foreign }
    }
}

/// Returns the alias through which an index is written. It disappears together with the index.
pub(super) fn write_alias(name: &str) -> String {
    format!("{name}-write")
}

/// Returns the request body that creates an index.
pub(super) fn definition(name: &str, primary_shards: Option<u32>) -> Value {
    let mut settings = json!({
        // Delete tombstones must outlive any request that is still in flight.
        "gc_deletes": "1h",
        "refresh_interval": "-1",
        // Changes are acknowledged to the store, so an index template must not relax this.
        "translog": {"durability": "request"},
    });
    if let Some(count) = primary_shards {
        settings["number_of_shards"] = count.into();
    }
    json!({
        "settings": {"index": settings},
        "aliases": {write_alias(name): {}},
        "mappings": {
            "_meta": {"platbook": {"index": name}},
            "dynamic": false,
            "properties": fields(),
        },
    })
}

/// The service tokenizes text itself, so that both engines match the same words.
fn fields() -> Value {
    let mut fields = format_1_fields();
    fields["address"] = fields["text"].clone();
    fields["names"] = fields["text"].clone();
    fields["tags"] =
        json!({"type": "text", "analyzer": "whitespace", "index_options": "docs", "norms": false});
    SAMPLES.iter().for_each(|(field, _)| fields[field] = json!({"type": "keyword"}));
    Measure::ALL.iter().for_each(|number| fields[number.name()] = json!({"type": "long"}));
    FacetField::ALL.iter().for_each(|facet| fields[facet.column()] = json!({"type": "keyword"}));
    fields
}

fn format_1_fields() -> Value {
    let keyword = json!({"type": "keyword"});
    let mut fields = json!({
        "version": {"type": "long"},
        "found": {"type": "boolean"},
        "zip": keyword, "city": keyword, "status": keyword, "type": keyword, "suggestion": keyword,
        "text": {"type": "text", "analyzer": "whitespace"},
        "place": {"type": "geo_point"},
        "tie": {"type": "long"},
    });
    NumericField::ALL.iter().for_each(|number| fields[number.name()] = json!({"type": "long"}));
    for facet in &FacetField::ALL[..FacetField::IN_FORMAT_1] {
        fields[facet.column()] = keyword.clone();
    }
    fields
}
