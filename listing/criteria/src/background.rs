//! The conditions on where a listing comes from and on what has happened to it.
//!
//! They need a listing's ID and the date, which [`Filter::matches`](crate::Filter::matches) is not
//! given. Every service that takes a `Filter` takes these too.

use platbook_api::ApiError;
use platbook_listing::history::History;
use platbook_listing::provenance::{origin_key, sources};
use platbook_listing::{Date, Field, Listing};
use platbook_protocol::TimeMs;

use crate::strategy::activity::{Activity, ActivityFilter};
use crate::{bad, value};

/// The maximum number of values of `source` and of `office`.
pub(crate) const NAMES_MAX: usize = 200;
/// The longest period that a condition distinguishes, in days.
pub const DAYS_MAX: u32 = 36_500;

/// Conditions that a listing must all satisfy. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Background {
    /// Accepted sources, normalized with [`origin_key`].
    pub sources: Vec<String>,
    /// Accepted listing offices, normalized likewise.
    pub offices: Vec<String>,
    /// The greatest age of a closing.
    pub sold_within_days: Option<u32>,
    /// The conditions on the time on the market, the cuts and a return.
    pub activity: ActivityFilter,
}

/// Returns the normalized names of a listing's sources and of its office.
pub fn origin(id: &str, listing: &Listing<'_>) -> (Vec<String>, Option<String>) {
    let sources = sources(id, listing).iter().map(|name| origin_key(name)).collect();
    (sources, listing.text(Field::ListOfficeName).map(|name| origin_key(&name)))
}

fn add_name(keys: &mut Vec<String>, name: &str, text: &str) -> Result<(), ApiError> {
    let key = origin_key(text);
    if key.is_empty() {
        return Err(bad(format!("{name}: expected at least one letter or digit")));
    }
    if keys.len() == NAMES_MAX {
        return Err(bad(format!("{name}: the limit is {NAMES_MAX} values")));
    }
    keys.push(key);
    Ok(())
}

impl Background {
    /// Parses and removes the conditions from `pairs`, leaving all other parameters.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid or a minimum exceeds its maximum.
    pub fn take(pairs: &mut Vec<(String, String)>) -> Result<Background, ApiError> {
        let mut found = Background { activity: ActivityFilter::take(pairs)?, ..Self::default() };
        for (name, text) in std::mem::take(pairs) {
            match name.as_str() {
                "source" => add_name(&mut found.sources, &name, &text)?,
                "office" => add_name(&mut found.offices, &name, &text)?,
                "sold_within_days" => found.sold_within_days = Some(value(&name, &text)?),
                _ => pairs.push((name, text)),
            }
        }
        if found.sold_within_days > Some(DAYS_MAX) {
            return Err(bad(format!("sold_within_days: the limit is {DAYS_MAX}")));
        }
        Ok(found)
    }

    /// Returns whether there is no condition.
    pub fn is_empty(&self) -> bool {
        *self == Background::default()
    }

    /// Returns whether the result of [`Background::matches`] depends on `stored_at`.
    pub fn needs_storage_time(&self, listing: &Listing<'_>) -> bool {
        self.activity.days().is_some() && platbook_listing::events::needs_storage_time(listing)
    }

    /// Returns whether a listing meets the conditions on its source and its office.
    pub fn accepts_origin(&self, id: &str, listing: &Listing<'_>) -> bool {
        if self.sources.is_empty() && self.offices.is_empty() {
            return true;
        }
        let (sources, office) = origin(id, listing);
        (self.sources.is_empty() || sources.iter().any(|key| self.sources.contains(key)))
            && (self.offices.is_empty() || office.is_some_and(|key| self.offices.contains(&key)))
    }

    /// Returns whether a listing that was written at `stored_at` meets every condition `today`.
    pub fn matches(
        &self,
        id: &str,
        listing: &Listing<'_>,
        stored_at: Option<TimeMs>,
        today: Date,
    ) -> bool {
        if self.is_empty() {
            return true;
        }
        let History { cuts, has_returned: back_on_market, .. } = History::of(listing);
        let days_on_market = listing.time_on_market(stored_at).and_then(|time| time.days(today));
        let age = listing.closed_on().and_then(|day| u32::try_from(today.0 - day.0).ok());
        self.activity.accepts(Activity { days_on_market, cuts, back_on_market })
            && self.sold_within_days.is_none_or(|days| age.is_some_and(|age| age <= days))
            && self.accepts_origin(id, listing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(query: &str) -> Result<Background, ApiError> {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        Background::take(&mut pairs.map(|(name, text)| (name.into(), text.into())).collect())
    }

    #[test]
    fn conditions_apply_to_the_origin_and_to_the_observed_history() {
        // Day 20,000 is 2024-10-04.
        let offer = r#"{"Status":"Active","ListPrice":9,"DaysOnMarket":14,"Source":"Metro MLS",
            "ListOfficeName":"Peña & Co.","@platbook.history":{"cuts":2}}"#;
        let sale =
            r#"{"Status":"Sold","CloseDate":"2024-09-24","@platbook.history":{"returns":1}}"#;
        let two_days_ago = Some(TimeMs(19_998 * 86_400_000));
        for (body, matching, other) in [
            (offer, "source=coast&source=metro-mls", "source=metro"),
            (offer, "office=PENA CO", "office=Pena&source=metromls"),
            (offer, "min_days_on_market=16", "min_days_on_market=17"),
            (offer, "max_days_on_market=16", "max_days_on_market=15"),
            (offer, "min_cuts=2", "min_cuts=3"),
            (offer, "back_on_market=false", "back_on_market=true"),
            (offer, "min_cuts=0", "sold_within_days=9999"),
            (sale, "sold_within_days=10&back_on_market=true", "sold_within_days=9"),
        ] {
            let listing = platbook_listing::read(body.as_bytes());
            let matches =
                |query| take(query).unwrap().matches("7", &listing, two_days_ago, Date(20_000));
            assert!(matches(matching) && !matches(other), "{matching}, {other}");
        }
    }

    #[test]
    fn invalid_conditions_are_rejected() {
        for query in ["source=", "office=-", "sold_within_days=36501", "min_cuts=-1"] {
            assert!(take(query).is_err(), "{query}");
        }
    }
}
