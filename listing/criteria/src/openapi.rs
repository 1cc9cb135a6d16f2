//! The parts of an OpenAPI document that describe filters. All other members pass through.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

type Members = BTreeMap<String, Value>;

#[derive(Deserialize, Serialize)]
pub(crate) struct Document {
    paths: BTreeMap<String, BTreeMap<String, PathMember>>,
    pub(crate) components: Components,
    #[serde(flatten)]
    others: Members,
}

impl Document {
    /// Returns the parameters of each operation that has any.
    pub(crate) fn parameter_lists(&mut self) -> impl Iterator<Item = &mut Vec<Parameter>> {
        self.paths.values_mut().flat_map(BTreeMap::values_mut).filter_map(|member| match member {
            PathMember::Operation { parameters, .. } => Some(parameters),
            PathMember::Other(_) => None,
        })
    }
}

#[derive(Deserialize, Serialize)]
#[serde(untagged)]
enum PathMember {
    Operation {
        parameters: Vec<Parameter>,
        #[serde(flatten)]
        others: Members,
    },
    Other(Value),
}

/// A parameter of an operation, or a reference to one.
#[derive(PartialEq, Deserialize, Serialize)]
pub(crate) struct Parameter {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    #[serde(rename = "$ref", skip_serializing_if = "Option::is_none")]
    reference: Option<String>,
    #[serde(flatten)]
    others: Members,
}

impl Parameter {
    pub(crate) fn reference(name: &str) -> Parameter {
        let reference = Some(format!("#/components/parameters/{name}"));
        Parameter { name: None, reference, others: Members::new() }
    }
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Components {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) parameters: Members,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) schemas: BTreeMap<String, NamedSchema>,
    #[serde(flatten)]
    others: Members,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct NamedSchema {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) properties: Option<Members>,
    #[serde(flatten)]
    others: Members,
}

/// The definition of a filter as a parameter.
#[derive(Serialize)]
pub(crate) struct QueryParameter {
    pub(crate) name: String,
    pub(crate) r#in: &'static str,
    pub(crate) description: String,
    pub(crate) schema: Schema,
}

/// The schema of a filter's value.
#[derive(Serialize)]
pub(crate) struct Schema {
    pub(crate) r#type: Type,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) items: Option<Box<Schema>>,
    #[serde(rename = "maxItems", skip_serializing_if = "Option::is_none")]
    pub(crate) max_items: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) minimum: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) maximum: Option<u32>,
}

impl Schema {
    pub(crate) fn of(r#type: Type) -> Schema {
        Schema {
            r#type,
            description: None,
            items: None,
            max_items: None,
            minimum: None,
            maximum: None,
        }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Type {
    One(&'static str),
    Either([&'static str; 2]),
}
