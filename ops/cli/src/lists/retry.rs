//! Retries one quarantined message, after applying its source's mapping if one is given.

use std::collections::BTreeMap;

use bytes::Bytes;
use platbook_client::admin::Admin;
use platbook_client::{Error, Problem, WriteError};
use platbook_ingest::internal::translate;
use platbook_protocol::internal::{MAPPED_ATTRIBUTE, UNMAPPED_ATTRIBUTE};
use platbook_source::SourceMapping;
use platbook_source::internal::prefix_of;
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

/// Returns the router's response.
pub(super) async fn retry(
    admin: &Admin,
    id: &str,
    mut body: Option<Bytes>,
    mapping: Option<&SourceMapping>,
) -> anyhow::Result<Value> {
    if let Some(mapping) = mapping {
        let found = admin.quarantine_get(id).await?;
        let found = found.ok_or_else(|| rejected("not_found", &super::missing(id)))?;
        body = mapped_body(serde_json::from_value(found)?, body, mapping)?;
    } else if body.is_some()
        && let Ok(Some(found)) = admin.quarantine_get(id).await
        && let Ok(message) = serde_json::from_value::<Quarantined>(found)
        && message.attributes.contains_key(UNMAPPED_ATTRIBUTE)
    {
        Screen::new().say(
            "warning: the message's source has a mapping, and the body is taken to be mapped \
             already, including its display flags; pass --mapping if it is not",
        );
    }
    Ok(admin.quarantine_retry(id, body).await?)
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
    if let Some(prefix) = prefix.filter(|prefix| *prefix != prefix_of(mapping)) {
        let detail = format!("the message is from another source, whose id_prefix is {prefix:?}");
        return Err(rejected("other_source", &detail));
    }
    let (parser, body) = (platbook_listing::parser(), corrected.unwrap_or(message.body.into()));
    let inner = parser.notification(&body).map(|(inner, _)| inner);
    let mapped = translate(&parser, mapping, inner.as_deref().map_or(&body, str::as_bytes));
    mapped.map(Some).map_err(|bad| rejected(bad.code, &bad.detail))
}
