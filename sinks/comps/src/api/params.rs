//! Parses request parameters. Unknown ones are rejected.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use axum::extract::{FromRequest, Request};
use http::Method;
use platbook_api::params::{self, Document};
use platbook_api::{ApiError, Reader};
use platbook_criteria::{Filter, MAY_REPEAT, bad};
use platbook_listing::Listing;
use platbook_protocol::Zip;
use platbook_valuation::{Confidence, Identity, Level, is_distressed};

use super::Result;
use crate::engine::Flag;

const COMPARABLES_MAX: usize = 100;

/// The parameters that have not been consumed yet.
pub(super) struct Params(pub(super) Vec<(String, String)>);

impl<S: Send + Sync> FromRequest<S> for Params {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Params> {
        if request.method() != Method::POST {
            return params::query(request.uri(), &MAY_REPEAT).map(Params);
        }
        if request.uri().query().is_some() {
            return Err(bad("a POST request takes its parameters in the body, not in the URL"));
        }
        let Document(body) = Document::from_request(request, state).await?;
        params::object(&body, &MAY_REPEAT).map(Params)
    }
}

impl Params {
    pub(super) fn text(&mut self, name: &str) -> Option<String> {
        let position = self.0.iter().position(|(key, _)| key == name)?;
        Some(self.0.swap_remove(position).1)
    }

    pub(super) fn number<T>(&mut self, name: &str, range: RangeInclusive<T>) -> Result<Option<T>>
    where
        T: FromStr + PartialOrd + Display,
    {
        let Some(text) = self.text(name) else { return Ok(None) };
        let number = text.parse().ok().filter(|number| range.contains(number));
        let (low, high) = range.into_inner();
        let invalid = || bad(format!("{name}: `{text}` is not a number between {low} and {high}"));
        number.map(Some).ok_or_else(invalid)
    }

    /// Parses one of several names. The first is the default.
    pub(super) fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Result<T> {
        let Some(text) = self.text(name) else { return Ok(choices[0].1) };
        let chosen = choices.iter().find(|(choice, _)| text.eq_ignore_ascii_case(choice));
        chosen.map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(choice, _)| *choice).collect();
            bad(format!("{name}: `{text}` is not one of {}", names.join(", ")))
        })
    }

    pub(super) fn min_at(&mut self) -> Result<Option<u64>> {
        self.number("min_at", 0..=u64::MAX)
    }

    /// Returns the ID hashes of the comparables to leave out.
    pub(super) fn excluded(&mut self) -> Result<Vec<u64>> {
        let ids = std::iter::from_fn(|| self.text("exclude")).take(COMPARABLES_MAX + 1);
        let hashes: Vec<u64> = ids.map(|id| Identity::hash(&id)).collect();
        if hashes.len() > COMPARABLES_MAX {
            return Err(bad(format!("exclude: the limit is {COMPARABLES_MAX} listings")));
        }
        Ok(hashes)
    }

    pub(super) fn finish(self) -> Result<()> {
        self.0.first().map_or(Ok(()), |(name, _)| Err(bad(format!("unknown parameter `{name}`"))))
    }
}

/// How much of a valuation a response shows.
pub(super) struct View {
    pub(super) reader: Reader,
    /// Whether display and valuation opt-outs are ignored.
    pub(super) is_full: bool,
    pub(super) comparables: usize,
}

impl View {
    pub(super) fn take(params: &mut Params, reader: Reader, comparables: usize) -> Result<View> {
        Ok(View {
            reader,
            is_full: params.choice("view", &[("public", false), ("full", true)])?,
            comparables: params.number("comparables", 0..=COMPARABLES_MAX)?.unwrap_or(comparables),
        })
    }
}

/// The opportunities that a caller wants and may see.
pub(super) struct Selection {
    pub(super) filter: Filter,
    pub(super) view: View,
    levels: &'static [Level],
    confidence: Confidence,
    discount_min: f64,
    with_distressed: bool,
}

impl Selection {
    pub(super) fn take(params: &mut Params, reader: Reader) -> Result<Selection> {
        let filter = Filter::take(&mut params.0)?;
        filter.criteria.check_cities()?;
        reader.check(&filter.criteria.zips)?;
        let levels: [(&str, &'static [Level]); 3] = [
            ("possible", &[Level::Possible, Level::Strong]),
            ("strong", &[Level::Strong]),
            ("suspect", &[Level::Suspect]),
        ];
        let confidences = [("medium", Confidence::Medium), ("high", Confidence::High)];
        Ok(Selection {
            filter,
            view: View::take(params, reader, 3)?,
            levels: params.choice("level", &levels)?,
            confidence: params.choice("confidence", &confidences)?,
            discount_min: params.number("min_discount", 0.0..=1.0)?.unwrap_or(0.0),
            with_distressed: params.choice("distressed", &[("false", false), ("true", true)])?,
        })
    }

    pub(super) fn accepts_flag(&self, flag: Flag) -> bool {
        self.levels.contains(&flag.level)
            && flag.confidence >= self.confidence
            && flag.discount >= self.discount_min
    }

    pub(super) fn accepts_terms(&self, allows_valuation: bool, is_distressed: bool) -> bool {
        (allows_valuation || self.view.is_full) && (self.with_distressed || !is_distressed)
    }

    pub(super) fn accepts_listing(&self, zip: Zip, listing: &Listing<'_>) -> bool {
        self.filter.matches(zip, listing)
            && self.accepts_terms(listing.allows_valuation(), is_distressed(listing))
    }

    pub(super) fn accepts_zip(&self, zip: Zip) -> bool {
        self.filter.criteria.zips.is_empty() || self.filter.criteria.zips.contains(&zip)
    }
}
