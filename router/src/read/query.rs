//! Parses and checks the parameters of a read of a ZIP.

use std::sync::Arc;

use http::{HeaderMap, Uri, header};
use platbook_protocol::problem::Code;
use platbook_protocol::records;
use platbook_protocol::rpc::{Consistency, Filter};
use platbook_server::View;

use super::cursor;
use super::encoding::Encoding;
use super::fields::Fields;
use super::render::Format;
use crate::params;
use crate::problem::ApiError;

/// All parameters of a read of a ZIP, except the ZIP.
#[derive(Clone, Debug)]
pub(crate) struct ZipQuery {
    /// The format of the response.
    pub(crate) format: Format,
    /// Whether listings are sent as stored frames. If so, `format` is unused.
    pub(crate) is_binary: bool,
    /// The content coding of the response.
    pub(crate) encoding: Encoding,
    /// Whether the client likes gzip as much as `encoding`.
    pub(crate) may_gzip: bool,
    /// Whether summaries are returned in place of the listings.
    pub(crate) is_summary: bool,
    /// How much of each listing is returned.
    pub(crate) view: View,
    /// Whether the request has `view=full`, which the public view cannot satisfy.
    pub(crate) wants_full: bool,
    /// The filter that listings must match.
    pub(crate) filter: Filter,
    /// The fields to return.
    pub(crate) fields: Option<Fields>,
    /// Maximum number of listings.
    pub(crate) limit: Option<u64>,
    /// Start after this id.
    pub(crate) after: Option<String>,
    /// The read consistency level.
    pub(crate) consistency: Consistency,
}

impl ZipQuery {
    /// Reads the query of `uri` and the headers that choose the format.
    pub(crate) fn parse(uri: &Uri, headers: &HeaderMap, view: View) -> Result<ZipQuery, ApiError> {
        let accept = params::list(headers, &header::ACCEPT)?;
        let accept = accept.as_deref();
        let accepted_codings = params::list(headers, &header::ACCEPT_ENCODING)?;
        let accepted_codings = accepted_codings.as_deref();
        let is_binary = prefers_binary(accept);
        let mut query = ZipQuery {
            format: if is_binary { Format::Json } else { format(accept)? },
            is_binary,
            encoding: Encoding::negotiate(accepted_codings.filter(|_| !is_binary)),
            may_gzip: Encoding::is_gzip_among_best(accepted_codings),
            is_summary: false,
            view,
            wants_full: false,
            filter: Filter::default(),
            fields: None,
            limit: None,
            after: None,
            consistency: Consistency::Linearizable,
        };
        for (name, value) in params::query(uri)? {
            query.set(&name, value)?;
        }
        if query.is_summary && query.fields.is_some() {
            return Err(bad_query("`fields` cannot be combined with `view=summary`".to_string()));
        }
        if is_binary && (query.fields.is_some() || query.is_summary) {
            // Stored frames cannot be projected, so fall back to a text format if one is allowed.
            query.is_binary = false;
            query.format = format(accept).map_err(|_| {
                let name = if query.is_summary { "view=summary" } else { "fields" };
                let detail =
                    format!("the binary format does not support `{name}`; accept JSON instead");
                ApiError::new(Code::NotAcceptable, detail)
            })?;
            query.encoding = Encoding::negotiate(accepted_codings);
        }
        Ok(query)
    }

    /// A canonical form of all parameters that the content of the response depends on.
    pub(crate) fn spelling(&self) -> Arc<str> {
        let ZipQuery { format, filter, fields, limit, after, .. } = self;
        let suffix = if self.is_binary { " binary" } else { "" };
        let view = if self.is_summary { " summary" } else { "" };
        let audience = if self.view == View::Public { " public" } else { "" };
        format!("{:?}{suffix}{view}{audience}", (format, filter, fields, limit, after)).into()
    }

    /// Returns whether only a part of the ZIP's IDs is requested.
    pub(crate) fn is_page(&self) -> bool {
        self.limit.is_some() || self.after.is_some()
    }

    pub(crate) fn media_type(&self) -> &'static str {
        if self.is_binary { records::MEDIA_TYPE } else { self.format.media_type() }
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), ApiError> {
        match name {
            "min_price" => self.filter.min_price = Some(number(name, &value)?),
            "max_price" => self.filter.max_price = Some(number(name, &value)?),
            "min_beds" => self.filter.min_beds = Some(number(name, &value)?),
            "status" => self.filter.status = Some(params::status(&value)?),
            "type" => self.filter.property_type = Some(value),
            "fields" => self.fields = Some(Fields::parse(&value).in_view(self.view)),
            "view" => {
                self.is_summary = value == "summary";
                self.wants_full = value == "full";
                if !self.is_summary && !self.wants_full {
                    return Err(bad_query(format!("view: `{value}` is not `full` or `summary`")));
                }
            }
            "limit" => {
                let limit: u64 = number(name, &value)?;
                if limit == 0 {
                    return Err(bad_query("limit must be at least 1".to_string()));
                }
                self.limit = Some(limit);
            }
            "cursor" => self.after = Some(cursor_key(&value)?),
            "consistency" => self.consistency = params::consistency(Some(&value))?,
            _ => return Err(bad_query(format!("unknown parameter `{name}`"))),
        }
        Ok(())
    }
}

/// The key in a cursor that a client sent back.
pub(crate) fn cursor_key(text: &str) -> Result<String, ApiError> {
    cursor::decode(text)
        .ok_or_else(|| ApiError::new(Code::BadCursor, format!("`{text}` is not a valid cursor")))
}

/// A parameter as a number.
pub(crate) fn number<T: std::str::FromStr>(name: &str, value: &str) -> Result<T, ApiError> {
    value.parse().map_err(|_| bad_query(format!("{name}: `{value}` is not a number in range")))
}

fn bad_query(detail: String) -> ApiError {
    ApiError::new(Code::BadQuery, detail)
}

/// Returns whether `Accept` names the binary format, and no other type with a higher quality.
fn prefers_binary(accept: Option<&str>) -> bool {
    let (mut binary, mut other) = (0.0_f32, 0.0_f32);
    for part in accept.unwrap_or_default().split(',') {
        let mut parameters = part.split(';').map(str::trim);
        let name = parameters.next().unwrap_or_default();
        let best =
            if name.eq_ignore_ascii_case(records::MEDIA_TYPE) { &mut binary } else { &mut other };
        *best = best.max(params::quality(parameters));
    }
    binary > 0.0 && binary >= other
}

/// Returns the format that `Accept` prefers, defaulting to JSON.
pub(crate) fn format(accept: Option<&str>) -> Result<Format, ApiError> {
    let Some(accept) = accept.filter(|accept| !accept.is_empty()) else {
        return Ok(Format::Json);
    };
    let mut best: Option<(f32, Format)> = None;
    for part in accept.split(',') {
        let mut parameters = part.split(';').map(str::trim);
        let format = match parameters.next().unwrap_or_default().to_ascii_lowercase().as_str() {
            "application/json" | "application/*" | "*/*" => Format::Json,
            "application/x-ndjson" | "application/ndjson" => Format::Ndjson,
            _ => continue,
        };
        let quality = params::quality(parameters);
        if quality > 0.0 && best.is_none_or(|(known, _)| quality > known) {
            best = Some((quality, format));
        }
    }
    match best {
        Some((_, format)) => Ok(format),
        None => {
            let detail = "the Accept header must allow application/json or application/x-ndjson";
            Err(ApiError::new(Code::NotAcceptable, detail))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<ZipQuery, Code> {
        let uri: Uri = format!("/v1/zips/94110/listings{query}").parse().unwrap();
        ZipQuery::parse(&uri, &HeaderMap::new(), View::of_files()).map_err(|error| error.code())
    }

    #[test]
    fn parameters_are_read_and_unknown_ones_refused() {
        let query =
            parse("?min_price=5&max_price=9&min_beds=2&status=A%20B&type=Land&limit=3").unwrap();
        let expected = Filter {
            min_price: Some(5),
            max_price: Some(9),
            min_beds: Some(2),
            status: Some("A B".to_string()),
            property_type: Some("Land".to_string()),
        };
        assert_eq!((query.filter, query.limit), (expected, Some(3)));
        for bad in ["?min_price=x", "?limit=0", "?colour=red", "?consistency=maybe", "?min_beds=-1"]
        {
            assert_eq!(parse(bad).unwrap_err(), Code::BadQuery, "{bad}");
        }
        assert!(parse("?status=Active,%20Contingent").is_ok(), "one local status");
        for bad in ["?view=cards", "?status=Active,pending", "?view=summary&fields=a"] {
            assert_eq!(parse(bad).unwrap_err(), Code::BadQuery, "{bad}");
        }
        assert_eq!(parse("?cursor=x").unwrap_err(), Code::BadCursor);
    }

    #[test]
    fn the_canonical_form_distinguishes_queries_but_ignores_parameter_order() {
        let spelling = |query: &str| parse(query).unwrap().spelling();
        assert_eq!(spelling("?min_price=5&limit=3"), spelling("?limit=3&min_price=5"));
        assert_ne!(spelling("?min_price=5"), spelling("?max_price=5"));
        assert_eq!(spelling("?consistency=linearizable"), spelling(""));
    }

    #[test]
    fn json_is_the_default_and_quality_decides() {
        let cases = [
            (None, Ok(Format::Json)),
            (Some("*/*"), Ok(Format::Json)),
            (Some("text/html, */*;q=0.1"), Ok(Format::Json)),
            (Some("application/x-ndjson"), Ok(Format::Ndjson)),
            (Some("application/json;q=0.5, application/x-ndjson"), Ok(Format::Ndjson)),
            (Some("application/json, application/x-ndjson"), Ok(Format::Json)),
            (Some("text/html"), Err(Code::NotAcceptable)),
            (Some("application/json;q=0"), Err(Code::NotAcceptable)),
        ];
        for (accept, expected) in cases {
            assert_eq!(format(accept).map_err(|error| error.code()), expected, "{accept:?}");
        }
    }
}
