//! Parses request headers, paths and query strings.

use std::collections::BTreeSet;

use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;
use platbook_protocol::problem::Code;
use platbook_protocol::{ListingId, Zip};
use serde_json::Value;

use crate::document;
use crate::problem::ApiError;

/// Returns the trimmed value of a header. Fails if the value is not ASCII.
pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, ApiError> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let not_text = |_| ApiError::new(Code::BadHeader, format!("{name} is not ASCII text"));
    value.to_str().map(|text| Some(text.trim())).map_err(not_text)
}

/// Parses a header as an unsigned integer.
pub fn number(headers: &HeaderMap, name: &str) -> Result<Option<u64>, ApiError> {
    let Some(text) = text(headers, name)? else { return Ok(None) };
    let bad = |_| ApiError::new(Code::BadHeader, format!("{name}: `{text}` is not a number"));
    text.parse().map(Some).map_err(bad)
}

/// Returns the percent-decoded query parameters. A repeated parameter is rejected unless it is
/// listed in `may_repeat`, because its second value would silently override the first.
pub fn query(uri: &Uri, may_repeat: &[&str]) -> Result<Vec<(String, String)>, ApiError> {
    match Query::<Vec<(String, String)>>::try_from_uri(uri) {
        Ok(Query(pairs)) => unambiguous(pairs, may_repeat),
        Err(error) => Err(ApiError::new(Code::BadQuery, error.body_text())),
    }
}

fn unambiguous(
    pairs: Vec<(String, String)>,
    may_repeat: &[&str],
) -> Result<Vec<(String, String)>, ApiError> {
    let mut given = BTreeSet::new();
    for (name, _) in &pairs {
        if !may_repeat.contains(&name.as_str()) && !given.insert(name) {
            let detail = format!("{name}: only one value is allowed, but several were given");
            return Err(ApiError::new(Code::BadQuery, detail));
        }
    }
    Ok(pairs)
}

/// Converts the fields of a JSON object to parameters. Repeatable parameters may be arrays, and an
/// empty body is treated as an empty object.
pub fn object(body: &[u8], may_repeat: &[&str]) -> Result<Vec<(String, String)>, ApiError> {
    let bad = |detail: String| ApiError::new(Code::BadQuery, detail);
    if body.is_empty() {
        return Ok(Vec::new());
    }
    let object: serde_json::Map<String, Value> = serde_json::from_slice(body)
        .map_err(|e| bad(format!("the request body is not a valid JSON object: {e}")))?;
    let text = |name: &str, value: &Value| match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => {
            Err(bad(format!("{name}: expected a string, a number or a boolean")))
        }
    };
    let mut pairs = Vec::new();
    for (name, value) in object {
        match &value {
            Value::Array(values) => {
                for value in values {
                    pairs.push((name.clone(), text(&name, value)?));
                }
            }
            single => pairs.push((name.clone(), text(&name, single)?)),
        }
    }
    unambiguous(pairs, may_repeat)
}

/// Returns the value of a query parameter without decoding it.
pub fn raw_value<'a>(uri: &'a Uri, name: &str) -> Option<&'a str> {
    let pairs = uri.query()?.split('&');
    pairs.filter_map(|pair| pair.split_once('=')).find(|(n, _)| *n == name).map(|(_, v)| v)
}

/// Percent-decodes a part of a query.
pub fn decode(raw: &str) -> Result<String, ApiError> {
    let bad = || ApiError::new(Code::BadQuery, format!("`{raw}` is not percent-encoded UTF-8"));
    // The library would keep a malformed escape as it is, and so name another listing.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !raw.split('%').skip(1).all(is_escape) {
        return Err(bad());
    }
    percent_decode_str(&raw.replace('+', " ")).decode_utf8().map(String::from).map_err(|_| bad())
}

/// Extracts a single percent-decoded path parameter.
pub struct Segment(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Segment {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Segment, ApiError> {
        match Path::<String>::from_request_parts(parts, state).await {
            Ok(Path(text)) => Ok(Segment(text)),
            Err(rejection) => Err(ApiError::new(Code::BadId, rejection.body_text())),
        }
    }
}

/// Extracts two percent-decoded path parameters.
pub struct Segments(pub String, pub String);

impl<S: Send + Sync> FromRequestParts<S> for Segments {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Segments, ApiError> {
        match Path::<(String, String)>::from_request_parts(parts, state).await {
            Ok(Path((first, second))) => Ok(Segments(first, second)),
            Err(rejection) => Err(ApiError::new(Code::BadId, rejection.body_text())),
        }
    }
}

/// The maximum size of a [`Document`] in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 2 << 20;

/// Extracts a small request body. Listings are read separately, with their own limits.
///
/// Bodies over 64 KiB share 128 MiB per process, and are refused with `overloaded` beyond that.
pub struct Document(pub Bytes);

impl<S: Send + Sync> FromRequest<S> for Document {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Document, ApiError> {
        document::read(request.into_body(), &document::BUDGET).await.map(Document)
    }
}

/// Parses a listing ID from a path or query string.
pub fn listing_id(text: &str) -> Result<ListingId, ApiError> {
    use platbook_protocol::id::BadListingId;
    ListingId::try_new(text).map_err(|error| {
        let code = match error {
            BadListingId::Empty | BadListingId::Control { .. } => Code::BadId,
            BadListingId::TooLong { .. } => Code::IdTooLong,
        };
        ApiError::new(code, error.to_string())
    })
}

/// Parses a ZIP from a path.
pub fn zip(text: &str) -> Result<Zip, ApiError> {
    Zip::try_parse(text).ok_or_else(|| {
        let detail = format!("invalid ZIP `{text}`: expected five digits, ZIP+4 or `unknown`");
        ApiError::new(Code::BadZip, detail)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeatable_parameters_may_repeat() {
        let read = |text: &str| query(&format!("/v1/changes?{text}").parse().unwrap(), &["zip"]);
        assert_eq!(read("zip=98103&zip=98115&op=upsert").unwrap().len(), 3);
        for twice in ["min_price=1&min_price=2", "from=now&from=now", "status=A&x=1&status=B"] {
            assert_eq!(read(twice).unwrap_err().code(), Code::BadQuery, "{twice}");
        }
        assert_eq!(object(br#"{"zip":["98103","98115"]}"#, &["zip"]).unwrap().len(), 2);
        let several = object(br#"{"status":["Active","Pending"]}"#, &["zip"]);
        assert_eq!(several.unwrap_err().code(), Code::BadQuery);
    }

    #[test]
    fn a_list_in_a_query_is_split_before_it_is_decoded() {
        let uri: Uri = "/v1/listings?x=1&ids=a%2Cb,c%20d+e".parse().unwrap();
        let raw = raw_value(&uri, "ids").unwrap();
        let ids: Vec<String> = raw.split(',').map(|part| decode(part).unwrap()).collect();
        assert_eq!(ids, ["a,b", "c d e"]);
        for bad in ["%", "%4", "%zz", "%ff"] {
            assert_eq!(decode(bad).unwrap_err().code(), Code::BadQuery, "{bad}");
        }
    }
}
