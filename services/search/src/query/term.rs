//! The result of parsing a query.

use std::ops::Range;

use serde::Serialize;

use crate::condition::Condition;
use crate::request::Sort;

/// The role of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Text,
    Feature,
    Range,
    Type,
    Market,
    Status,
    Unit,
    Address,
    Zip,
    City,
    State,
    Sort,
    /// Words that cannot be searched for, such as `nice`.
    Ignored,
}

impl Kind {
    pub(crate) fn is_location(self) -> bool {
        matches!(self, Kind::Unit | Kind::Address | Kind::Zip | Kind::City | Kind::State)
    }

    /// Returns whether a listing has only one value, so that several terms are alternatives.
    pub(super) fn is_exclusive(self) -> bool {
        matches!(self, Kind::Type | Kind::Status | Kind::Zip | Kind::City | Kind::State)
    }
}

/// A part of a query with one meaning.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Term {
    pub(crate) kind: Kind,
    /// The byte range in the query.
    pub(crate) span: Range<usize>,
    /// A caption such as `3+ beds`.
    pub(crate) label: String,
    /// The request parameters that come closest to the term, if there are any.
    pub(crate) params: Vec<(String, String)>,
    pub(crate) is_negated: bool,
    /// The `|`-separated phrases that the term stands for, if there are several.
    pub(crate) synonyms: Option<&'static str>,
    /// Terms of the same group are alternatives.
    pub(crate) group: usize,
    pub(super) condition: Option<Condition>,
    pub(super) sort: Option<Sort>,
}

impl Term {
    pub(super) fn new(
        kind: Kind,
        label: impl Into<String>,
        condition: impl Into<Option<Condition>>,
    ) -> Term {
        Term {
            kind,
            span: 0..0,
            label: label.into(),
            params: Vec::new(),
            is_negated: false,
            synonyms: None,
            group: 0,
            condition: condition.into(),
            sort: None,
        }
    }

    pub(super) fn with(mut self, name: impl Into<String>, value: impl ToString) -> Term {
        self.params.push((name.into(), value.to_string()));
        self
    }

    /// Replaces the condition, if there is one.
    pub(super) fn map(mut self, change: impl FnOnce(Condition) -> Condition) -> Term {
        self.condition = self.condition.map(change);
        self
    }

    pub(crate) fn is_restrictive(&self) -> bool {
        self.condition.is_some()
    }

    /// Returns `query` without this term and without an `or` that joined it to another.
    pub(crate) fn remove_from(&self, query: &str) -> String {
        let mut before = query[..self.span.start].trim_end_matches([' ', ',']);
        let mut after = query[self.span.end..].trim_start_matches([' ', '.']);
        match before.strip_suffix(" or") {
            Some(rest) => before = rest,
            None => after = after.strip_prefix("or ").unwrap_or(after),
        }
        let gap = if after.starts_with(',') { "" } else { " " };
        let rest = format!("{before}{gap}{after}");
        let has_words = crate::text::words::split(&rest).next().is_some();
        if has_words { rest.trim_matches([' ', ',']).to_string() } else { String::new() }
    }
}

/// The terms of a query, in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Interpretation(pub(crate) Vec<Term>);

impl Interpretation {
    /// Returns the condition that requires one term of every group.
    pub(crate) fn condition(&self) -> Condition {
        let groups = (0..self.0.len()).filter_map(|group| {
            let terms = self.0.iter().filter(|term| term.group == group);
            let mut any: Vec<_> = terms.filter_map(|term| term.condition.clone()).collect();
            if any.len() > 1 { Some(Condition::Any(any)) } else { any.pop() }
        });
        Condition::All(groups.collect())
    }

    /// Returns the order that a word such as `cheapest` requests.
    pub(crate) fn sort(&self) -> Option<Sort> {
        self.0.iter().find_map(|term| term.sort)
    }
}
