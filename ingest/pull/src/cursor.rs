//! Decides which request continues a query. This module performs no I/O.
//!
//! Paging by offset skips a record whenever an earlier one changes or vanishes, and links expire.
//! A [`Cursor`] therefore continues from the last record where the server allows that.

use anyhow::{Result, ensure};
use platbook_http::encode;
use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

use crate::record::{Page, Record, time_literal};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Paging {
    /// Order by timestamp and key, and ask for what follows the last record
    Keyset,
    /// Rely on the server's order by timestamp, and continue from the last one if a link fails
    Time,
    /// Follow the server's links, and start again if one fails
    Links,
}

/// Returns an OData string literal.
pub(crate) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub(crate) fn key_literal(key: &str, is_numeric: bool) -> String {
    let is_number = is_numeric && key.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { key.to_string() } else { quoted(key) }
}

/// The constant part of the requests for one collection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query {
    pub(crate) url: String,
    pub(crate) filters: Vec<String>,
    /// Further parameters, such as `$select`.
    pub(crate) options: Vec<(&'static str, String)>,
    pub(crate) key_field: String,
    pub(crate) stamp_field: Option<String>,
    /// Whether a key set is ordered by the key alone, so that a change cannot move a record.
    pub(crate) is_by_key: bool,
    pub(crate) top: usize,
}

impl Query {
    fn ordering_stamp(&self, paging: Paging) -> Option<&str> {
        let is_ordered = paging == Paging::Time || paging == Paging::Keyset && !self.is_by_key;
        self.stamp_field.as_deref().filter(|_| is_ordered)
    }
}

/// The last record of a page, as OData literals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) stamp: Option<String>,
    pub(crate) key: String,
}

impl Mark {
    fn of(record: &Record) -> Mark {
        let key = key_literal(record.key.as_deref().unwrap_or_default(), record.is_key_numeric);
        Mark { stamp: record.stamp.as_ref().map(|stamp| stamp.literal.clone()), key }
    }
}

/// The progress of a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) paging: Paging,
    /// The earliest timestamp that is wanted.
    pub(crate) since: Option<TimeMs>,
    pub(crate) last: Option<Mark>,
    /// The timestamp at which the current series of links or offsets began.
    floor: Option<String>,
    pub(crate) link: Option<String>,
    /// The records of the current series, and those since its last request without a link.
    offset: u64,
    linked: u64,
    /// All records so far, including repeated ones.
    pub(crate) records: u64,
}

impl Cursor {
    pub(crate) fn new(paging: Paging, since: Option<TimeMs>) -> Cursor {
        let floor = since.map(time_literal);
        Cursor { paging, since, last: None, floor, link: None, offset: 0, linked: 0, records: 0 }
    }

    /// Returns the URL of the next page, unless a link gives it.
    pub(crate) fn url(&self, query: &Query) -> String {
        let Query { key_field: key, .. } = query;
        let mut filters = query.filters.clone();
        let mut options = query.options.clone();
        let after = self.last.as_ref().filter(|_| self.paging == Paging::Keyset);
        let ordering = query.ordering_stamp(self.paging);
        if let Some(last) = after {
            let later_key = format!("{key} gt {}", last.key);
            filters.push(match ordering.zip(last.stamp.as_ref()) {
                Some((name, at)) => format!("({name} gt {at} or ({name} eq {at} and {later_key}))"),
                None => later_key,
            });
        } else if let Some((name, floor)) = query.stamp_field.as_ref().zip(self.floor.as_ref()) {
            filters.push(format!("{name} ge {floor}"));
        }
        if self.paging == Paging::Keyset {
            options
                .push(("$orderby", ordering.map_or(key.clone(), |name| format!("{name},{key}"))));
        } else if self.offset > 0 {
            options.push(("$skip", self.offset.to_string()));
        }
        if !filters.is_empty() {
            options.insert(0, ("$filter", filters.join(" and ")));
        }
        options.push(("$top", query.top.to_string()));
        let pairs: Vec<_> =
            options.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
        format!("{}?{}", query.url, pairs.join("&"))
    }

    /// Moves past a page, and returns whether another may follow.
    pub(crate) fn advance(&mut self, query: &Query, page: &Page) -> Result<bool> {
        let len = page.records.len();
        let followed = self.link.take();
        self.linked = len as u64 + if followed.is_some() { self.linked } else { 0 };
        self.offset += len as u64;
        self.records += len as u64;
        let Some(last) = page.records.last() else {
            // A server that filters after paging can return an empty page with a link.
            self.link = page.link.clone().filter(|link| followed.as_ref() != Some(link));
            return Ok(self.link.is_some());
        };
        if !self.is_in_order(query, page) {
            tracing::warn!("the provider's records are not in order; following its links instead");
            *self = Cursor::new(Paging::Links, self.since);
            return Ok(true);
        }
        let mark = Mark::of(last);
        let is_repeat = self.last.replace(mark.clone()).as_ref() == Some(&mark);
        // To OData, `$top` is the total, so a server that has sent that many gives no link.
        let is_full = self.linked == query.top as u64;
        match self.paging {
            Paging::Keyset if !is_repeat => {
                // Some servers cap their pages without giving a link, usually at a round number.
                // A list of all listings is worth the request that proves its end.
                let is_whole = self.since.is_none() && query.stamp_field.is_some();
                return Ok(page.link.is_some() || is_full || is_whole || len.is_multiple_of(5));
            }
            // The server's timestamps are more precise than it shows.
            Paging::Keyset if page.link.is_some() || is_full => {
                *self = Cursor::new(Paging::Links, self.since);
                return Ok(true);
            }
            Paging::Time if mark.stamp != self.floor => {
                if page.link.as_deref().map_or(is_full, is_offset) {
                    self.drop_link();
                    return Ok(true);
                }
            }
            Paging::Keyset | Paging::Time | Paging::Links => {}
        }
        self.link.clone_from(&page.link);
        let has_more = self.link.is_some() || is_full;
        let is_stuck = is_repeat && has_more && self.offset > len as u64 && self.link == followed;
        ensure!(!is_stuck, "the provider returns the same page again; try another --paging");
        Ok(has_more)
    }

    /// Returns whether the next request narrows the query to what follows a time or a record.
    pub(crate) fn adds_filter(&self) -> bool {
        let is_after_key = self.paging == Paging::Keyset && self.last.is_some();
        self.link.is_none() && (self.floor.is_some() || is_after_key)
    }

    /// Continues with another kind of paging, from the time at which the current series began.
    pub(crate) fn switch_to(&mut self, paging: Paging) {
        if paging != self.paging {
            let floor = self.floor.take();
            *self = Cursor { floor, records: self.records, ..Cursor::new(paging, self.since) };
        }
    }

    /// Gives up the link, and continues from the latest point that misses no record.
    pub(crate) fn drop_link(&mut self) {
        self.link = None;
        self.offset = 0;
        match self.paging {
            Paging::Time => {
                self.floor = self.last.as_ref().and_then(|last| last.stamp.clone());
                self.floor = self.floor.take().or(self.since.map(time_literal));
            }
            Paging::Links => *self = Cursor::new(Paging::Links, self.since),
            Paging::Keyset => {}
        }
    }

    /// Returns whether it is safe to continue from the last record of the page.
    fn is_in_order(&self, query: &Query, page: &Page) -> bool {
        let Some(last) = page.records.last() else { return true };
        let has_key = last.key.is_some() || self.paging != Paging::Keyset;
        let is_sorted = || page.records.iter().filter_map(Record::time).is_sorted();
        has_key
            && query.ordering_stamp(self.paging).is_none_or(|_| last.stamp.is_some() && is_sorted())
    }
}

fn is_offset(link: &str) -> bool {
    let link = link.to_ascii_lowercase();
    link.contains("$skip=") || link.contains("%24skip=")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query() -> Query {
        let stamp_field = Some("T".to_string());
        Query { url: "u".into(), key_field: "K".into(), stamp_field, top: 2, ..Query::default() }
    }

    fn page(records: &[(&str, u8)], link: Option<&str>) -> Page {
        let record = |(key, day): &(&str, u8)| {
            Record::read(
                format!(r#"{{"K":"{key}","T":"2026-01-0{day}T00:00:00Z"}}"#),
                "K",
                Some("T"),
            )
        };
        let records = records.iter().map(record).collect();
        Page { records, link: link.map(String::from), ..Page::default() }
    }

    fn next(cursor: &mut Cursor, page: &Page) -> Option<String> {
        let has_more = cursor.advance(&query(), page).unwrap();
        has_more.then(|| cursor.link.clone().unwrap_or_else(|| cursor.url(&query())))
    }

    #[test]
    fn a_key_set_continues_within_equal_timestamps_and_quotes_the_key() {
        let mut cursor = Cursor::new(Paging::Keyset, None);
        let url = next(&mut cursor, &page(&[("a", 1), ("o'b", 1)], Some("?$skip=2"))).unwrap();
        let at = "2026-01-01T00:00:00Z";
        assert!(url.contains(&encode(&format!("(T gt {at} or (T eq {at} and K gt 'o''b'))"))));
    }

    #[test]
    fn a_short_page_ends_a_poll_but_not_a_copy() {
        let short = page(&[("c", 2)], None);
        assert_eq!(next(&mut Cursor::new(Paging::Keyset, Some(TimeMs(1))), &short), None);
        let mut copy = Cursor::new(Paging::Keyset, None);
        assert!(next(&mut copy, &short).is_some());
        assert_eq!(next(&mut copy, &page(&[], None)), None);
    }

    #[test]
    fn an_offset_is_followed_only_within_equal_timestamps() {
        let mut cursor = Cursor::new(Paging::Time, None);
        let url = next(&mut cursor, &page(&[("a", 1), ("b", 2)], Some("?$skip=2"))).unwrap();
        assert!(url.contains(&encode("T ge 2026-01-02")) && !url.contains("skip"), "{url}");
        let tied = page(&[("b", 2), ("c", 2)], Some("?$skip=2"));
        assert_eq!(next(&mut cursor, &tied).unwrap(), "?$skip=2");
        assert_eq!(next(&mut cursor, &page(&[("d", 3), ("e", 4)], Some("?t=1"))).unwrap(), "?t=1");
        cursor.drop_link();
        assert!(cursor.url(&query()).contains(&encode("T ge 2026-01-04")));
    }

    #[test]
    fn a_server_that_ignores_the_order_is_paged_by_links_from_the_start() {
        for paging in [Paging::Keyset, Paging::Time] {
            let mut cursor = Cursor::new(paging, None);
            assert_eq!(next(&mut cursor, &page(&[("a", 2), ("b", 1)], None)).unwrap(), "u?$top=2");
            let url = next(&mut cursor, &page(&[("a", 2), ("b", 1)], None)).unwrap();
            assert_eq!(url, "u?$skip=2&$top=2");
            assert!(cursor.advance(&query(), &page(&[("a", 2), ("b", 1)], None)).is_err());
        }
    }
}
