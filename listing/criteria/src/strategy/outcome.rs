//! The result of a plan for one home. Field names appear in the API.
//!
//! Every line is rounded to dollars before it is added, so a reader can check a total. An unknown
//! cost is `None`.

use serde::{Deserialize, Serialize};

use super::terms::{Plan, Term};

/// The figures of a plan, and what they lack.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Outcome {
    /// The plan.
    pub plan: Plan,
    /// The terms without which there are no figures.
    pub missing: Vec<Term>,
    /// The costs that the totals leave out.
    pub unknown: Vec<Term>,
    /// The costs for which the totals use a local estimate.
    pub estimated: Vec<Term>,
    /// The reasons to think that a cost in the totals is wrong.
    #[serde(default)]
    pub doubts: Vec<CostDoubt>,
    /// Present unless a term is missing.
    pub figures: Option<Figures>,
}

/// A reason to think that a cost is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CostDoubt {
    /// The holding costs of a resale are less than the stated fee.
    FeeExceedsHolding,
    /// They cover the fee, but not the stated tax as well.
    TaxExceedsHolding,
    /// The stated tax is far from what the neighbours pay.
    ImplausibleTax,
}

/// The origin of a rent, in order of preference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RentSource {
    /// The user's figure for this home.
    Own,
    /// The listing.
    Stated,
    /// The user's table.
    Table,
    /// The user's rate per square foot.
    Size,
    /// Comparable leases.
    #[default]
    Estimate,
}

/// The lines and totals of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Figures {
    /// For [`Plan::Resale`].
    Resale(Resale),
    /// For [`Plan::Rental`].
    Rental(Rental),
    /// For [`Plan::Home`].
    Home(Payment),
}

/// A purchase and a resale.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub struct Resale {
    /// The resale price.
    pub value: i64,
    /// Whether the resale is that of the repaired home.
    pub after_repair: bool,
    /// The purchase price.
    pub price: i64,
    /// Repairs.
    pub repairs: i64,
    /// Closing costs.
    pub closing: i64,
    /// The holding costs of the whole period.
    pub holding: i64,
    /// The interest on the price and the repairs.
    pub financing: i64,
    /// Selling costs.
    pub selling: i64,
    /// The resale price less all of the above.
    pub profit: i64,
    /// The profit that the margin asks for.
    pub wanted_profit: i64,
    /// The highest price that leaves the wanted profit, or 0 if none does.
    pub maximum_offer: i64,
    /// The bottom of the market value's 80% interval.
    pub cautious_value: Option<i64>,
    /// The profit of a resale at that price.
    pub cautious_profit: Option<i64>,
    /// The maximum offer for a resale at that price.
    pub cautious_offer: Option<i64>,
    /// The profit as a fraction of the price and all costs before the resale.
    pub return_on_cost: Option<f64>,
    /// The fraction by which the maximum offer is below the asking price, or 0.
    pub needed_discount: Option<f64>,
    /// The resale price after repairs or a renovation, if the home has one.
    pub renovated_value: Option<i64>,
    /// The cost of the work at which that resale has no profit. It is negative if even free work
    /// leaves a loss.
    pub break_even_repairs: Option<i64>,
}

/// A year of renting out.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub struct Rental {
    /// The rent of a full year.
    pub rent: i64,
    /// Its origin.
    #[serde(default)]
    pub rent_source: RentSource,
    /// The rent that is lost.
    pub vacancy: i64,
    /// Upkeep and management.
    pub upkeep: i64,
    /// Property tax.
    pub tax: Option<i64>,
    /// Home insurance.
    pub insurance: Option<i64>,
    /// Association fees.
    pub fee: Option<i64>,
    /// The rent of leased land.
    pub land_rent: Option<i64>,
    /// Mortgage insurance.
    pub mortgage_insurance: Option<i64>,
    /// The amount borrowed.
    pub loan: i64,
    /// The rent less the operating costs, before financing.
    pub income: i64,
    /// Principal and interest.
    pub debt_service: i64,
    /// What remains per month after financing.
    pub cash_flow: i64,
    /// The price, repairs and closing costs.
    pub invested: i64,
    /// The part of those that is not borrowed.
    pub cash: i64,
    /// The income as a fraction of the investment.
    pub net_yield: f64,
    /// A year's cash flow as a fraction of the cash, if any is invested.
    pub cash_on_cash: Option<f64>,
    /// The income divided by the cost of the loan, if there is one.
    pub debt_coverage: Option<f64>,
}

/// A month of living in a home.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub struct Payment {
    /// The part of the price that is not borrowed.
    pub down_payment: i64,
    /// Principal and interest.
    pub instalment: i64,
    /// Property tax.
    pub tax: Option<i64>,
    /// Home insurance.
    pub insurance: Option<i64>,
    /// Association fees.
    pub fee: Option<i64>,
    /// The rent of leased land.
    pub land_rent: Option<i64>,
    /// Mortgage insurance.
    pub mortgage_insurance: Option<i64>,
    /// The amount borrowed.
    pub loan: i64,
    /// The sum of the known costs.
    pub payment: i64,
}

/// A figure by which homes are filtered and sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// [`Resale::profit`].
    Profit,
    /// [`Resale::return_on_cost`].
    ReturnOnCost,
    /// [`Rental::cash_flow`].
    CashFlow,
    /// [`Rental::cash_on_cash`].
    CashOnCash,
    /// [`Payment::payment`].
    Payment,
}

impl Goal {
    /// All goals.
    pub const ALL: [Goal; 5] =
        [Goal::Profit, Goal::ReturnOnCost, Goal::CashFlow, Goal::CashOnCash, Goal::Payment];

    /// Returns the name of the figure.
    pub fn name(self) -> &'static str {
        match self {
            Goal::Profit => "profit",
            Goal::ReturnOnCost => "return_on_cost",
            Goal::CashFlow => "cash_flow",
            Goal::CashOnCash => "cash_on_cash",
            Goal::Payment => "payment",
        }
    }

    /// Returns the plan that has this figure.
    pub fn plan(self) -> Plan {
        match self {
            Goal::Profit | Goal::ReturnOnCost => Plan::Resale,
            Goal::CashFlow | Goal::CashOnCash => Plan::Rental,
            Goal::Payment => Plan::Home,
        }
    }

    pub(super) fn is_fraction(self) -> bool {
        matches!(self, Goal::ReturnOnCost | Goal::CashOnCash)
    }

    /// Returns whether less is better.
    pub fn is_cost(self) -> bool {
        self == Goal::Payment
    }
}

impl Outcome {
    /// Returns whether there are figures, and they leave out no cost.
    pub fn is_complete(&self) -> bool {
        self.figures.is_some() && self.unknown.is_empty()
    }

    /// Returns whether a resale leaves the wanted profit.
    pub fn meets_margin(&self) -> bool {
        matches!(self.figures, Some(Figures::Resale(it)) if it.profit >= it.wanted_profit)
    }

    /// Returns a figure, even if it is incomplete.
    pub fn figure(&self, goal: Goal) -> Option<f64> {
        match (goal, self.figures.as_ref()?) {
            (Goal::Profit, Figures::Resale(resale)) => Some(resale.profit as f64),
            (Goal::ReturnOnCost, Figures::Resale(resale)) => resale.return_on_cost,
            (Goal::CashFlow, Figures::Rental(rental)) => Some(rental.cash_flow as f64),
            (Goal::CashOnCash, Figures::Rental(rental)) => rental.cash_on_cash,
            (Goal::Payment, Figures::Home(home)) => Some(home.payment as f64),
            _ => None,
        }
    }
}
