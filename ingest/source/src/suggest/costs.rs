//! Finds the association fees and the property tax, and the periods of those and of a rent.
//!
//! A period in the name of a column outranks a column of periods, which then says only how often
//! the amount is billed. A period within a value needs no entry, because a mapping always reads it.

use platbook_listing::names::contains_any;
use platbook_listing::statistics::upper_median;
use platbook_listing::{Field, Frequency, value};

use super::draft::{line, location};
use super::fields::{Choices, candidates, choose, guess};
use super::profile::{Column, Profile};
use super::words::{Words, is_in};
use crate::object::{Pointer, quoted};
use crate::period::{self, FEES, UNCLEAR};

/// Besides `hoa`, the words that make a `fee` that of an association.
const ASSOCIATIONS: &str =
    "condo condominium maintenance maint poa coa strata homeowner homeowners community coop";
/// The names that mean an association's fee without saying so.
const CHARGES: &str = "dues|commoncharge";
/// Words that state a period which has several meanings, or no name.
const UNCLEAR_PERIODS: &str = "bi biannual biannually biyearly biennial biennially triannual \
    trimester every installment instalment";
const TAXES: &str = "tax taxes";
/// Words that do not change the meaning of an amount's name.
const NEUTRAL: &str = "amount total approx price usd per current cost value 1 property";
const TAX_WORDS: &str = "real estate re prop gross bill";
/// Words that name a period whatever the values are, and words that do so if the values agree.
const PERIOD_NAMES: &str = "frequency freq frq period cycle interval schedule";
const BILLING_NAMES: &str = "paid pay payment pmt payable term terms per basis billing billed due";
/// A lower tax per year is a rate or a code, and a higher one is an assessed value.
const TAX_PER_YEAR: std::ops::Range<f64> = 100.0..60_000.0;

/// The periods that no entry of `[fields]` can express.
#[derive(Default)]
pub(super) struct Periods<'a> {
    /// The fields that hold the periods of fees and rents, with the period that the amount's name
    /// states.
    named: Vec<(Field, &'static str)>,
    tax: Option<TaxPeriod<'a>>,
}

enum TaxPeriod<'a> {
    Named(Frequency),
    Column(&'a Column),
}

impl Periods<'_> {
    /// Returns the entries of `[constants]`.
    pub(super) fn constants(&self) -> impl Iterator<Item = String> {
        self.named.iter().map(|(field, period)| {
            let comment = match *period {
                UNCLEAR => "guess: the fee is unknown until its period is written here",
                _ => "guess: from the column's name",
            };
            line(&format!("{} = \"{period}\"", field.name()), comment)
        })
    }

    /// Returns whether a constant gives the period of the rent.
    pub(super) fn has_rent(&self) -> bool {
        self.named.iter().any(|(field, _)| *field == Field::LeaseAmountFrequency)
    }

    /// Returns the entry of `[periods]`.
    pub(super) fn tax(&self) -> Option<String> {
        let period = match self.tax.as_ref()? {
            TaxPeriod::Named(period) => quoted(period.name()),
            TaxPeriod::Column(column) => location(&[column], false),
        };
        Some(line(&format!("TaxAnnualAmount = {period}"), "guess: the period of the amount"))
    }
}

/// Returns the words of a name. In `hoa/fee`, the parent is one of them.
fn words(column: &Column) -> Words {
    let own = Words::of(column.pointer.name());
    if own.has_any("hoa tax taxes") {
        return own;
    }
    let path = &column.pointer.0;
    Words::of(&path[path.len().saturating_sub(2)..].join(" "))
}

/// Returns the period that a name states, if the name has no other words than the `known` ones.
fn named_period(words: &Words, known: &[&str]) -> Option<Option<Frequency>> {
    let is_year = |word: &str| matches!(word.parse(), Ok(1990..2100));
    let is_known = |word: &&str| {
        is_in(NEUTRAL, word) || is_year(word) || known.iter().any(|list| is_in(list, word))
    };
    let rest = words.iter().filter(|word| !is_known(word)).collect::<Vec<_>>().join(" ");
    // A single letter is a code only in a column of periods.
    if rest.is_empty() {
        Some(None)
    } else {
        period::parse(&rest).filter(|_| rest.len() > 1).map(Some)
    }
}

/// Returns the median of the positive amounts in a column, if most of its values are amounts.
fn typical_amount(column: &Column) -> Option<f64> {
    let amounts: Vec<f64> =
        column.examples.iter().filter_map(|text| period::amount(text)).collect();
    let is_flag = column.share(|text| value::boolean(&quoted(text)).is_ok()) == 1.0;
    if amounts.len() * 2 <= column.examples.len() || is_flag {
        return None;
    }
    upper_median(&mut amounts.into_iter().filter(|amount| *amount > 0.0).collect::<Vec<_>>())
}

/// Returns which of the [`FEES`] a name is about.
fn ordinal(words: &Words) -> usize {
    ["2 second", "3 third"].iter().position(|marks| words.has_any(marks)).map_or(0, |at| at + 1)
}

fn is_about_fee(words: &Words) -> bool {
    words.has_any("hoa") || words.has_any(ASSOCIATIONS) && words.has_any("fee")
}

/// Returns the name of the period that a column's name states, if that is the name of a fee.
fn fee_name(column: &Column) -> Option<Option<&'static str>> {
    let words = words(column);
    if !is_about_fee(&words) && !contains_any(column.pointer.name(), CHARGES) {
        return None;
    }
    let known = ["hoa fee 2 3 second third assessment common charge charges", ASSOCIATIONS];
    match named_period(&words, &known) {
        Some(period) => Some(period.map(Frequency::name)),
        // Left unmapped, the fee would pass for none at all.
        None => words.has_any(UNCLEAR_PERIODS).then_some(Some(UNCLEAR)),
    }
}

/// Returns the kind of association that a name states, unless that is the usual one of homeowners.
fn association(words: &Words) -> Option<usize> {
    [
        "condo condominium",
        "maintenance maint",
        "poa",
        "coa",
        "strata",
        "community",
        "coop",
        "common",
    ]
    .iter()
    .position(|names| words.has_any(names))
}

/// Returns whether a fee is owed besides the chosen ones, as `Condo Fee` is besides `HOA Fee`.
/// Another column about the same association, or with the same amounts, only restates a fee.
fn is_further_fee(column: &Column, choices: &Choices<'_>) -> bool {
    let amounts =
        |column: &Column| Vec::from_iter(column.examples.iter().map(|text| period::amount(text)));
    let fields = FEES.iter().map(|one| one.0).chain([Field::AssociationFeeMonthly]);
    let own = words(column);
    !own.has_any("total")
        && fields.filter_map(|field| choices.get(&field)).all(|chosen| {
            let other = words(chosen.column);
            association(&own) != association(&other)
                && !other.has_any("total")
                && amounts(column) != amounts(chosen.column)
        })
}

/// Returns the fees and the tax that only a mapping would read, with their columns.
pub(super) fn guessed(profile: &Profile) -> Vec<(Field, Pointer)> {
    let mut choices = choose(profile);
    complete(profile, &mut choices);
    let fields = FEES.iter().map(|one| one.0).chain([Field::TaxAnnualAmount]);
    let found = fields.filter_map(|field| Some((field, choices.get(&field)?)));
    let found = found.filter(|(_, one)| one.is_guess && typical_amount(one.column).is_some());
    found.map(|(field, one)| (field, one.column.pointer.clone())).collect()
}

/// Finds a rent whose name states its period, and returns that unless it is a month.
fn rent_period<'a>(free: &[&'a Column], choices: &mut Choices<'a>) -> Option<Frequency> {
    let stated = |column: &Column| {
        let words = Words::of(column.pointer.name());
        let is_rent = words.has_any("rent") && typical_amount(column).is_some();
        named_period(&words, &["rent list lease"]).filter(|_| is_rent)?
    };
    let prices = [Field::ListPrice, Field::CurrentPrice, Field::ClosePrice];
    // Beside a price, a rent is the income of a home for sale.
    if prices.iter().any(|field| choices.contains_key(field)) {
        return None;
    }
    let chosen = choices.get(&Field::LeaseAmount).map(|choice| choice.column);
    let column = chosen.or_else(|| free.iter().copied().find(|one| stated(one).is_some()))?;
    choices.entry(Field::LeaseAmount).or_insert_with(|| guess(column));
    stated(column).filter(|period| *period != Frequency::Monthly)
}

fn tax_name(column: &Column) -> Option<Option<Frequency>> {
    let words = words(column);
    let period = named_period(&words, &[TAXES, TAX_WORDS]).filter(|_| words.has_any(TAXES))?;
    // `Tax Year` is the year of the assessment, and `Tax Value` is its result.
    let is_year =
        words.has_any("year") && column.share(|text| matches!(text.parse(), Ok(1990..2100))) > 0.9;
    let payments = f64::from(period.map_or(Some(1), Frequency::per_year)?);
    let amount = typical_amount(column)?;
    let has_own_period = column.share(|text| period::split(text).is_some()) > 0.5;
    let is_plausible = has_own_period || TAX_PER_YEAR.contains(&(amount * payments));
    (is_plausible && !is_year && !words.has_any("value")).then_some(period)
}

/// Finds the column with the periods of an `amount`. `is_about` tests the subject of its name.
fn period_column<'a>(
    profile: &'a Profile,
    amount: &Column,
    is_about: impl Fn(&Words) -> bool,
) -> Option<&'a Column> {
    let at = profile.columns.iter().position(|column| column.pointer == amount.pointer)?;
    let is_period = |(other, column): &(usize, &Column)| {
        let words = words(column);
        let is_bare =
            words.iter().all(|word| is_in(PERIOD_NAMES, word) || is_in(BILLING_NAMES, word));
        let is_related = is_about(&words) || is_bare && *other == at + 1;
        // `Tax Period` may be a year or a range of dates, which is not the period of the amount.
        let is_dated = column.share(|text| text.matches(char::is_numeric).count() > 3) > 0.5;
        let is_readable = column.share(|text| period::parse(text).is_some()) > 0.5;
        let is_spelled = is_readable && column.share(|text| text.len() > 2) > 0.5;
        let is_foreign = words.has_any("rent rental lease tax taxes hoa fee insurance");
        is_related && words.has_any(PERIOD_NAMES) && !is_dated
            || is_related && (is_spelled || is_readable && words.has_any(BILLING_NAMES))
            || *other == at + 1 && is_spelled && !is_foreign
    };
    let found = profile.columns.iter().enumerate().filter(|(other, _)| *other != at);
    found.filter(is_period).min_by_key(|(other, _)| other.abs_diff(at)).map(|one| one.1)
}

/// Adds the columns that state the periods of the chosen fees.
pub(super) fn add_fee_periods<'a>(profile: &'a Profile, choices: &mut Choices<'a>) {
    for (fee, period) in FEES {
        let Some(amount) = choices.get(&fee).filter(|_| !choices.contains_key(&period)) else {
            continue;
        };
        let own = words(amount.column);
        let others = FEES.iter().filter(|one| one.0 != fee).filter_map(|one| choices.get(&one.0));
        let others: Vec<_> = others.map(|other| association(&words(other.column))).collect();
        let is_about = |words: &Words| {
            let kind = association(words);
            let is_own = kind == association(&own);
            // `Condo Fee Frequency` belongs to `Condo Fee`, whichever of the fees that is.
            (words.has_any("hoa fee") || is_own && kind.is_some())
                && !words.has_any("rent lease land")
                && ordinal(words) == ordinal(&own)
                && (is_own || ordinal(words) > 0 || !others.contains(&kind))
        };
        if let Some(column) = period_column(profile, amount.column, is_about) {
            // Next to a fee, `Payment Period` is not that of a rent.
            choices.retain(|_, other| !other.is_guess || other.column.pointer != column.pointer);
            choices.insert(period, guess(column));
        }
    }
}

/// Adds the costs that only their periods kept from being recognized, and returns those periods.
pub(super) fn complete<'a>(profile: &'a Profile, choices: &mut Choices<'a>) -> Periods<'a> {
    let mut periods = Periods::default();
    let mut free: Vec<_> = candidates(profile).into_iter().map(|one| one.0).collect();
    free.retain(|column| choices.values().all(|choice| choice.column.pointer != column.pointer));
    for (at, (fee, field)) in FEES.into_iter().enumerate() {
        // A monthly column restates the first fee.
        if choices.contains_key(&fee)
            || at == 0 && choices.contains_key(&Field::AssociationFeeMonthly)
        {
            continue;
        }
        let numbered = free.iter().filter(|column| ordinal(&words(column)) == at);
        let further = free.iter().filter(|column| {
            at > 0 && ordinal(&words(column)) == 0 && is_further_fee(column, choices)
        });
        let found = numbered.chain(further).find_map(|column| {
            Some((*column, fee_name(column).filter(|_| typical_amount(column).is_some())?))
        });
        let Some((column, period)) = found else { continue };
        choices.insert(fee, guess(column));
        periods.named.extend(period.map(|period| (field, period)));
    }
    add_fee_periods(profile, choices);
    let rent = rent_period(&free, choices);
    periods.named.extend(rent.map(|period| (Field::LeaseAmountFrequency, period.name())));
    for (field, _) in &periods.named {
        choices.remove(field);
    }
    let taxes = free.iter().filter_map(|column| Some((*column, tax_name(column)?)));
    let is_partial =
        |period: Option<Frequency>| period.is_some_and(|one| one != Frequency::Annually);
    let tax = taxes.min_by_key(|(_, period)| is_partial(*period));
    // The model reads a column that is called `Tax`, but not its period.
    let chosen = choices.get(&Field::TaxAnnualAmount).map(|choice| choice.column);
    let tax = chosen.map_or(tax, |column| tax_name(column).map(|period| (column, period)));
    if let Some((column, period)) = tax {
        choices.entry(Field::TaxAnnualAmount).or_insert_with(|| guess(column));
        periods.tax = match period {
            Some(Frequency::Annually) => None,
            Some(period) => Some(TaxPeriod::Named(period)),
            None => {
                period_column(profile, column, |words| words.has_any(TAXES)).map(TaxPeriod::Column)
            }
        };
    }
    periods
}
