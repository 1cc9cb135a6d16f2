//! Computes the figures of each plan. The user's number for a home takes precedence over any other.

use super::inputs::{Cost, Inputs};
use super::outcome::{CostDoubt, Figures, Outcome, Payment, RentSource, Rental, Resale};
use super::rents::rentable_area;
use super::terms::{Plan, Term, Terms};

const LOAN_YEARS: f64 = 30.0;
/// Lenders require mortgage insurance with a smaller down payment.
const UNINSURED_DOWN_PERCENT: f64 = 20.0;
/// A tax that is this many times more or less than the local one is doubted.
const TAX_FACTOR_MAX: u64 = 3;
/// Bounds each line, so that no sum overflows whatever a listing states.
const LINE_MAX: f64 = 1e17;

fn dollars(amount: f64) -> i64 {
    amount.round().clamp(-LINE_MAX, LINE_MAX) as i64
}

fn ratio(part: i64, whole: i64) -> Option<f64> {
    (whole > 0).then(|| (1e4 * part as f64 / whole as f64).round() / 1e4)
}

impl Terms {
    /// Applies the terms to a home.
    pub fn apply(&self, home: &Inputs) -> Outcome {
        let mut sheet = Sheet {
            terms: self,
            home,
            missing: Vec::new(),
            unknown: Vec::new(),
            estimated: Vec::new(),
            doubts: Vec::new(),
        };
        // Where homes sell above their asking prices, the value includes that premium. A resale
        // must pay it too, or it would count as profit.
        let usual = home.price.max(home.likely_price.filter(|_| self.plan == Plan::Resale));
        let price = sheet.required(Term::Price, usual.map(|price| price as f64));
        let figures = match self.plan {
            Plan::Resale => Figures::Resale(sheet.resale(price)),
            Plan::Rental => Figures::Rental(sheet.rental(price)),
            Plan::Home => Figures::Home(sheet.payment(price)),
        };
        let Sheet { mut missing, unknown, estimated, doubts, .. } = sheet;
        missing.extend(self.absent_assumptions());
        let figures = missing.is_empty().then_some(figures);
        Outcome { plan: self.plan, missing, unknown, estimated, doubts, figures }
    }
}

/// A calculation that records what it lacks. It continues with 0 after a missing term, in order to
/// name all of them, and its figures are then discarded.
struct Sheet<'a> {
    terms: &'a Terms,
    home: &'a Inputs,
    missing: Vec<Term>,
    unknown: Vec<Term>,
    estimated: Vec<Term>,
    doubts: Vec<CostDoubt>,
}

/// The cost of owning a home for some months.
struct Ownership {
    tax: Option<i64>,
    insurance: Option<i64>,
    fee: Option<i64>,
    land_rent: Option<i64>,
    /// The sum of those that are known.
    known: i64,
}

/// A fixed-rate mortgage, and its cost for some months.
struct Loan {
    amount: i64,
    instalments: i64,
    insurance: Option<i64>,
}

impl Sheet<'_> {
    fn assumed(&self, term: Term) -> f64 {
        self.terms.get(term).unwrap_or(0.0)
    }

    fn percentage(&self, term: Term, of: f64) -> i64 {
        dollars(of * self.assumed(term) / 100.0)
    }

    fn by_area(&self, rate: Term, area: fn(u16) -> f64) -> Option<f64> {
        Some(self.terms.get(rate)? * area(self.home.area?))
    }

    fn closing(&self, price: f64) -> i64 {
        dollars(self.assumed(Term::Closing)) + self.percentage(Term::ClosingRate, price)
    }

    /// Returns the monthly rent from the best source that has one.
    fn rent(&mut self) -> (f64, RentSource) {
        let Inputs { stated_rent, rent, zip, beds, .. } = *self.home;
        let sources = [
            (self.terms.get(Term::Rent), RentSource::Own),
            (stated_rent.map(|rent| rent as f64), RentSource::Stated),
            (zip.zip(beds).and_then(|home| self.terms.rents.get(home)), RentSource::Table),
            (self.by_area(Term::RentPerSqft, rentable_area), RentSource::Size),
            (rent.map(|rent| rent as f64), RentSource::Estimate),
        ];
        let (rent, source) = sources.into_iter().find(|it| it.0.is_some()).unwrap_or_default();
        (self.required(Term::Rent, rent), source)
    }

    /// Doubts monthly holding costs that cannot include what the listing states.
    fn check_holding(&mut self, holding: f64) {
        if !self.terms.states(Term::Holding) {
            return;
        }
        let fee = self.home.fee.stated.unwrap_or(0) as f64;
        let tax = self.home.tax.stated.unwrap_or(0) as f64 / 12.0;
        if fee > holding {
            self.doubts.push(CostDoubt::FeeExceedsHolding);
        } else if fee + tax > holding {
            self.doubts.push(CostDoubt::TaxExceedsHolding);
        }
    }

    /// Doubts a stated tax that may be a month's, the bare land's or that of an exempt owner.
    fn check_tax(&mut self) {
        let Cost { stated: Some(stated), local: Some(local) } = self.home.tax else { return };
        let is_used = !self.terms.states(Term::Tax) && !self.terms.states(Term::TaxRate);
        if is_used && stated.max(local) > stated.min(local).saturating_mul(TAX_FACTOR_MAX) {
            self.doubts.push(CostDoubt::ImplausibleTax);
        }
    }

    fn required(&mut self, term: Term, fallback: Option<f64>) -> f64 {
        self.terms.get(term).or(fallback).unwrap_or_else(|| {
            self.missing.push(term);
            0.0
        })
    }

    fn cost(&mut self, term: Term, Cost { stated, local }: Cost) -> Option<f64> {
        self.terms.get(term).or(stated.map(|amount| amount as f64)).or_else(|| {
            let local = local.filter(|_| self.terms.accepts_local_estimates);
            let list = if local.is_some() { &mut self.estimated } else { &mut self.unknown };
            list.push(term);
            local.map(|amount| amount as f64)
        })
    }

    /// Returns a cost that only the user can state.
    fn cost_if(&mut self, applies: bool, term: Term) -> Option<f64> {
        if applies { self.cost(term, Cost::default()) } else { Some(0.0) }
    }

    fn repairs(&mut self) -> i64 {
        let by_area = self.by_area(Term::RepairsPerSqft, f64::from);
        let usual = if self.home.needs_repair { by_area } else { Some(0.0) };
        dollars(self.required(Term::Repairs, usual))
    }

    fn ownership(&mut self, price: f64, months: f64) -> Ownership {
        // Many places assess a home again when it is sold, so a rate replaces the seller's bill.
        let by_rate =
            self.terms.get(Term::TaxRate).map(|rate| dollars(price * rate / 100.0) as u64);
        let tax = Cost { stated: by_rate.or(self.home.tax.stated), ..self.home.tax };
        let annual = |amount: f64| dollars(amount * months / 12.0);
        let monthly = |amount: f64| dollars(amount * months);
        let tax = self.cost(Term::Tax, tax).map(annual);
        self.check_tax();
        let insurance = match self.terms.get(Term::InsuranceRate) {
            Some(rate) => Some(self.assumed(Term::Insurance) + price * rate / 100.0),
            None => self.cost(Term::Insurance, Cost::default()),
        };
        let insurance = insurance.map(annual);
        let fee = self.cost(Term::Fee, self.home.fee).map(monthly);
        let land_rent = self.cost_if(self.home.land_lease, Term::LandRent).map(monthly);
        let known = [tax, insurance, fee, land_rent].into_iter().flatten().sum();
        Ownership { tax, insurance, fee, land_rent, known }
    }

    fn loan(&mut self, price: f64, months: f64) -> Loan {
        let down = self.terms.get(Term::Down).unwrap_or(100.0);
        let amount = dollars(price) - dollars(price * down / 100.0);
        let rate = self.assumed(Term::Mortgage) / 100.0 / 12.0;
        let count = 12.0 * self.terms.get(Term::Years).unwrap_or(LOAN_YEARS);
        // This is 1 - (1 + rate)^-count, in a form that stays exact for a rate near 0.
        let repaid = -(-count * rate.ln_1p()).exp_m1();
        let instalment = amount as f64 * if repaid > 0.0 { rate / repaid } else { 1.0 / count };
        let premium = self.cost_if(down < UNINSURED_DOWN_PERCENT, Term::MortgageInsurance);
        let insurance = premium.map(|rate| dollars(amount as f64 * rate / 100.0 * months / 12.0));
        Loan { amount, instalments: dollars(instalment * months), insurance }
    }

    fn resale(&mut self, price: f64) -> Resale {
        let repairs = self.repairs();
        // A home on which nothing is spent stays as it is.
        let repaired = self.home.after_repair.filter(|_| repairs > 0);
        let worth = repaired.or(self.home.value);
        let value = dollars(self.required(Term::Resale, worth.map(|it| it.price as f64)));
        let price = dollars(price);
        let closing = self.closing(price as f64);
        let holding_rate = self.assumed(Term::HoldingRate) / 100.0 / 12.0;
        let monthly = self.assumed(Term::Holding) + price as f64 * holding_rate;
        self.check_holding(monthly);
        let months = self.assumed(Term::Months);
        let holding = dollars(months * monthly);
        let rate = self.assumed(Term::Interest) / 100.0 * months / 12.0;
        let financing = dollars((price + repairs) as f64 * rate);
        let selling = |value: i64| self.percentage(Term::Selling, value as f64);
        let wanted = |value: i64| self.percentage(Term::Margin, value as f64);
        let proceeds = |value: i64| value - selling(value) - repairs - closing - holding;
        let profit = |value: i64| proceeds(value) - price - financing;
        // Interest and some costs grow with the price, so it is on both sides of the equation.
        let cost_rate = self.assumed(Term::ClosingRate) / 100.0 + holding_rate * months;
        let limit = |value: i64| {
            let rest = (proceeds(value) - wanted(value)) as f64 - repairs as f64 * rate;
            dollars((rest + price as f64 * cost_rate) / (1.0 + rate + cost_rate)).max(0)
        };
        let own = self.terms.get(Term::Resale).filter(|_| repairs > 0 || self.home.needs_repair);
        let renovated = self.home.after_repair.or(self.home.renovated).map(|it| it.price as f64);
        let renovated_value = own.or(renovated).map(dollars);
        // Each further dollar of work also costs its interest.
        let break_even = |value| dollars(repairs as f64 + profit(value) as f64 / (1.0 + rate));
        let asking_price = self.home.price.map(|price| dollars(price as f64));
        let shortfall = |asking: i64| ratio((asking - limit(value)).max(0), asking);
        let cautious_value = worth.map(|it| dollars(it.p10 as f64)).filter(|low| *low < value);
        Resale {
            value,
            after_repair: repaired.is_some(),
            price,
            repairs,
            closing,
            holding,
            financing,
            selling: selling(value),
            profit: profit(value),
            wanted_profit: wanted(value),
            maximum_offer: limit(value),
            cautious_value,
            cautious_profit: cautious_value.map(profit),
            cautious_offer: cautious_value.map(limit),
            return_on_cost: ratio(profit(value), price + repairs + closing + holding + financing),
            needed_discount: asking_price.and_then(shortfall),
            renovated_value,
            break_even_repairs: renovated_value.map(break_even),
        }
    }

    fn rental(&mut self, price: f64) -> Rental {
        let invested = dollars(price) + self.repairs() + self.closing(price);
        let (rent, rent_source) = self.rent();
        let rent = dollars(12.0 * rent);
        let vacancy = self.percentage(Term::Vacancy, rent as f64);
        let upkeep = self.percentage(Term::Upkeep, rent as f64);
        let Ownership { tax, insurance, fee, land_rent, known } = self.ownership(price, 12.0);
        let income = rent - vacancy - upkeep - known;
        let loan = self.loan(price, 12.0);
        let financing = loan.instalments + loan.insurance.unwrap_or(0);
        let cash = invested - loan.amount;
        Rental {
            rent,
            rent_source,
            vacancy,
            upkeep,
            tax,
            insurance,
            fee,
            land_rent,
            mortgage_insurance: loan.insurance,
            loan: loan.amount,
            income,
            debt_service: loan.instalments,
            cash_flow: dollars((income - financing) as f64 / 12.0),
            invested,
            cash,
            net_yield: ratio(income, invested).unwrap_or(0.0),
            cash_on_cash: ratio(income - financing, cash),
            debt_coverage: ratio(income, financing),
        }
    }

    fn payment(&mut self, price: f64) -> Payment {
        let Ownership { tax, insurance, fee, land_rent, known } = self.ownership(price, 1.0);
        let loan = self.loan(price, 1.0);
        Payment {
            down_payment: dollars(price) - loan.amount,
            instalment: loan.instalments,
            tax,
            insurance,
            fee,
            land_rent,
            mortgage_insurance: loan.insurance,
            loan: loan.amount,
            payment: loan.instalments + known + loan.insurance.unwrap_or(0),
        }
    }
}
