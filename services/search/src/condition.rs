//! The engine-independent form of a query. Each engine translates it into its own query language.

use platbook_criteria::place::Area;
use platbook_criteria::{Criteria, Filter, Measure, Range, city_key};

/// An indexed field that consists of terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TermField {
    /// Remarks, enumeration values and the names of features.
    Description,
    /// The house number, street and unit.
    Address,
    /// The city, county, subdivision, schools, postal code and MLS number.
    Names,
    /// Terms of the form `KIND:VALUE`; see [`Tag`].
    Tags,
    Zip,
    City,
    Status,
    Type,
}

impl TermField {
    pub(crate) fn name(self) -> &'static str {
        match self {
            TermField::Description => "text",
            TermField::Address => "address",
            TermField::Names => "names",
            TermField::Tags => "tags",
            TermField::Zip => "zip",
            TermField::City => "city",
            TermField::Status => "status",
            TermField::Type => "type",
        }
    }
}

/// The kind of a term in [`TermField::Tags`]. An empty value means that the listing states none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tag {
    City,
    State,
    Market,
    Subtype,
    /// A feature that the listing has.
    Has,
    /// A feature that the listing is known to lack.
    Lacks,
    /// The year, month or day in which the listing closed.
    ClosedIn,
    /// An MLS, a vendor or an `id_prefix`.
    Source,
    /// The name of the listing office.
    Office,
    /// The year, month or day from which the days on the market are still being counted.
    OfferedSince,
    /// The same for a count that has stopped, taken as days since 1970.
    OfferedFor,
    /// Each number of price cuts that the listing has reached, and its return to the market.
    History,
}

impl Tag {
    /// Values are truncated to stay below the 255-character term limit of OpenSearch.
    const VALUE_CHARS_MAX: usize = 100;

    pub(crate) fn push(self, value: &str, out: &mut String) {
        out.push_str(match self {
            Tag::City => "city:",
            Tag::State => "state:",
            Tag::Market => "market:",
            Tag::Subtype => "subtype:",
            Tag::Has => "has:",
            Tag::Lacks => "lacks:",
            Tag::ClosedIn => "closed:",
            Tag::Source => "source:",
            Tag::Office => "office:",
            Tag::OfferedSince => "since:",
            Tag::OfferedFor => "days:",
            Tag::History => "history:",
        });
        let is_plain = value.bytes().all(|byte| byte.is_ascii_alphanumeric());
        if is_plain && value.len() <= Tag::VALUE_CHARS_MAX {
            let start = out.len();
            out.push_str(value);
            return out[start..].make_ascii_lowercase();
        }
        let letters = value.chars().filter(|letter| letter.is_alphanumeric());
        out.extend(letters.take(Tag::VALUE_CHARS_MAX).map(|letter| letter.to_ascii_lowercase()));
    }

    pub(crate) fn term(self, value: &str) -> String {
        let mut term = String::new();
        self.push(value, &mut term);
        term
    }

    pub(crate) fn is(self, value: &str) -> Condition {
        self.any_of([value])
    }

    pub(crate) fn any_of(self, values: impl IntoIterator<Item = impl AsRef<str>>) -> Condition {
        let terms = values.into_iter().map(|value| self.term(value.as_ref()));
        Condition::OneOf(TermField::Tags, terms.collect())
    }
}

/// A predicate on public listings. Only phrases, fuzzy terms and prefixes affect relevance.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Condition {
    /// One or more consecutive terms. An empty phrase matches nothing.
    Phrase(TermField, Vec<String>),
    /// Two terms in order, with at most one other between them.
    Near(TermField, [String; 2]),
    /// A term within an edit distance.
    Fuzzy(TermField, String, u8),
    Prefix(TermField, String),
    /// Any of the terms.
    OneOf(TermField, Vec<String>),
    Range(Range),
    Area(Area),
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Not(Box<Condition>),
}

impl Condition {
    pub(crate) fn range(of: Measure, min: Option<u64>, max: Option<u64>) -> Condition {
        Condition::Range(Range { of, min, max })
    }

    pub(crate) fn and(self, other: Condition) -> Condition {
        Condition::All(vec![self, other])
    }

    pub(crate) fn or(self, other: Condition) -> Condition {
        Condition::Any(vec![self, other])
    }

    pub(crate) fn negated(self) -> Condition {
        Condition::Not(Box::new(self))
    }

    /// Returns the conditions that contain no others, optionally including negated ones.
    pub(crate) fn leaves(&self, with_negated: bool) -> Vec<&Condition> {
        match self {
            Condition::All(parts) | Condition::Any(parts) => {
                parts.iter().flat_map(|part| part.leaves(with_negated)).collect()
            }
            Condition::Not(part) if with_negated => part.leaves(true),
            Condition::Not(_) => Vec::new(),
            leaf => vec![leaf],
        }
    }

    /// Returns whether matches can differ in relevance.
    pub(crate) fn is_scored(&self) -> bool {
        let is_filter =
            |leaf: &&Self| matches!(leaf, Self::OneOf(..) | Self::Range(_) | Self::Area(_));
        !self.leaves(false).iter().all(is_filter)
    }
}

impl From<&Filter> for Condition {
    fn from(filter: &Filter) -> Condition {
        let Criteria { zips, cities, statuses, types, limits, areas } = &filter.criteria;
        let cities = cities.iter().map(|city| city_key(city));
        let mut of_type = Condition::OneOf(TermField::Type, types.clone());
        let subtypes = filter.criteria.implied_subtypes();
        if !subtypes.is_empty() {
            of_type = of_type.or(Tag::Subtype.any_of(subtypes));
        }
        let mut all = vec![
            Condition::OneOf(TermField::Zip, zips.iter().map(ToString::to_string).collect()),
            Condition::OneOf(TermField::City, cities.collect()),
            Condition::OneOf(TermField::Status, statuses.clone()),
            of_type,
            Tag::Market.any_of(&filter.markets),
            Tag::Subtype.any_of(&filter.subtypes),
        ];
        all.retain(|part| !matches!(part, Condition::OneOf(_, terms) if terms.is_empty()));
        all.extend(filter.features.iter().map(|name| Tag::Has.is(name)));
        all.extend(filter.excluded_features.iter().map(|name| Tag::Has.is(name).negated()));
        all.extend(limits.iter().map(|limits| Condition::Range((*limits).into())));
        all.extend(filter.ranges.iter().copied().map(Condition::Range));
        all.extend(areas.iter().cloned().map(Condition::Area));
        Condition::All(all)
    }
}
