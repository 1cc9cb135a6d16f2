//! Fuzzing entry points for the router's query parsers.

use axum::http::{HeaderMap, HeaderValue, Uri, header};
use platbook_parser::forward::decode_forwarded;

use crate::changes::query::ChangesQuery;
use crate::groups::access::UNRESTRICTED;
use crate::http::members;
use crate::params;
use crate::read::fields::Fields;
use crate::read::query::ZipQuery;

/// Uses the first line of `input` as the content negotiation headers, and parses the rest as a ZIP
/// query, a change stream query, a group member query, a JSON body and a listing to project.
/// All of `input` is also decoded as an ingester's batch.
pub fn query(input: &[u8]) {
    drop(decode_forwarded(input));
    let Ok(text) = std::str::from_utf8(input) else { return };
    let (accept, query) = text.split_once('\n').unwrap_or(("", text));
    let Ok(uri) = Uri::try_from(format!("/v1/changes?{query}")) else { return };
    let mut headers = HeaderMap::new();
    if let Ok(accept) = HeaderValue::from_str(accept) {
        headers.insert(header::ACCEPT, accept.clone());
        headers.insert(header::ACCEPT_ENCODING, accept);
    }
    if let Ok(query) = ZipQuery::parse(&uri, &headers, platbook_server::View::Public) {
        assert!(!query.spelling().is_empty(), "the cache key is not empty");
    }
    if let Ok(pairs) = params::query(&uri) {
        drop(ChangesQuery::parse(pairs.clone(), &headers));
        drop(members::MemberRequest::parse("a".to_string(), UNRESTRICTED, pairs));
    }
    drop(params::object(query.as_bytes()));
    let mut projected = Vec::new();
    Fields::parse(accept).project(query.as_bytes(), &mut projected);
    let is_json = |text: &[u8]| serde_json::from_slice::<serde_json::Value>(text).is_ok();
    assert!(is_json(&projected) || !is_json(query.as_bytes()), "a projection of JSON is JSON");
}
