//! Conditions of writes: `If-Match` and `If-None-Match` (RFC 9110 section 13.1).
//!
//! The register of the listing checks the condition in the same step in which it accepts the write.
//! It compares one revision, so several entity tags are tried one after the other. Its refusal is
//! final only if the condition also fails for a reader; see [`platbook_protocol::conditional`].

use http::{HeaderMap, HeaderName, header};
use platbook_protocol::Revision;
use platbook_protocol::problem::Code;
use platbook_protocol::register::{IF_ABSENT, IF_PRESENT};

use crate::problem::ApiError;

/// Maximum number of entity tags in `If-Match`. Each one may cost a write attempt.
const TAGS_MAX: usize = 16;
/// A revision that no listing has, and that therefore never matches.
const NEVER: Revision = Revision(0);

/// A write's precondition on the current listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The revision to try next, passed as [`crate::write::Delivery::if_match`].
    pub(crate) first: Option<Revision>,
    /// Alternative revisions.
    others: Vec<Revision>,
}

impl Condition {
    /// The condition in the headers of a write.
    pub(crate) fn parse(headers: &HeaderMap) -> Result<Condition, ApiError> {
        let if_match = tags(headers, &header::IF_MATCH)?;
        let if_none_match = tags(headers, &header::IF_NONE_MATCH)?;
        let only = |revision| Condition { first: Some(revision), others: Vec::new() };
        match (if_match, if_none_match) {
            (None, None) => Ok(Condition { first: None, others: Vec::new() }),
            (None, Some(Tags::Any)) => Ok(only(IF_ABSENT)),
            (Some(Tags::Any), None) => Ok(only(IF_PRESENT)),
            (Some(Tags::Listed(tags)), None) => {
                let mut revisions = tags.into_iter().filter_map(revision);
                let first = Some(revisions.next().unwrap_or(NEVER));
                Ok(Condition { first, others: revisions.collect() })
            }
            (None, Some(Tags::Listed(_))) => {
                let detail = "if-none-match: writes support only `*` (create if absent)";
                Err(ApiError::new(Code::BadHeader, detail))
            }
            (Some(_), Some(_)) => {
                let detail = "if-match and if-none-match cannot be combined in a write";
                Err(ApiError::new(Code::BadHeader, detail))
            }
        }
    }

    /// Selects the next revision after `first` failed to match `current`. The alternatives are
    /// tried even if none equals `current`, because a retried delete is recognised only by the
    /// revision that it deleted.
    pub(crate) fn on_refusal(&mut self, current: Revision) {
        let next = self.others.iter().position(|revision| *revision == current).unwrap_or(0);
        if next < self.others.len() {
            self.first = Some(self.others.swap_remove(next));
        }
    }

    /// Returns the revisions that the condition names, in the order of the header.
    pub(crate) fn revisions(&self) -> impl Iterator<Item = Revision> {
        self.first.into_iter().chain(self.others.iter().copied())
    }

    /// Returns whether the condition holds for a listing at this revision, or for an absent one.
    pub(crate) fn holds(&self, visible: Option<Revision>) -> bool {
        self.revisions().any(|expected| match expected {
            IF_ABSENT => visible.is_none(),
            IF_PRESENT => visible.is_some(),
            revision => visible == Some(revision),
        })
    }

    /// Whether there are no alternatives left.
    pub(crate) fn is_last(&self) -> bool {
        self.others.is_empty()
    }
}

/// Value of either header.
#[derive(Debug, PartialEq, Eq)]
enum Tags<'a> {
    /// `*`.
    Any,
    /// Entity tags with their quotes, and with `W/` where they are weak.
    Listed(Vec<&'a str>),
}

fn tags<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<Tags<'a>>, ApiError> {
    let bad = |why: &str| ApiError::new(Code::BadHeader, format!("{name}: {why}"));
    let mut found = Vec::new();
    let mut is_any = false;
    for value in headers.get_all(name) {
        let text = value.to_str().map_err(|_| bad("the value is not ASCII text"))?.trim();
        match text {
            "*" => is_any = true,
            text => {
                let tags = listed(text);
                found.extend(
                    tags.ok_or_else(|| bad(&format!("`{text}` is not a valid entity tag")))?,
                );
            }
        }
    }
    match (is_any, found.len()) {
        (false, 0) => Ok(None),
        (false, 1..=TAGS_MAX) => Ok(Some(Tags::Listed(found))),
        (false, count) => Err(bad(&format!("{count} entity tags, the limit is {TAGS_MAX}"))),
        (true, 0) => Ok(Some(Tags::Any)),
        (true, _) => Err(bad("`*` cannot be combined with entity tags")),
    }
}

/// Splits a list of entity tags, which may contain commas. Returns `None` if it is malformed.
fn listed(text: &str) -> Option<Vec<&str>> {
    let mut tags = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let opaque = rest.strip_prefix("W/").unwrap_or(rest).strip_prefix('"')?;
        let (inside, behind) = opaque.split_once('"')?;
        tags.push(&rest[..rest.len() - behind.len()]);
        let behind = behind.trim_start();
        if inside.contains(' ') || !(behind.is_empty() || behind.starts_with(',')) {
            return None;
        }
        // Elements of a list may be empty.
        rest = behind.trim_start_matches([',', ' ', '\t']);
    }
    (!tags.is_empty()).then_some(tags)
}

/// Parses an entity tag in the exact form that `GET /v1/listings/{id}` returns. A weak tag yields
/// `None` because it may represent several bodies.
fn revision(tag: &str) -> Option<Revision> {
    let digits = tag.strip_prefix('"')?.strip_suffix('"')?;
    let revision = digits.parse().ok().map(Revision)?;
    let is_real = revision != IF_ABSENT && revision != IF_PRESENT;
    (is_real && revision.to_string() == digits).then_some(revision)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn parse(values: &[(HeaderName, &'static str)]) -> Result<Condition, Code> {
        let mut headers = HeaderMap::new();
        for (name, value) in values {
            headers.append(name, HeaderValue::from_static(value));
        }
        Condition::parse(&headers).map_err(|error| error.code())
    }

    fn condition(revisions: &[u64]) -> Result<Condition, Code> {
        let mut revisions = revisions.iter().copied().map(Revision);
        Ok(Condition { first: revisions.next(), others: revisions.collect() })
    }

    #[test]
    fn revisions_are_read_from_strong_tags_alone() {
        let cases: [(&str, &[u64]); 8] = [
            ("\"12\"", &[12]),
            ("\"1\", ,", &[1]),
            ("\"1\",\"2\" , \"3\"", &[1, 2, 3]),
            ("W/\"1\", \"2\"", &[2]),
            ("\"a,\", \"2\"", &[2]),
            ("W/\"1\"", &[0]),
            ("\"01\"", &[0]),
            ("\"18446744073709551615\"", &[0]),
        ];
        for (value, revisions) in cases {
            assert_eq!(parse(&[(header::IF_MATCH, value)]), condition(revisions), "{value}");
        }
        let lines = [(header::IF_MATCH, "\"1\""), (header::IF_MATCH, "\"2\"")];
        assert_eq!(parse(&lines), condition(&[1, 2]));
    }

    #[test]
    fn malformed_and_unsupported_conditions_are_rejected() {
        for value in ["", "12", "\"12", "\"1\" \"2\"", "w/\"1\"", "*, \"1\"", "\"a b\""] {
            assert_eq!(parse(&[(header::IF_MATCH, value)]), Err(Code::BadHeader), "{value}");
        }
        let both = [(header::IF_MATCH, "\"1\""), (header::IF_NONE_MATCH, "*")];
        assert_eq!(parse(&both), Err(Code::BadHeader));
        assert_eq!(parse(&[(header::IF_NONE_MATCH, "\"1\"")]), Err(Code::BadHeader));
    }

    #[test]
    fn the_current_revision_is_tried_next_and_each_one_once() {
        let mut condition = condition(&[1, 2, 3, 4]).expect("revisions");
        for (current, next) in [(3, 3), (9, 2), (9, 4)] {
            assert!(!condition.is_last());
            condition.on_refusal(Revision(current));
            assert_eq!(condition.first, Some(Revision(next)));
        }
        assert!(condition.is_last());
    }
}
