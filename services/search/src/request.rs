//! Parses and validates the parameters of a search.

use platbook_api::ApiError;
use platbook_criteria::background::Background;
use platbook_criteria::{Filter, Measure, bad, value};
use platbook_protocol::problem::Code;

use crate::text::words;

/// The default and maximum page size.
const LIMIT: usize = 20;
pub(crate) const LIMIT_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 1_000;
const WORDS_MAX: usize = 40;

/// A validated search request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SearchRequest {
    /// The value of `q`.
    pub(crate) text: String,
    /// Whether words such as `3 bed` become filters.
    pub(crate) is_interpreted: bool,
    /// Whether the last word may be incomplete.
    pub(crate) is_prefix: bool,
    pub(crate) filter: Filter,
    pub(crate) background: Background,
    pub(crate) sort: Option<Sort>,
    /// The sort key of the last listing on the previous page.
    pub(crate) after: Option<SortKey>,
    pub(crate) limit: usize,
    pub(crate) with_facets: bool,
    pub(crate) with_listings: bool,
    pub(crate) with_highlights: bool,
    /// Whether the request has `view=full`.
    pub(crate) wants_full: bool,
    /// Wait for the index to include every write acknowledged before this time.
    pub(crate) min_at: Option<u64>,
}

/// The order of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sort {
    /// Best text match first.
    Relevance,
    By {
        number: Measure,
        is_descending: bool,
    },
}

/// The sort key of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SortKey {
    pub(crate) rank: u64,
    pub(crate) tie: u64,
}

impl Default for SearchRequest {
    fn default() -> SearchRequest {
        SearchRequest {
            text: String::new(),
            is_interpreted: true,
            is_prefix: false,
            filter: Filter::default(),
            background: Background::default(),
            sort: None,
            after: None,
            limit: LIMIT,
            with_facets: false,
            with_listings: true,
            with_highlights: false,
            wants_full: false,
            min_at: None,
        }
    }
}

impl SearchRequest {
    pub(crate) fn parse(mut pairs: Vec<(String, String)>) -> Result<SearchRequest, ApiError> {
        let filter = Filter::take(&mut pairs)?;
        filter.criteria.check_cities()?;
        let background = Background::take(&mut pairs)?;
        let mut request = SearchRequest { filter, background, ..SearchRequest::default() };
        for (name, value) in pairs {
            request.set(&name, &value)?;
        }
        Ok(request)
    }

    fn set(&mut self, name: &str, text: &str) -> Result<(), ApiError> {
        match name {
            "q" => self.set_text(text)?,
            "sort" => self.sort = Some(Sort::parse(text)?),
            "cursor" => self.after = Some(SortKey::decode(text)?),
            "limit" => {
                self.limit = value(name, text)?;
                if !(1..=LIMIT_MAX).contains(&self.limit) {
                    return Err(bad(format!("limit: {text} is not between 1 and {LIMIT_MAX}")));
                }
            }
            "facets" => self.with_facets = boolean(name, text)?,
            "body" => self.with_listings = boolean(name, text)?,
            "highlight" => self.with_highlights = boolean(name, text)?,
            "interpret" => self.is_interpreted = boolean(name, text)?,
            "prefix" => self.is_prefix = boolean(name, text)?,
            "view" if matches!(text, "public" | "full") => self.wants_full = text == "full",
            "view" => return Err(bad(format!("view: `{text}` is neither public nor full"))),
            "min_at" => self.min_at = Some(value(name, text)?),
            _ => return Err(bad(format!("unknown parameter `{name}`"))),
        }
        Ok(())
    }

    fn set_text(&mut self, text: &str) -> Result<(), ApiError> {
        if text.len() > TEXT_BYTES_MAX {
            let detail = format!("q: {} bytes, the limit is {TEXT_BYTES_MAX}", text.len());
            return Err(bad(detail));
        }
        self.text = text.to_string();
        let count = words::split(text).count();
        if count > WORDS_MAX {
            return Err(bad(format!("q: {count} words, the limit is {WORDS_MAX}")));
        }
        if count == 0 && !text.trim().is_empty() {
            return Err(bad("q: expected at least one letter or digit"));
        }
        Ok(())
    }
}

impl SortKey {
    /// Encodes the key as a pagination cursor.
    pub(crate) fn encode(self) -> String {
        format!("{:x}-{:x}", self.rank, self.tie)
    }

    fn decode(text: &str) -> Result<SortKey, ApiError> {
        let number = |text| u64::from_str_radix(text, 16).ok();
        let parts = text.split_once('-');
        let key =
            parts.and_then(|(rank, tie)| Some(SortKey { rank: number(rank)?, tie: number(tie)? }));
        let invalid = || ApiError::new(Code::BadCursor, format!("invalid cursor `{text}`"));
        key.ok_or_else(invalid)
    }
}

impl Sort {
    pub(crate) const ALL: [(&str, Sort); 12] = [
        ("relevance", Sort::Relevance),
        ("newest", Sort::By { number: Measure::Listed, is_descending: true }),
        ("oldest", Sort::By { number: Measure::Listed, is_descending: false }),
        ("price", Sort::By { number: Measure::Price, is_descending: false }),
        ("-price", Sort::By { number: Measure::Price, is_descending: true }),
        ("price_per_sqft", Sort::By { number: Measure::PricePerSqft, is_descending: false }),
        ("-price_per_sqft", Sort::By { number: Measure::PricePerSqft, is_descending: true }),
        ("price_cut", Sort::By { number: Measure::PriceCut, is_descending: true }),
        ("beds", Sort::By { number: Measure::Beds, is_descending: true }),
        ("area", Sort::By { number: Measure::Area, is_descending: true }),
        ("lot", Sort::By { number: Measure::Lot, is_descending: true }),
        ("year", Sort::By { number: Measure::Year, is_descending: true }),
    ];

    pub(crate) fn parse(value: &str) -> Result<Sort, ApiError> {
        let found = Sort::ALL.into_iter().find(|(name, _)| *name == value);
        found.map(|(_, sort)| sort).ok_or_else(|| {
            let all = Sort::ALL.map(|(name, _)| name).join(", ");
            bad(format!("sort: `{value}` is not one of {all}"))
        })
    }
}

fn boolean(name: &str, value: &str) -> Result<bool, ApiError> {
    value.parse().map_err(|_| bad(format!("{name}: `{value}` is neither true nor false")))
}

#[cfg(test)]
mod tests {
    use platbook_api::params;

    use super::*;

    fn parse(query: &str) -> Result<SearchRequest, Code> {
        let uri = format!("/v1/search?{query}").parse().expect("a URI");
        let pairs = params::query(&uri, &platbook_criteria::catalog::lists())
            .map_err(|error| error.code())?;
        SearchRequest::parse(pairs).map_err(|error| error.code())
    }

    #[test]
    fn valid_parameters_are_parsed() {
        let request = parse("q=Lake+%22new+roof%22&zip=98103&min_price=5").expect("valid");
        assert_eq!(request.text, "Lake \"new roof\"");
        assert_eq!(request.filter.criteria.zips.len(), 1);
        let key = SortKey { rank: u64::MAX, tie: 7 };
        assert_eq!(parse(&format!("cursor={}", key.encode())).expect("valid").after, Some(key));
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for (query, code) in [
            ("speed=1", Code::BadQuery),
            ("min_speed=1", Code::BadQuery),
            ("view=all", Code::BadQuery),
            ("q=!!", Code::BadQuery),
            ("source=", Code::BadQuery),
            ("office=-", Code::BadQuery),
            ("sold_within_days=36501", Code::BadQuery),
            ("limit=0", Code::BadQuery),
            ("limit=101", Code::BadQuery),
            ("cursor=x", Code::BadCursor),
            ("sort=random", Code::BadQuery),
            ("q=a&q=b", Code::BadQuery),
        ] {
            assert_eq!(parse(query).expect_err(query), code, "{query}");
        }
        assert!(parse(&format!("q={}", "a+".repeat(41))).is_err());
        assert!(parse(&"office=a&".repeat(200)).is_ok());
        assert!(parse(&"office=a&".repeat(201)).is_err());
    }
}
