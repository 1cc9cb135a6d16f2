//! Reads the query that produced a download from the URLs in its pages.

use std::collections::{BTreeMap, BTreeSet};

use platbook_input::json::Page;
use platbook_listing::names::{contains_any, is_any, same};
use platbook_listing::{Field, Kind};
use platbook_parser::read_time;
use platbook_protocol::TimeMs;

const OPERATORS: &str = "eq|ne|gt|ge|lt|le|in|has";
const FUNCTIONS: &str = "contains|startswith|endswith|geo.distance|geo.intersects";
/// Parameters with which other APIs ask for recent changes.
const SINCE: &str = "since|updatedSince|modifiedSince|updatedAfter|modifiedAfter|changedSince";
/// Full downloads often ask for the changes since some time before 2001.
const BEGINNING: TimeMs = TimeMs(978_307_200_000);

/// What the query says about the copy.
#[derive(Debug, Default)]
pub(super) struct Query {
    /// Describes a condition that excludes listings which the provider still has.
    pub(super) gap: Option<String>,
    pub(super) filtered: Vec<Field>,
}

/// Returns the decoded value of a parameter. A leading `$` or `_` in its name is ignored.
pub(super) fn parameter(url: &str, names: &str) -> Option<String> {
    let (_, query) = url.split_once('?')?;
    let mut pairs = form_urlencoded::parse(query.as_bytes());
    let (_, value) = pairs.find(|(name, _)| is_any(name.trim_start_matches('$'), names))?;
    Some(value.into_owned())
}

pub(super) fn filter(url: &str) -> Option<String> {
    parameter(url, "filter")
}

/// Returns whether a page has only selected fields, as with `$metadata#Property(ListingKey,City)`.
pub(super) fn selects(page: &Page) -> bool {
    [&page.context, &page.next].into_iter().flatten().any(|url| {
        parameter(url, "select").is_some()
            || url.split_once('#').is_some_and(|(_, fragment)| fragment.contains(','))
    })
}

/// Splits a filter into words and quoted strings. A string keeps its opening quote.
fn tokens(filter: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut at = 0;
    for (index, part) in filter.split('\'').enumerate() {
        if index % 2 == 1 {
            tokens.push(&filter[at - 1..at + part.len()]);
        } else {
            let words = part.split([' ', '(', ')', ',']);
            tokens.extend(words.filter(|word| !word.is_empty() && !word.starts_with("datetime")));
        }
        at += part.len() + 1;
    }
    tokens
}

/// Returns the field, operator and first value of each condition.
fn conditions(filter: &str) -> Vec<[&str; 3]> {
    let tokens = tokens(filter);
    let mut conditions = Vec::new();
    let mut collection = None;
    for (index, &token) in tokens.iter().enumerate() {
        let after = |count: usize| tokens.get(index + count).copied().unwrap_or_default();
        // In `FeedTypes/any(t: t eq 'IDX')`, the variable stands for the collection.
        collection = token.strip_suffix("/any").or(collection);
        if is_any(token, FUNCTIONS) {
            conditions.push([after(1), token, after(2)]);
        } else if is_any(after(1), OPERATORS) {
            let field = collection.filter(|_| token.len() <= 2).unwrap_or(token);
            conditions.push([field, after(1), after(2).trim_start_matches('\'')]);
        }
    }
    conditions
}

/// Examines the query of a copy whose oldest listing was modified at `oldest`.
pub(super) fn examine(pages: &[Page], oldest: Option<TimeMs>) -> Query {
    let mut query = Query::default();
    let mut filters = BTreeSet::new();
    for url in pages.iter().flat_map(|page| [&page.context, &page.next]).flatten() {
        filters.extend(filter(url));
        if let Some(time) = parameter(url, SINCE) {
            query.gap = Some(format!("the copy is a poll for the changes since {time:.40}"));
        }
    }
    let mut values: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for [name, operator, value] in filters.iter().flat_map(|filter| conditions(filter)) {
        values.entry((name, operator)).or_default().insert(value);
    }
    for ((name, operator), values) in values {
        match Field::parse(name) {
            Some(
                field @ (Field::StandardStatus
                | Field::MlsStatus
                | Field::PropertyType
                | Field::PostalCode),
            ) => query.filtered.push(field),
            // Listings that the provider no longer lets us show are meant to be removed.
            Some(field) if field.kind() == Kind::Permission => {}
            _ if contains_any(name, "originatingsystem|sourcesystem") => {}
            _ if is_cursor(name, operator, &values, oldest) => {}
            _ => {
                let value = values.first().copied().unwrap_or_default();
                let condition = format!("{name:.60} {operator} {value:.40}");
                query.gap = Some(format!("the copy has only the listings with {condition:?}"));
            }
        }
    }
    query
}

/// Returns whether a condition only continues the download, or excludes nothing.
fn is_cursor(name: &str, operator: &str, values: &BTreeSet<&str>, oldest: Option<TimeMs>) -> bool {
    if !is_any(operator, "gt|ge|lt|le") {
        // `time gt T or (time eq T and key gt K)` breaks ties.
        return same(operator, "eq") && contains_any(name, "modificationtimestamp");
    }
    if is_any(name, "ListingKey|ListingKeyNumeric|ListingId") {
        return true;
    }
    if !contains_any(name, "timestamp") {
        return false;
    }
    let bound = values.iter().filter_map(|value| Some(read_time(value)?.at)).min();
    let bound = bound.filter(|_| is_any(operator, "gt|ge"));
    match (bound, oldest.filter(|_| same(name, "ModificationTimestamp"))) {
        (Some(bound), _) if bound < BEGINNING => true,
        // A listing that fails the condition shows that the first page was fetched without it.
        (Some(bound), Some(oldest)) => oldest < bound || oldest == bound && same(operator, "gt"),
        _ => values.len() > 1,
    }
}
