//! Parses the headers, paths and queries of requests.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Uri};
pub(crate) use platbook_api::params::{
    Document, Segment, Segments, decode, listing_id, number, object as object_with, text, zip,
};
use platbook_parser::model::{Status, names};
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::Consistency;
use tokio::time::Instant;

use super::problem::ApiError;
use crate::app::App;
use crate::config::Limits;

/// Returns the lines of a header whose value is a list, joined by commas (RFC 9110, section 5.3).
pub(crate) fn list<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<Cow<'a, str>>, ApiError> {
    let mut joined: Option<Cow<'a, str>> = None;
    for line in headers.get_all(name) {
        let not_text = |_| ApiError::new(Code::BadHeader, format!("{name} is not ASCII text"));
        let line = line.to_str().map_err(not_text)?.trim();
        joined = Some(match joined {
            None => line.into(),
            Some(earlier) => (earlier.into_owned() + "," + line).into(),
        });
    }
    Ok(joined)
}

/// Returns whether the `Prefer` header lists `preference`.
pub(crate) fn prefers(headers: &HeaderMap, preference: &str) -> bool {
    let values = headers.get_all("prefer").iter();
    let mut listed = values.flat_map(|value| value.to_str().unwrap_or_default().split(','));
    listed.any(|one| one.trim().eq_ignore_ascii_case(preference))
}

/// Returns the weight among the parameters of an item of `Accept` or `Accept-Encoding`, from 0 to
/// 1. An invalid weight counts as 0.
pub(crate) fn quality<'a>(mut parameters: impl Iterator<Item = &'a str>) -> f32 {
    let weight = parameters.find_map(|p| p.strip_prefix("q=").or_else(|| p.strip_prefix("Q=")));
    let weight = weight.map_or(Ok(1.0), str::parse::<f32>);
    weight.ok().filter(|weight| weight.is_finite()).map_or(0.0, |weight| weight.clamp(0.0, 1.0))
}

/// The header that carries the client's timeout in milliseconds.
pub(crate) const DEADLINE: &str = "x-deadline-ms";

/// Header with the time of the first attempt, in milliseconds.
pub(crate) const SENT: &str = "platbook-sent";

/// Computes the request's deadline, starting from now.
pub(crate) fn deadline(headers: &HeaderMap, limits: &Limits) -> Result<Instant, ApiError> {
    let asked = number(headers, DEADLINE)?.unwrap_or(limits.deadline_ms);
    Ok(Instant::now() + Duration::from_millis(asked.min(limits.deadline_ms_max)))
}

/// Whether the caller is Platbook's client, which reads the outcome of each message. The client
/// sends the deadline with every request.
pub(crate) fn is_own_client(headers: &HeaderMap) -> bool {
    [DEADLINE, SENT].iter().any(|name| headers.contains_key(*name))
}

/// Extracts the request's deadline, for handlers that need no other headers.
pub(crate) struct Deadline(pub(crate) Instant);

impl FromRequestParts<Arc<App>> for Deadline {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Deadline, ApiError> {
        deadline(&parts.headers, &app.limits).map(Deadline)
    }
}

/// The parameters that may be repeated. Repeating any other would hide its first value.
const OF_READERS: &[&str] = &["zip", "shard"];
/// The parameters that a group member may repeat, since it may store a token per shard.
pub(crate) const OF_MEMBERS: &[&str] = &["from", "seen"];

/// The parameters of a query, where ZIPs and shards may repeat.
pub(crate) fn query(uri: &Uri) -> Result<Vec<(String, String)>, ApiError> {
    query_with(uri, OF_READERS)
}

/// The parameters of a query, where those in `may_repeat` may repeat. Generated clients also send
/// the comma-separated lists as repeated parameters; the values of `fields` are joined.
pub(crate) fn query_with(
    uri: &Uri,
    may_repeat: &[&str],
) -> Result<Vec<(String, String)>, ApiError> {
    let mut pairs = platbook_api::params::query(uri, &[may_repeat, &["fields", "ids"]].concat())?;
    let fields: Vec<String> =
        pairs.extract_if(.., |(name, _)| name == "fields").map(|(_, value)| value).collect();
    if !fields.is_empty() {
        pairs.push(("fields".to_string(), fields.join(",")));
    }
    Ok(pairs)
}

/// Joins the values of a list parameter with commas, without percent-decoding them.
pub(crate) fn raw_list(uri: &Uri, name: &str) -> Option<String> {
    let pairs = uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
    let values: Vec<&str> = pairs.filter(|pair| pair.0 == name).map(|pair| pair.1).collect();
    Some(values.join(","))
}

/// Parses a JSON object as parameters. `zip` and `shard` may be arrays.
pub(crate) fn object(body: &[u8]) -> Result<Vec<(String, String)>, ApiError> {
    object_with(body, OF_READERS)
}

/// Parses the `consistency` parameter.
pub(crate) fn consistency(text: Option<&str>) -> Result<Consistency, ApiError> {
    match text {
        None | Some("linearizable") => Ok(Consistency::Linearizable),
        Some(other) => {
            let detail = format!("unknown consistency `{other}`: every read is `linearizable`");
            Err(ApiError::new(Code::BadQuery, detail))
        }
    }
}

/// Checks a status filter. A list of statuses would be read as one local status, and silently
/// match only some of them.
pub(crate) fn status(value: &str) -> Result<String, ApiError> {
    let is_status = |part: &&str| {
        names::same(part, "Sold")
            || Status::parse(part).is_some_and(|one| names::same(one.name(), part))
    };
    if value.split(',').filter(is_status).count() > 1 {
        let detail = format!("status: `{value}` names several statuses; send one request for each");
        return Err(ApiError::new(Code::BadQuery, detail));
    }
    Ok(value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_never_greater_than_the_limit() {
        let limits = Limits::default();
        let mut headers = HeaderMap::new();
        headers.insert(DEADLINE, "99999999999".parse().unwrap());
        let limit = Instant::now() + Duration::from_millis(limits.deadline_ms_max + 1_000);
        assert!(deadline(&headers, &limits).unwrap() < limit);
        headers.insert(DEADLINE, "soon".parse().unwrap());
        assert_eq!(deadline(&headers, &limits).unwrap_err().code(), Code::BadHeader);
    }
}
