//! Rules for the dates of listing and closing.

use platbook_client::TimeMs;
use platbook_criteria::Measure;
use platbook_listing::Date;

use super::amount::Amount;
use super::parser::{Parser, Proposal};
use super::{Kind, Term};
use crate::closing;
use crate::condition::{Condition, Tag};

const DAY_MS: u64 = 86_400_000;
const PERIOD_DAYS: [(&str, f64); 5] = [
    ("hour", 1.0 / 24.0),
    ("day|today|yesterday", 1.0),
    ("week", 7.0),
    ("month", 30.0),
    ("year", 365.0),
];

impl Parser<'_> {
    /// Reads `listed in the last 10 days` or `new this week`. Most feeds give no time of day, so
    /// the period starts at midnight UTC. A relative period has no equivalent parameter.
    pub(super) fn listed_within(&self, at: usize) -> Option<Proposal> {
        let (end, days) = self.period(self.tokens.find(at, "listed|added|new|new listing")?)?;
        let since = (self.options.now_ms / DAY_MS).saturating_sub(days) * DAY_MS;
        let label = format!("Listed within {days} day{}", if days == 1 { "" } else { "s" });
        Some((
            end,
            Term::new(Kind::Range, label, Condition::range(Measure::Listed, Some(since), None)),
        ))
    }

    /// Reads `sold in 2014` or `sold in the last 90 days`. If the index has only closing years,
    /// a period is widened to calendar years, which the label states.
    pub(super) fn closed_in(&self, at: usize) -> Option<Proposal> {
        // In `sold in Kent last 6 months`, a place separates the period from its verb.
        let detached = || {
            let start = self.tokens.skip(self.tokens.skip(at, "in|within"), "the");
            let is_sold = (0..at).any(|before| self.tokens.is(before, "sold|closed"));
            (is_sold && self.tokens.is(start, "last|past|this")).then_some(at)
        };
        let start = self.tokens.find(at, "sold|closed").or_else(detached)?;
        let (end, first, last) = self.closing_years(start)?;
        // Two statuses would be alternatives, but a detached period narrows the earlier `sold`.
        let kind = if detached().is_some() { Kind::Range } else { Kind::Status };
        if !self.options.has_only_closing_years
            && self.tokens.find(start, "this year|last year").is_none()
            && let Some((_, days)) = self.period(start).filter(|period| period.0 == end)
        {
            let days = days.min(closing::DAYS_MAX);
            let label = format!("Sold within {days} day{}", if days == 1 { "" } else { "s" });
            let term = Term::new(kind, label, closing::within(days, self.options.now_ms));
            return Some((end, term.with("status", "Closed").with("sold_within_days", days)));
        }
        let label = match first == last {
            true => format!("Sold in {last}"),
            false => format!("Sold in {first}–{last}"),
        };
        let years = Tag::ClosedIn.any_of((first..=last).map(|year| year.to_string()));
        Some((end, Term::new(kind, label, years).with("status", "Closed")))
    }

    /// Returns the end of a year or period, and its first and last year.
    fn closing_years(&self, at: usize) -> Option<(usize, u16, u16)> {
        let tokens = &self.tokens;
        let year_at = tokens.skip(at, "in");
        if tokens.is_digits(year_at, 4) {
            let year = tokens.text(year_at).parse().ok()?;
            // In `sold 2000 sqft` and `sold 2015 Main St`, the number is not a year.
            let is_other = self.quantity(year_at).is_some_and(|(end, _)| end > year_at + 1)
                || self.numbered_address(year_at, false).is_some();
            let is_year = year_at > at || (1900..=2100).contains(&year) && !is_other;
            return is_year.then_some((year_at + 1, year, year));
        }
        let year_before = |days: u64| {
            let date = Date::of(TimeMs(self.options.now_ms.saturating_sub(days * DAY_MS)));
            date.to_string().get(..4)?.parse::<u16>().ok()
        };
        let current = year_before(0)?;
        if let Some(end) = tokens.find(at, "this year") {
            return Some((end, current, current));
        }
        if let Some(end) = tokens.find(at, "last year") {
            return Some((end, current - 1, current - 1));
        }
        let (end, days) = self.period(at)?;
        Some((end, year_before(days.min(closing::DAYS_MAX))?, current))
    }

    /// Reads `in the last 10 days`, and returns its end and its length in days.
    fn period(&self, at: usize) -> Option<(usize, u64)> {
        let tokens = &self.tokens;
        let start = tokens.skip(tokens.skip(at, "in|within"), "the|a");
        let count = tokens.skip(start, "last|past|this");
        let amount = Amount::read(tokens, count);
        let (end, days) =
            tokens.find_in(amount.map_or(count, |amount| amount.end), &PERIOD_DAYS)?;
        Some((end, (days * amount.map_or(1.0, |amount| amount.value)).ceil() as u64))
    }
}
