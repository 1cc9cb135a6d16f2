//! Retries one quarantined message, after fetching its object if it is a pointer, and applying its
//! source's mapping if one is given.

use std::collections::BTreeMap;

use bytes::Bytes;
use platbook_client::admin::Admin;
use platbook_client::{Error, Problem, WriteError};
use platbook_ingest::{Objects, translate};
use platbook_protocol::mapped::{MAPPED_ATTRIBUTE, UNMAPPED_ATTRIBUTE};
use platbook_protocol::problem::Code;
use platbook_source::SourceMapping;
use serde::Deserialize;
use serde_json::Value;

use crate::screen::Screen;

#[derive(Deserialize)]
struct Quarantined {
    /// Absent if the body is not text.
    #[serde(default)]
    body: String,
    detail: String,
    attributes: BTreeMap<String, String>,
}

/// A rejection of one message, in the form of the router's.
fn rejected(code: &str, detail: &str) -> WriteError {
    WriteError::NotDone(Error::from(Problem::new(400, code, detail)))
}

/// Prepares messages as their ingester would have.
pub(super) struct Retrier {
    pub(super) mapping: Option<SourceMapping>,
    pub(super) objects: Objects,
}

impl Retrier {
    /// Retries the message, or `corrected` in its place, and returns the router's response.
    pub(super) async fn retry(
        &self,
        admin: &Admin,
        id: &str,
        corrected: Option<Bytes>,
    ) -> anyhow::Result<Value> {
        let body = match (&self.mapping, admin.quarantine_get(id).await) {
            (Some(mapping), found) => {
                let found = found?.ok_or_else(|| rejected("not_found", &super::missing(id)))?;
                let message: Quarantined = serde_json::from_value(found)?;
                let body = match corrected {
                    Some(corrected) => Some(corrected),
                    None => self.object_of(&message).await?,
                };
                mapped_body(message, body, mapping)?
            }
            (None, Ok(Some(found))) => {
                self.plain_body(serde_json::from_value(found)?, corrected).await?
            }
            // The retry reports a missing message or an unavailable store.
            (None, Ok(None) | Err(_)) => corrected,
        };
        Ok(admin.quarantine_retry(id, body).await?)
    }

    /// Returns the body to retry without a mapping, or `None` for the stored one.
    async fn plain_body(
        &self,
        message: Quarantined,
        corrected: Option<Bytes>,
    ) -> Result<Option<Bytes>, WriteError> {
        if message.attributes.contains_key(UNMAPPED_ATTRIBUTE) {
            if corrected.is_some() {
                Screen::new().say(
                    "warning: the message's source has a mapping, and the body is taken to be \
                     mapped already, including its display flags; pass --mapping if it is not",
                );
            }
            // The router refuses the stored body, but would take its object to be mapped.
            return Ok(corrected);
        }
        if corrected.is_some() {
            return Ok(corrected);
        }
        let object = self.object_of(&message).await?;
        Ok(object.map(|object| Objects::unwrapped(&platbook_listing::parser(), object)))
    }

    /// Fetches the object of a pointer, which a router cannot do.
    async fn object_of(&self, message: &Quarantined) -> Result<Option<Bytes>, WriteError> {
        let parser = platbook_listing::parser();
        let object = self.objects.follow(&parser, message.body.as_bytes()).await;
        object.map_err(|error| rejected(Code::PointerMissing.as_str(), &error.to_string()))
    }
}

/// Returns the body to retry, or `None` for the stored one.
fn mapped_body(
    message: Quarantined,
    corrected: Option<Bytes>,
    mapping: &SourceMapping,
) -> Result<Option<Bytes>, WriteError> {
    // A second translation would repeat the prefix and the conversion of units.
    if message.attributes.contains_key(MAPPED_ATTRIBUTE) {
        return Ok(corrected);
    }
    // Earlier ingesters did not record the prefix of a message that their mapping rejected.
    let is_unrecorded = message.detail.contains("rejected by the mapping");
    let recorded = message.attributes.get(UNMAPPED_ATTRIBUTE).map(String::as_str);
    let prefix = recorded.or((!is_unrecorded).then_some(""));
    if let Some(prefix) = prefix.filter(|prefix| *prefix != mapping.id_prefix()) {
        let detail = format!("the message is from another source, whose id_prefix is {prefix:?}");
        return Err(rejected("other_source", &detail));
    }
    let (parser, body) = (platbook_listing::parser(), corrected.unwrap_or(message.body.into()));
    let inner = parser.notification(&body).map(|(inner, _)| inner);
    let mapped = translate(&parser, mapping, inner.as_deref().map_or(&body, str::as_bytes));
    mapped.map(Some).map_err(|bad| rejected(bad.code.as_str(), &bad.detail))
}
