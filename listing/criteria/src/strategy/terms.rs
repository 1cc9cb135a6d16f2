//! The numbers that a user states, as request parameters.

use std::ops::RangeInclusive;

use platbook_api::ApiError;
use serde::{Deserialize, Serialize};

use super::outcome::{Figures, Outcome};
use super::rents::RentTable;
use super::{take_flag, take_number, take_text};
use crate::bad;

/// The largest amount in dollars. It keeps every sum far from overflowing.
pub(super) const AMOUNT_MAX: f64 = 1e9;
const AMOUNTS: RangeInclusive<f64> = 0.0..=AMOUNT_MAX;
const PERCENTAGES: RangeInclusive<f64> = 0.0..=100.0;

/// What the buyer will do with a home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Plan {
    /// Resell it.
    Resale,
    /// Rent it out.
    Rental,
    /// Live in it.
    Home,
}

impl Plan {
    /// Returns the value of the `plan` parameter.
    pub fn name(self) -> &'static str {
        match self {
            Plan::Resale => "resale",
            Plan::Rental => "rental",
            Plan::Home => "home",
        }
    }
}

/// A number that a user can state. Amounts are in dollars.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Term {
    /// The purchase price.
    Price,
    /// The cost of repairs.
    Repairs,
    /// The resale price.
    Resale,
    /// The rent per month.
    Rent,
    /// The property tax per year.
    Tax,
    /// The association fees per month.
    Fee,
    /// The rent of leased land per month.
    LandRent,
    /// The cost of repairs per square foot, for a home that needs work.
    RepairsPerSqft,
    /// The monthly rent per square foot, for a home of ordinary size.
    RentPerSqft,
    /// The annual tax as a percentage of the price, which replaces the listing's.
    TaxRate,
    /// The buyer's closing costs.
    Closing,
    /// The months until the resale.
    Months,
    /// All costs per month until the resale, including tax and fees.
    Holding,
    /// The annual percentage paid on the price and repairs until the resale.
    Interest,
    /// The selling costs as a percentage of the resale price.
    Selling,
    /// The wanted profit as a percentage of the resale price.
    Margin,
    /// The percentage of the rent that is lost.
    Vacancy,
    /// Upkeep and management as a percentage of the rent.
    Upkeep,
    /// The home insurance per year.
    Insurance,
    /// The down payment as a percentage of the price.
    Down,
    /// The mortgage's annual rate in percent.
    Mortgage,
    /// The mortgage's term.
    Years,
    /// The annual mortgage insurance as a percentage of the loan.
    MortgageInsurance,
    /// Further closing costs as a percentage of the price.
    ClosingRate,
    /// Further holding costs per year as a percentage of the price.
    HoldingRate,
    /// Further home insurance per year as a percentage of the price.
    InsuranceRate,
}

/// The name and valid range of each term, in declaration order.
pub(super) static PARAMETERS: [(&str, RangeInclusive<f64>); TERMS] = [
    ("price", 1.0..=AMOUNT_MAX),
    ("repairs", AMOUNTS),
    ("resale", AMOUNTS),
    ("rent", AMOUNTS),
    ("tax", AMOUNTS),
    ("fee", AMOUNTS),
    ("land_rent", AMOUNTS),
    ("repairs_per_sqft", AMOUNTS),
    ("rent_per_sqft", AMOUNTS),
    ("tax_rate", PERCENTAGES),
    ("closing", AMOUNTS),
    ("months", 0.0..=1_200.0),
    ("holding", AMOUNTS),
    ("interest", PERCENTAGES),
    ("selling", PERCENTAGES),
    ("margin", PERCENTAGES),
    ("vacancy", PERCENTAGES),
    ("upkeep", PERCENTAGES),
    ("insurance", AMOUNTS),
    ("down", PERCENTAGES),
    ("mortgage", PERCENTAGES),
    ("years", 1.0..=100.0),
    ("mortgage_insurance", PERCENTAGES),
    ("closing_rate", PERCENTAGES),
    ("holding_rate", PERCENTAGES),
    ("insurance_rate", PERCENTAGES),
];
const TERMS: usize = Term::InsuranceRate as usize + 1;

impl Term {
    pub(super) const OF_ONE_HOME: [Term; 6] =
        [Term::Price, Term::Repairs, Term::Resale, Term::Rent, Term::Tax, Term::Fee];

    /// Returns the name of the parameter.
    pub fn name(self) -> &'static str {
        PARAMETERS[self as usize].0
    }
}

/// A plan with the user's numbers. Those of other plans are ignored.
#[derive(Clone, Debug)]
pub struct Terms {
    /// The plan.
    pub plan: Plan,
    values: [Option<f64>; TERMS],
    /// Whether a typical tax or fee may stand in for an unknown one.
    pub(super) accepts_local_estimates: bool,
    pub(super) rents: RentTable,
}

impl Terms {
    /// Parses and removes the terms from `pairs`. Returns `None` if they have no `plan`.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid.
    pub fn take(pairs: &mut Vec<(String, String)>) -> Result<Option<Terms>, ApiError> {
        let Some(text) = take_text(pairs, "plan") else { return Ok(None) };
        let plan =
            [Plan::Resale, Plan::Rental, Plan::Home].into_iter().find(|it| it.name() == text);
        let plan = plan.ok_or_else(|| bad("plan: expected `resale`, `rental` or `home`"))?;
        let mut values = [None; TERMS];
        for (value, (name, range)) in values.iter_mut().zip(&PARAMETERS) {
            *value = take_number(pairs, name, range.clone())?;
        }
        let accepts_local_estimates = take_flag(pairs, "local_estimates")?;
        let rents = RentTable::parse(&take_text(pairs, "rent_table").unwrap_or_default())?;
        Ok(Some(Terms { plan, values, accepts_local_estimates, rents }))
    }

    /// Returns the figure by which the best homes are found. More is better.
    ///
    /// An investment is judged by a rate. Most homes lose money, so an amount would put the
    /// smallest first.
    pub fn merit(&self, outcome: &Outcome) -> Option<f64> {
        match outcome.figures? {
            Figures::Resale(resale) => resale.return_on_cost,
            // Without a down payment, there may be no cash to measure a return against.
            Figures::Rental(rental) if self.get(Term::Down) == Some(0.0) => Some(rental.net_yield),
            // Repairs would dilute a loss on the cash, whereas the loan depends only on the price.
            Figures::Rental(rental) if rental.cash_flow < 0 && rental.loan > 0 => {
                Some(12.0 * rental.cash_flow as f64 / rental.loan as f64)
            }
            Figures::Rental(rental) => rental.cash_on_cash,
            Figures::Home(home) => Some(-home.payment as f64),
        }
    }

    /// Returns whether the user has stated a term, as an amount or as a rate of the price.
    pub(super) fn states(&self, term: Term) -> bool {
        let rate = match term {
            Term::Holding => self.get(Term::HoldingRate),
            Term::Insurance => self.get(Term::InsuranceRate),
            _ => None,
        };
        self.get(term).or(rate).is_some()
    }

    pub(super) fn get(&self, term: Term) -> Option<f64> {
        self.values[term as usize]
    }

    /// Returns the terms without which the plan has no figures for any home.
    pub(super) fn absent_assumptions(&self) -> impl Iterator<Item = Term> {
        let required: &[Term] = match self.plan {
            Plan::Resale => {
                &[Term::Months, Term::Holding, Term::Interest, Term::Selling, Term::Margin]
            }
            Plan::Rental => &[Term::Vacancy, Term::Upkeep, Term::Insurance],
            Plan::Home => &[],
        };
        let is_financed = match (self.plan, self.get(Term::Down)) {
            (Plan::Resale, _) => false,
            (_, Some(down)) => down < 100.0,
            // A rental without any word of a loan is bought with cash.
            (Plan::Rental, None) => self.get(Term::Mortgage).is_some(),
            (Plan::Home, None) => true,
        };
        let loan: &[Term] = if is_financed { &[Term::Down, Term::Mortgage] } else { &[] };
        required.iter().chain(loan).copied().filter(|term| !self.states(*term))
    }
}
