//! The rule for prices, room counts, sizes and years.
//!
//! The general form is `[subject] [comparison] amount [to amount] [unit] [comparison]`. Without a
//! comparison, a price is a maximum, a year or number of stories is exact, and any other quantity
//! is a minimum.

use platbook_criteria::{Measure, PURCHASE_MIN, Range};

use super::amount::Amount;
use super::free_text::{anywhere, described};
use super::parser::{Parser, Proposal};
use super::{Kind, Term};
use crate::condition::{Condition, Tag};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    AtMost,
    Below,
    AtLeast,
    Above,
    About,
    Exactly,
    Between,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Of(Measure),
    Acres,
    PerMonth,
    /// A distance or travel time, which cannot be searched for.
    Distance,
}

const LEADING: [(&str, Comparison); 7] = [
    (
        "max|maximum|up to|upto|at most|no more than|not more than|not over|nothing over|\
         not above|no higher than|not to exceed|not exceeding|within|< =|≤|no newer than|\
         no later than|at or below|at or under",
        Comparison::AtMost,
    ),
    (
        "under|below|less than|less then|fewer than|lower than|cheaper than|smaller than|sub|<|\
         before|pre|prior to|older than|earlier than",
        Comparison::Below,
    ),
    (
        "min|minimum|at least|atleast|no less than|not less than|no fewer than|not under|from|\
         starting at|starting from|> =|≥|since|no older than|not older than|no smaller than",
        Comparison::AtLeast,
    ),
    (
        "over|above|more than|more then|greater than|bigger than|larger than|higher than|>|after|\
         post|newer than|later than",
        Comparison::Above,
    ),
    ("around|about|approximately|approx|roughly|circa|near|close to|~", Comparison::About),
    ("exactly|only|=", Comparison::Exactly),
    ("between|btw|btwn", Comparison::Between),
];
const TRAILING: [(&str, Comparison); 4] = [
    (
        "or less|or under|or below|or fewer|or lower|or cheaper|or smaller|or older|or earlier|\
         or before|and under|and below|and less|and older|max|maximum|tops|at most|budget",
        Comparison::AtMost,
    ),
    (
        "+|plus|or more|or over|or above|or higher|or greater|or bigger|or larger|or newer|\
         or later|or after|and up|& up|and above|and over|and newer|and later|min|minimum|\
         at least|onward",
        Comparison::AtLeast,
    ),
    ("ish|or so", Comparison::About),
    ("exactly|only", Comparison::Exactly),
];
/// Where each part of a range such as `the 500s` starts. It covers 40% of the range.
const PARTS: [(&str, f64); 3] = [("low|early", 0.0), ("mid", 0.3), ("high|upper|late", 0.6)];
/// Words of a comparison that make a plain number a year.
const TEMPORAL: &str = "before|pre|prior|older|earlier|since|after|post|newer|later|circa|onward";
const BEDS: &str = "bed|bedroom|bed room|br|brs|bd|bds|bdr|bdrm|bedrm|bdm|bedroomed";
const BATHS: &str = "bath|bathroom|bath room|ba|bth|bthrm|bathrm|full bath|full bathroom";
const AREA: &str = "sqft|sq ft|sq / ft|sq feet|sq foot|square feet|square foot|square ft|sf|sqf|\
    sft|ft2|ft 2|square footage";
const LOT: &str = "lot|lot size|of land|yard|parcel";
const UNITS: [(&str, Unit); 10] = [
    (BEDS, Unit::Of(Measure::Beds)),
    (BATHS, Unit::Of(Measure::Baths)),
    (AREA, Unit::Of(Measure::Area)),
    ("acre|ac", Unit::Acres),
    ("story|storey|level|floors", Unit::Of(Measure::Stories)),
    ("car|car garage|garage|garage space|stall garage|bay garage", Unit::Of(Measure::Garage)),
    ("/ mo|/ month|/ mth|/ m|per month|per mo|a month|monthly|month|mo|pm|pcm", Unit::PerMonth),
    (
        "/ sqft|/ sq ft|/ sf|per sqft|per sq ft|per sf|per square foot|a square foot|psf",
        Unit::Of(Measure::PricePerSqft),
    ),
    ("build|built", Unit::Of(Measure::Year)),
    ("mile|mi|km|minute|mins|min to|min from|blocks", Unit::Distance),
];
const SUBJECTS: [(&str, Measure); 9] = [
    ("price|priced|price range|budget|cost|costing|asking", Measure::Price),
    ("price per sqft|price per sq ft|price per square foot|$ / sqft|ppsf", Measure::PricePerSqft),
    ("built|build|blt|year built|yr built|year|constructed", Measure::Year),
    ("lot|lot size|lot area", Measure::Lot),
    ("hoa|hoa fee|hoa dues|dues|association fee", Measure::Hoa),
    ("garage for", Measure::Garage),
    (BEDS, Measure::Beds),
    (BATHS, Measure::Baths),
    (AREA, Measure::Area),
];
const SQUARE_FEET_PER_ACRE: f64 = 43_560.0;

/// A quantity as it was typed.
struct Expression {
    subject: Option<Measure>,
    comparison: Option<Comparison>,
    low: Amount,
    high: Option<Amount>,
    unit: Option<Unit>,
    end: usize,
}

impl Parser<'_> {
    pub(super) fn quantity(&self, at: usize) -> Option<Proposal> {
        let (end, term) = self.beds_and_baths(at).or_else(|| {
            let expression = self.expression(at)?;
            Some((expression.end, self.evaluate(at, &expression)?))
        })?;
        // `3bd2ba` is two quantities, but `3bd7x` is an identifier.
        let continues = || self.tokens.number(end).is_some() && self.unit_at(end + 1).is_some();
        (!self.tokens.is_inside_word(end) || continues()).then_some((end, term))
    }

    /// Reads `3/2`, `3x2`, `3b2b` and `3/2/2`, where the third number is garage spaces.
    fn beds_and_baths(&self, at: usize) -> Option<Proposal> {
        let tokens = &self.tokens;
        let count = |at| tokens.number(at).filter(|count| (1.0..10.0).contains(count));
        let beds = count(at)?;
        let second = tokens.find(at + 1, "/|x|b|b /")?;
        let mut counts = vec![(Measure::Beds, beds), (Measure::Baths, count(second)? * 100.0)];
        let mut end = tokens.skip(second + 1, "b|ba|bath");
        if let Some(spaces) = tokens.find(end, "/").and_then(count) {
            counts.push((Measure::Garage, spaces));
            end += 2;
        }
        if tokens.is(end, BEDS) || tokens.is(tokens.skip(end, "-|of an"), "acre|ac|million") {
            return None;
        }
        let terms = counts.into_iter().map(|(of, min)| range_term(of, Some(min as u64), None));
        let term = terms.reduce(|mut all, next| {
            all.label = format!("{}, {}", all.label, next.label);
            all.params.extend(next.params);
            all.map(|first| Condition::All([first].into_iter().chain(next.condition).collect()))
        });
        Some((end, term?))
    }

    fn unit_at(&self, at: usize) -> Option<(usize, Unit)> {
        self.tokens.find_in(self.tokens.skip(at, "-"), &UNITS)
    }

    /// Returns the unit that follows an amount, if it suits the amount: `500k garage` has none.
    fn unit_of(&self, amount: Amount, at: usize) -> Option<(usize, Unit)> {
        self.unit_at(at).filter(|(end, unit)| match unit {
            Unit::PerMonth | Unit::Of(Measure::PricePerSqft) => true,
            Unit::Of(Measure::Area) => !amount.has_currency && amount.value >= 50.0,
            Unit::Of(Measure::Year) => {
                is_year(amount)
                    && self.tokens.number(self.tokens.skip(*end, "in")).is_none()
                    && !self.tokens.is(*end, TEMPORAL)
            }
            Unit::Acres => !amount.is_money() && amount.value < 10_000.0,
            _ => !amount.is_money() && amount.value < 100.0,
        })
    }

    fn expression(&self, mut at: usize) -> Option<Expression> {
        let tokens = &self.tokens;
        let mut subject = None;
        let mut comparison = None;
        for _ in 0..2 {
            if let (None, Some((end, found))) = (subject, tokens.find_in(at, &SUBJECTS)) {
                subject = Some(found);
                let is_compared = tokens.find_in(end, &LEADING).is_some();
                at = if is_compared { end } else { tokens.skip(end, "of|is|in|in the|at") };
            } else if let (None, Some((end, found))) = (comparison, tokens.find_in(at, &LEADING)) {
                comparison = Some(found);
                at = tokens.skip(end, "of|the|-");
            }
        }
        let part = tokens.find_in(at, &PARTS);
        let low = Amount::read(tokens, part.map_or(at, |(end, _)| tokens.skip(end, "-")))?;
        let mut found =
            Expression { subject, comparison, low, high: None, unit: None, end: low.end };
        self.read_decade(&mut found);
        if let Some((_, offset)) = part {
            let high = found.high.as_mut()?;
            let width = high.value + 1.0 - found.low.value;
            found.low.value += offset * width;
            high.value = found.low.value + 0.4 * width - 1.0;
        }
        self.read_unit(&mut found);
        self.read_upper_bound(&mut found);
        self.read_trailing_comparison(&mut found);
        self.read_unit(&mut found);
        self.read_trailing_comparison(&mut found);
        if matches!(found.unit, Some(Unit::Acres | Unit::Of(Measure::Area)))
            && let Some(end) = tokens.find(found.end, LOT)
            && !self.starts_lot_size(end)
        {
            found.subject = Some(Measure::Lot);
            found.end = end;
            self.read_trailing_comparison(&mut found);
        } else if low.value < 2_000.0 && low.has_currency && tokens.is(found.end, "hoa") {
            found.subject = Some(Measure::Hoa);
            found.end = tokens.skip(found.end + 1, "fee|dues");
        }
        Some(found)
    }

    /// Returns whether a size follows, as after the `lot` in `2000 sqft lot over 1 acre`.
    fn starts_lot_size(&self, at: usize) -> bool {
        let start = self.tokens.find(at, "over|under|of");
        start.and_then(|at| Amount::read(&self.tokens, at)).is_some_and(|size| !size.is_money())
    }

    /// Reads the `s` of `1920s`, `70s` and `$500s`.
    fn read_decade(&self, found: &mut Expression) {
        let low = &mut found.low;
        let typed = self.tokens.source(low.end - 1, low.end + 1);
        if self.tokens.text(low.end) != "s" || typed.contains(' ') || low.value % 10.0 != 0.0 {
            return;
        }
        let mut width = 9.0;
        if low.value < 100.0 {
            low.value += 1_900.0;
        } else if low.value < 1_000.0 || low.multiplier > 1.0 {
            low.value *= 1e3 / low.multiplier;
            low.has_currency = true;
            width = 99_999.0;
        } else if low.value == 1_800.0 {
            width = 99.0;
        }
        found.end += 1;
        if !matches!(found.comparison, Some(Comparison::Below | Comparison::Above)) {
            found.high = Some(Amount { value: low.value + width, ..*low });
        }
    }

    fn read_unit(&self, found: &mut Expression) {
        if let (None, Some((end, unit))) = (found.unit, self.unit_of(found.low, found.end)) {
            // In `beds 3 baths 2`, the word after the number is the next subject.
            let is_subject = matches!(found.subject, Some(Measure::Beds | Measure::Baths))
                && self.tokens.number(end).is_some();
            if !is_subject {
                found.unit = Some(unit);
                found.end = end;
            }
        }
    }

    fn read_upper_bound(&self, found: &mut Expression) -> Option<()> {
        let tokens = &self.tokens;
        let is_between = found.comparison == Some(Comparison::Between);
        let separators = if is_between { "and|&|-|to" } else { "-|to|thru|through|or|/" };
        let high = Amount::read(tokens, tokens.find(found.end, separators)?)?;
        let unit = self.unit_of(high, high.end);
        let mut low = found.low;
        if low.multiplier == 1.0 && low.value < 1_000.0 && high.is_money() && found.unit.is_none() {
            // The multiplier applies to both ends of `400-600k`; `800-1.2m` starts at 800k.
            let scaled = [high.multiplier, high.multiplier / 1e3].map(|by| low.value * by);
            low.value = scaled.into_iter().find(|value| *value <= high.value)?;
        }
        let is_same_unit = found.unit.is_none() || found.unit == unit.map(|(_, unit)| unit);
        if is_same_unit && low.value <= high.value {
            found.low = low;
            found.high = Some(high);
            found.unit = unit.map(|(_, unit)| unit);
            found.end = unit.map_or(high.end, |(end, _)| end);
        }
        Some(())
    }

    fn read_trailing_comparison(&self, found: &mut Expression) {
        let tokens = &self.tokens;
        let start = tokens.skip(found.end, "-");
        let Some((end, comparison)) = tokens.find_in(start, &TRAILING) else { return };
        // In `3 beds max 600k`, the comparison belongs to the next amount.
        let next = Amount::read(tokens, tokens.skip(end, "of|is|price|budget|rent"));
        let is_open_price = found.low.is_money()
            && found.comparison.is_none()
            && comparison == Comparison::AtMost
            && !next.is_some_and(Amount::is_money);
        let is_leading = tokens.is(end, "than|to")
            || next.is_some() && !tokens.is(start, "+|plus|or|and up|ish") && !is_open_price;
        if !is_leading {
            found.comparison = found.comparison.or(Some(comparison));
            found.end = end;
        }
    }

    /// Determines the measure from the unit, the subject or the size of the number.
    fn measure(&self, at: usize, found: &Expression) -> Option<Measure> {
        let Expression { subject, comparison, low, high, unit, end } = *found;
        let top = high.unwrap_or(low);
        let is_money = low.is_money() || top.is_money();
        let mentions = |words| (at..end).any(|at| self.tokens.is(at, words));
        let measure = match (subject, unit) {
            (Some(Measure::Lot), Some(Unit::Of(Measure::Area))) | (_, Some(Unit::Acres)) => {
                Measure::Lot
            }
            (Some(Measure::Hoa), Some(Unit::PerMonth)) => Measure::Hoa,
            (_, Some(Unit::PerMonth)) if is_money || top.value >= 100.0 => Measure::Price,
            (_, Some(Unit::Of(measure))) => measure,
            (_, Some(_)) => return None,
            (Some(Measure::Lot), _) if is_money || comparison.is_none() => return None,
            (Some(Measure::Beds | Measure::Baths), _) if top.value >= 100.0 => return None,
            (Some(Measure::Area), _) if is_money || self.tokens.is(at, "sf") => return None,
            (Some(Measure::Hoa), _) if top.value >= 10_000.0 => return None,
            (Some(Measure::Year), _) if !is_year(low) => return None,
            (Some(subject), None) => subject,
            (None, None) if is_money => Measure::Price,
            (None, None) if mentions(TEMPORAL) => return is_year(low).then_some(Measure::Year),
            (None, None) => return self.measure_of_plain_number(at, found),
        };
        subject.is_none_or(|subject| subject == measure).then_some(measure)
    }

    fn measure_of_plain_number(&self, at: usize, found: &Expression) -> Option<Measure> {
        let tokens = &self.tokens;
        let top = found.high.unwrap_or(found.low);
        let is_limit = found.comparison.is_some()
            && !tokens.is(at, "around|near|close|within|from|only|between")
            && !tokens.is(found.end - 1, "only|+");
        let is_bare = found.comparison.is_none() && found.high.is_none();
        if is_year(found.low) && is_year(top) && !is_limit && !self.options.is_rental {
            return (!is_bare).then_some(Measure::Year);
        }
        // ZIP codes, house numbers and MLS numbers are plain numbers too.
        let number = (at..found.end).find(|at| tokens.number(*at).is_some()).unwrap_or(at);
        let is_price = if is_limit {
            top.value >= 100.0 || top.value.fract() > 0.0
        } else if self.is_known_zip(number) || self.numbered_address(number, false).is_some() {
            false
        } else if is_bare {
            (top.value >= 100_000.0 || self.options.is_rental && top.value >= 500.0)
                && top.value % 50.0 == 0.0
                && self.vocabulary.lacks(&anywhere(tokens.text(at)))
        } else {
            found.low.value >= 100.0 && found.low.value % 25.0 == 0.0
        };
        is_price.then_some(Measure::Price)
    }

    fn evaluate(&self, at: usize, found: &Expression) -> Option<Term> {
        let typed = self.tokens.source(at, found.end);
        if found.unit == Some(Unit::Distance) {
            return Some(Term::new(Kind::Ignored, typed, None));
        }
        let of = self.measure(at, found)?;
        let is_monthly = of == Measure::Price && found.unit == Some(Unit::PerMonth);
        let is_purchase = of == Measure::Price && !is_monthly && !self.options.is_rental;
        let top = found.high.unwrap_or(found.low);
        let factor = match top.value {
            _ if found.unit == Some(Unit::Acres) => SQUARE_FEET_PER_ACRE,
            // Buyers write `under 1.2` and `under 600` for millions and thousands.
            ..10.0 if is_purchase => 1e6,
            ..1_000.0 if is_purchase && !top.has_currency && !found.low.has_currency => 1e3,
            _ => of.scale() as f64,
        };
        let scaled = |amount: Amount| (amount.value * factor).round() as u64;
        let (min, max) = match found.high {
            Some(high) => (Some(scaled(found.low)), Some(scaled(high))),
            None => bounds(of, found.comparison, scaled(found.low)),
        };
        let mut term = range_term(of, min, max);
        if is_monthly {
            term.label += "/mo";
            term = term.map(|price| price.and(Tag::Market.is("lease"))).with("market", "lease");
        } else if is_purchase && max >= Some(PURCHASE_MIN) {
            term = term.map(|price| price.and(Tag::Market.is("lease").negated()));
            term = term.with("market", "sale").with("market", "land");
        } else if matches!(of, Measure::Garage | Measure::Stories) {
            let is_unknown = Condition::range(of, Some(0), None).negated();
            term = term.map(|counted| counted.or(described(typed).and(is_unknown)));
        }
        Some(term)
    }
}

fn is_year(amount: Amount) -> bool {
    !amount.is_money() && (1_700.0..=2_099.0).contains(&amount.value)
}

/// Returns inclusive bounds. `Under 600k` includes 600k, but `more than 3 beds` excludes 3.
fn bounds(of: Measure, comparison: Option<Comparison>, value: u64) -> (Option<u64>, Option<u64>) {
    let is_money = matches!(of, Measure::Price | Measure::PricePerSqft | Measure::Hoa);
    let (step, tolerance) = match of {
        _ if is_money => (0, value / 10),
        Measure::Area | Measure::Lot => (0, value / 10),
        Measure::Baths | Measure::Stories => (25, 0),
        Measure::Year => (1, 5),
        _ => (1, 0),
    };
    let default = match of {
        _ if is_money => Comparison::AtMost,
        Measure::Year | Measure::Stories => Comparison::Exactly,
        _ if value == 0 => Comparison::Exactly,
        _ => Comparison::AtLeast,
    };
    match comparison.unwrap_or(default) {
        Comparison::AtMost => (None, Some(value)),
        Comparison::Below => (None, Some(value.saturating_sub(step))),
        Comparison::AtLeast | Comparison::Between => (Some(value), None),
        Comparison::Above => (Some(value.saturating_add(step)), None),
        Comparison::About => {
            (Some(value.saturating_sub(tolerance)), Some(value.saturating_add(tolerance)))
        }
        Comparison::Exactly => (Some(value), Some(value)),
    }
}

/// Builds the term for a range of scaled values, with its caption and parameters.
pub(super) fn range_term(of: Measure, min: Option<u64>, max: Option<u64>) -> Term {
    let unscaled = |value: u64| (value as f64 / of.scale() as f64).to_string();
    let (currency, unit) = match of {
        Measure::Price => ("$", ""),
        Measure::PricePerSqft => ("$", " per sq ft"),
        Measure::Hoa => ("$", " HOA fee"),
        Measure::Beds => ("", " beds"),
        Measure::Baths => ("", " baths"),
        Measure::Area => ("", " sq ft"),
        Measure::Lot => ("", " sq ft lot"),
        Measure::Stories => ("", " stories"),
        Measure::Garage => ("", " garage spaces"),
        _ => ("", ""),
    };
    let show = |value: u64| {
        let mut digits = unscaled(value);
        if of.scale() == 1 && of != Measure::Year {
            (1..digits.len()).rev().skip(2).step_by(3).for_each(|at| digits.insert(at, ','));
        }
        format!("{currency}{digits}")
    };
    let range = match (min.map(show), max.map(show)) {
        (Some(min), Some(max)) if min == max => min,
        (Some(min), Some(max)) => format!("{min}–{max}"),
        (None, Some(max)) if of == Measure::Year => format!("{max} or earlier"),
        (None, Some(max)) => format!("Up to {max}"),
        (min, None) => format!("{}+", min.unwrap_or_default()),
    };
    let label = match of {
        Measure::Year => format!("Built {range}"),
        _ if max == Some(of.scale()) => {
            format!("{range}{}", unit.replace("ies", "y").trim_end_matches('s'))
        }
        _ => format!("{range}{unit}"),
    };
    let mut term = Term::new(Kind::Range, label, Condition::Range(Range { of, min, max }));
    for (side, bound) in [("min", min), ("max", max)] {
        term.params.extend(bound.map(|bound| (format!("{side}_{}", of.name()), unscaled(bound))));
    }
    term
}
