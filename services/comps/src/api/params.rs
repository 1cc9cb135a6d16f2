//! Parses request parameters. Unknown ones are rejected.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use axum::extract::{FromRequest, Request};
use http::Method;
use platbook_api::params::{self, Document};
use platbook_api::{ApiError, Reader};
use platbook_criteria::bad;
use platbook_criteria::catalog::lists;
use platbook_protocol::Zip;
use serde::de::DeserializeOwned;

use super::Result;

const COMPARABLES_MAX: usize = 100;

/// The parameters that have not been consumed yet.
#[derive(Clone)]
pub(super) struct Params(pub(super) Vec<(String, String)>);

impl<S: Send + Sync> FromRequest<S> for Params {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Params> {
        let lists = [&lists()[..], &["caveat", "without_caveat"]].concat();
        if request.method() != Method::POST {
            return params::query(request.uri(), &lists).map(Params);
        }
        if request.uri().query().is_some() {
            return Err(bad("a POST request takes its parameters in the body, not in the URL"));
        }
        let Document(body) = Document::from_request(request, state).await?;
        params::object(&body, &lists).map(Params)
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

    /// Parses the name of an enum's variant.
    pub(super) fn variant<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>> {
        self.text(name).map(|text| variant(name, &text)).transpose()
    }

    /// Returns the distinct values of a repeated parameter.
    pub(super) fn list(&mut self, name: &str, most: usize) -> Result<Vec<String>> {
        let mut values: Vec<_> = std::iter::from_fn(|| self.text(name)).take(most + 1).collect();
        if values.len() > most {
            return Err(bad(format!("{name}: the limit is {most} values")));
        }
        values.sort();
        values.dedup();
        Ok(values)
    }

    pub(super) fn finish(self) -> Result<()> {
        self.0.first().map_or(Ok(()), |(name, _)| Err(bad(format!("unknown parameter `{name}`"))))
    }
}

pub(super) fn variant<T: DeserializeOwned>(name: &str, text: &str) -> Result<T> {
    let parsed = serde_json::from_value(text.trim().to_lowercase().into());
    parsed.map_err(|error| bad(format!("{name}: {error}").replace("variant", "value")))
}

/// How much of a valuation a response shows.
pub(super) struct View {
    pub(super) reader: Reader,
    /// Whether display and valuation opt-outs are ignored.
    pub(super) is_full: bool,
    pub(super) comparables: usize,
    /// Lists of comma-separated prefixes, each of which narrows the reader's ZIPs. They come from
    /// callers that act for another.
    visible_zips: Vec<String>,
}

impl View {
    pub(super) fn shows_comparables_in(&self, zip: Zip) -> bool {
        let names = |prefixes: &String| prefixes.split(',').any(|it| zip.as_str().starts_with(it));
        self.reader.may_read(&zip) && self.visible_zips.iter().all(names)
    }

    pub(super) fn take(params: &mut Params, reader: Reader, comparables: usize) -> Result<View> {
        let wants_full = params.choice("view", &[("public", false), ("full", true)])?;
        Ok(View {
            is_full: reader.choose(wants_full)? != platbook_server::View::Public,
            reader,
            visible_zips: params.list("visible_zips", 2)?,
            comparables: params.number("comparables", 0..=COMPARABLES_MAX)?.unwrap_or(comparables),
        })
    }
}
