//! Parses and checks the parameters of a change stream.

use std::time::Duration;

use http::{HeaderMap, header};
use platbook_parser::parse_time;
use platbook_protocol::follow::FOLLOW_ZIPS_MAX;
use platbook_protocol::late::LATE_PREFERENCE;
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::Filter;
use platbook_protocol::summary::Matcher;
use platbook_protocol::{ShardId, TimeMs, Zip, records};

use super::encode::Format;
use crate::params;
use crate::problem::ApiError;
use crate::read::fields::Fields;
use crate::read::query::number;

/// Default heartbeat interval in seconds.
const HEARTBEAT_S: u64 = 15;
/// Maximum heartbeat interval, which must be below the connection idle timeout.
const HEARTBEAT_S_MAX: u64 = 60;
/// Default long-poll timeout in seconds.
const WAIT_S: u64 = 20;
const WAIT_S_MAX: u64 = 60;
/// The header in which a reconnecting server-sent events client sends its position.
const LAST_EVENT_ID: &str = "last-event-id";
/// Maximum number of parameters per request.
const PAIRS_MAX: usize = 2 * FOLLOW_ZIPS_MAX;

/// Where the stream starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// With a snapshot of the current state, followed by every later change.
    Beginning,
    /// With the next change.
    Now,
    /// With the first change after this time.
    Time(TimeMs),
    /// After the position of this token.
    Token(String),
}

/// When the response ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Live {
    /// Only when the reader disconnects.
    Yes,
    /// After the last change.
    No,
    /// After the first changes, or after this time.
    Poll(Duration),
}

/// The parameters of a change stream.
#[derive(Clone, Debug)]
pub(crate) struct ChangesQuery {
    pub(crate) format: Format,
    pub(crate) from: Start,
    pub(crate) is_history: bool,
    pub(crate) live: Live,
    pub(crate) zips: Vec<Zip>,
    pub(crate) shards: Vec<ShardId>,
    pub(crate) upserts: bool,
    pub(crate) deletes: bool,
    pub(crate) filter: Filter,
    pub(crate) fields: Option<Fields>,
    pub(crate) with_bodies: bool,
    /// Whether to deliver late reports, and the message behind each change.
    pub(crate) with_late: bool,
    pub(crate) heartbeat: Duration,
    /// Maximum number of events in the response.
    pub(crate) limit: Option<usize>,
}

impl ChangesQuery {
    /// Parses the parameters, and the headers for the format and the last event id.
    pub(crate) fn parse(
        pairs: Vec<(String, String)>,
        headers: &HeaderMap,
    ) -> Result<ChangesQuery, ApiError> {
        if pairs.len() > PAIRS_MAX {
            let detail =
                format!("too many parameters: {} exceeds the limit of {PAIRS_MAX}", pairs.len());
            return Err(bad(detail));
        }
        let mut query = ChangesQuery {
            format: format(params::list(headers, &header::ACCEPT)?.as_deref())?,
            from: Start::Now,
            is_history: false,
            live: Live::Yes,
            zips: Vec::new(),
            shards: Vec::new(),
            upserts: true,
            deletes: true,
            filter: Filter::default(),
            fields: None,
            with_bodies: true,
            with_late: params::prefers(headers, LATE_PREFERENCE),
            heartbeat: Duration::from_secs(HEARTBEAT_S),
            limit: None,
        };
        let mut wait = None;
        for (name, value) in pairs {
            match name.as_str() {
                "wait" => wait = Some(seconds(&name, &value, WAIT_S_MAX)?),
                _ => query.set(&name, &value)?,
            }
        }
        match (&mut query.live, wait) {
            (Live::Poll(timeout), Some(wait)) => *timeout = wait,
            // Generated clients send the default value of every parameter.
            (_, Some(wait)) if wait.as_secs() == WAIT_S => {}
            (_, Some(_)) => return Err(bad("`wait` requires live=long-poll".into())),
            (_, None) => {}
        }
        // An empty value means that there is no last event (HTML, section 9.2.4).
        let last = params::text(headers, LAST_EVENT_ID)?.filter(|token| !token.is_empty());
        if let Some(token) = last {
            query.from = Start::Token(token.to_string());
        }
        if let (Some(min), Some(max)) = (query.filter.min_price, query.filter.max_price)
            && min > max
        {
            let detail = format!("min_price {min} must not be greater than max_price {max}");
            return Err(ApiError::new(Code::ImpossibleFilter, detail));
        }
        if query.format == Format::Binary && query.fields.is_some() {
            let detail = "`fields` is not supported by the binary format";
            return Err(bad(detail.into()));
        }
        query.zips.sort_unstable();
        query.zips.dedup();
        query.shards.sort_unstable();
        query.shards.dedup();
        if query.zips.len() > FOLLOW_ZIPS_MAX {
            let detail = format!(
                "too many ZIPs: {} exceeds the limit of {FOLLOW_ZIPS_MAX}",
                query.zips.len()
            );
            return Err(bad(detail));
        }
        query.check_late().map(|()| query)
    }

    /// A report is in the shard of its ID, and can concern several ZIPs and versions. Refusing
    /// filters also keeps reports from readers whose credentials are limited to some ZIPs.
    fn check_late(&self) -> Result<(), ApiError> {
        let takes_all = self.zips.is_empty() && self.upserts && self.deletes;
        if self.with_late && !(takes_all && Matcher::new(&self.filter).passes_all()) {
            return Err(bad("`late` cannot be combined with any filter except `shard`".into()));
        }
        Ok(())
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), ApiError> {
        match name {
            "from" => {
                self.from = match value {
                    "beginning" => Start::Beginning,
                    "now" => Start::Now,
                    // This is unambiguous because a token never parses as a timestamp.
                    text => match parse_time(text) {
                        Some(at) => Start::Time(at),
                        None => Start::Token(text.to_string()),
                    },
                }
            }
            "mode" => {
                self.is_history = match value {
                    "state" => false,
                    "history" => true,
                    _ => {
                        let detail = format!("invalid mode `{value}`: expected state or history");
                        return Err(ApiError::new(Code::UnknownMode, detail));
                    }
                }
            }
            "live" => {
                let poll = Live::Poll(Duration::from_secs(WAIT_S));
                let choices = [("true", Live::Yes), ("false", Live::No), ("long-poll", poll)];
                self.live = choice(name, value, &choices)?;
            }
            "zip" => self.zips.push(params::zip(value)?),
            "shard" => self.shards.push(ShardId(number(name, value)?)),
            "op" => {
                let choices = [("upsert", (true, false)), ("delete", (false, true))];
                (self.upserts, self.deletes) = choice(name, value, &choices)?;
            }
            "min_price" => self.filter.min_price = Some(number(name, value)?),
            "max_price" => self.filter.max_price = Some(number(name, value)?),
            "status" => self.filter.status = Some(params::status(value)?),
            "fields" => self.fields = Some(Fields::parse(value)),
            "body" => self.with_bodies = choice(name, value, &[("true", true), ("false", false)])?,
            "late" => self.with_late = choice(name, value, &[("true", true), ("false", false)])?,
            "heartbeat" => self.heartbeat = seconds(name, value, HEARTBEAT_S_MAX)?,
            "limit" => {
                let limit: usize = number(name, value)?;
                let nothing = || bad("limit must be at least 1".into());
                self.limit = Some((limit > 0).then_some(limit).ok_or_else(nothing)?);
            }
            _ => return Err(bad(format!("unknown parameter `{name}`"))),
        }
        Ok(())
    }
}

fn bad(detail: String) -> ApiError {
    ApiError::new(Code::BadQuery, detail)
}

fn choice<T: Copy>(name: &str, value: &str, choices: &[(&str, T)]) -> Result<T, ApiError> {
    let found = choices.iter().find(|(choice, _)| *choice == value);
    found.map(|(_, meaning)| *meaning).ok_or_else(|| {
        let choices: Vec<&str> = choices.iter().map(|(choice, _)| *choice).collect();
        bad(format!("{name}: invalid value `{value}`; expected one of {}", choices.join(", ")))
    })
}

fn seconds(name: &str, value: &str, max: u64) -> Result<Duration, ApiError> {
    let found: u64 = number(name, value)?;
    match (1..=max).contains(&found) {
        true => Ok(Duration::from_secs(found)),
        false => Err(bad(format!("{name}: {found} is out of range; expected 1 to {max} seconds"))),
    }
}

/// Returns the first supported format in `Accept`, defaulting to NDJSON.
fn format(accept: Option<&str>) -> Result<Format, ApiError> {
    let Some(accept) = accept.filter(|accept| !accept.is_empty()) else {
        return Ok(Format::Ndjson);
    };
    let names = accept.split(',').filter_map(|part| part.split(';').next());
    let formats = names.filter_map(|name| match name.trim().to_ascii_lowercase().as_str() {
        "text/event-stream" => Some(Format::Sse),
        records::MEDIA_TYPE => Some(Format::Binary),
        "application/x-ndjson" | "application/ndjson" | "application/*" | "*/*" => {
            Some(Format::Ndjson)
        }
        _ => None,
    });
    formats.into_iter().next().ok_or_else(|| {
        let detail = format!(
            "the Accept header must allow application/x-ndjson, text/event-stream or {}",
            records::MEDIA_TYPE
        );
        ApiError::new(Code::NotAcceptable, detail)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<ChangesQuery, Code> {
        let pairs = pairs.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        ChangesQuery::parse(pairs.collect(), &HeaderMap::new()).map_err(|error| error.code())
    }

    #[test]
    fn parameters_are_parsed_and_zips_may_repeat() {
        let zips = [("zip", "98103"), ("zip", "98004"), ("zip", "98103-1234")];
        let query = parse(&[("from", "beginning"), ("op", "delete"), ("mode", "history")]);
        let query = query.expect("valid");
        assert_eq!((query.from, query.upserts, query.deletes), (Start::Beginning, false, true));
        assert!(query.is_history);
        assert_eq!(parse(&zips).expect("valid").zips.len(), 2);
        let since = parse(&[("from", "1970-01-01T00:00:05Z")]).expect("valid").from;
        assert_eq!(since, Start::Time(TimeMs(5_000)));
        let poll = parse(&[("wait", "3"), ("live", "long-poll")]).expect("valid");
        assert_eq!(poll.live, Live::Poll(Duration::from_secs(3)));
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for (name, value, code) in [
            ("speed", "1", Code::BadQuery),
            ("mode", "fast", Code::UnknownMode),
            ("live", "maybe", Code::BadQuery),
            ("zip", "9810", Code::BadZip),
            ("shard", "-1", Code::BadQuery),
            ("op", "insert", Code::BadQuery),
            ("min_price", "x", Code::BadQuery),
            ("heartbeat", "0", Code::BadQuery),
            ("heartbeat", "99999", Code::BadQuery),
            ("wait", "5", Code::BadQuery),
            ("limit", "0", Code::BadQuery),
        ] {
            assert_eq!(parse(&[(name, value)]).unwrap_err(), code, "{name}={value}");
        }
        for filter in [("zip", "98103"), ("op", "delete"), ("max_price", "1")] {
            assert_eq!(parse(&[("late", "true"), filter]).unwrap_err(), Code::BadQuery);
        }
        let prices = |min, max| parse(&[("min_price", min), ("max_price", max)]).map(|_| ());
        assert_eq!(prices("2", "1"), Err(Code::ImpossibleFilter));
        assert_eq!(prices("2", "2"), Ok(()));
        let many: Vec<(&str, &str)> = vec![("zip", "98103"); PAIRS_MAX + 1];
        assert_eq!(parse(&many).unwrap_err(), Code::BadQuery);
    }

    #[test]
    fn last_event_id_sets_the_start_unless_it_is_empty() {
        let from = |id: &'static str| {
            let id = http::HeaderValue::from_static(id);
            let headers =
                HeaderMap::from_iter([(http::HeaderName::from_static(LAST_EVENT_ID), id)]);
            let pairs = vec![("from".to_string(), "beginning".to_string())];
            ChangesQuery::parse(pairs, &headers).expect("valid").from
        };
        assert_eq!(from("T"), Start::Token("T".to_string()));
        assert_eq!(from(""), Start::Beginning);
    }

    #[test]
    fn the_header_decides_the_format() {
        for (accept, expected) in [
            (None, Format::Ndjson),
            (Some("*/*"), Format::Ndjson),
            (Some("text/event-stream"), Format::Sse),
            (Some("text/html, text/event-stream;q=0.5"), Format::Sse),
            (Some("application/vnd.platbook.changes, application/x-ndjson"), Format::Binary),
        ] {
            assert_eq!(format(accept).expect("offered"), expected, "{accept:?}");
        }
        assert_eq!(format(Some("text/html")).unwrap_err().code(), Code::NotAcceptable);
    }
}
