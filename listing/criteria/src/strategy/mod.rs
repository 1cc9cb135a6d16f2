//! What a home would earn or cost under a user's own numbers.
//!
//! The user states `terms`, the comps service supplies a home's `inputs`, and the `arithmetic`
//! turns both into an `outcome`. Pages, rankings and emails all show that outcome, so they agree.
//! A [`Strategy`] applies one set of terms to many homes, with targets for the result.
//!
//! An unknown cost is never zero. The outcome names it, and then meets no target.

pub mod activity;
mod arithmetic;
pub mod inputs;
pub mod outcome;
mod rents;
pub mod terms;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

use platbook_api::ApiError;

use self::outcome::{Goal, Outcome};
use self::terms::{AMOUNT_MAX, Term, Terms};
use crate::bad;

type Pairs = Vec<(String, String)>;

fn take_text(pairs: &mut Pairs, name: &str) -> Option<String> {
    let position = pairs.iter().position(|(key, _)| key == name)?;
    Some(pairs.remove(position).1)
}

fn take_number(
    pairs: &mut Pairs,
    name: &str,
    range: RangeInclusive<f64>,
) -> Result<Option<f64>, ApiError> {
    let Some(text) = take_text(pairs, name) else { return Ok(None) };
    let number = text.parse().ok().filter(|number| range.contains(number));
    let (low, high) = range.into_inner();
    let invalid = || bad(format!("{name}: `{text}` is not a number between {low} and {high}"));
    number.map(Some).ok_or_else(invalid)
}

fn take_flag(pairs: &mut Pairs, name: &str) -> Result<bool, ApiError> {
    let Some(text) = take_text(pairs, name) else { return Ok(false) };
    text.parse().map_err(|_| bad(format!("{name}: `{text}` is neither true nor false")))
}

/// Terms that suit any home, and the results that the user wants of them.
#[derive(Clone, Debug)]
pub struct Strategy {
    /// The plan and its assumptions.
    pub terms: Terms,
    targets: Vec<(Goal, f64)>,
}

/// How an outcome compares with the targets of a strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    /// It reaches every target, or there is none.
    Meets,
    /// It misses a target, whatever its unknown costs are.
    Misses,
    /// The answer depends on something unknown.
    Undecided,
}

impl Strategy {
    /// Parses and removes a strategy from `pairs`. Returns `None` if they have no `plan`.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid, describes a single home or is a target of another plan, or if
    /// the plan lacks an assumption.
    pub fn take(pairs: &mut Vec<(String, String)>) -> Result<Option<Strategy>, ApiError> {
        let Some(terms) = Terms::take(pairs)? else { return Ok(None) };
        if let Some(term) = Term::OF_ONE_HOME.into_iter().find(|term| terms.get(*term).is_some()) {
            return Err(bad(format!("{}: a strategy takes no figure of one home", term.name())));
        }
        let absent: Vec<_> = terms.absent_assumptions().map(Term::name).collect();
        if !absent.is_empty() {
            return Err(bad(format!("this plan needs `{}`", absent.join("`, `"))));
        }
        let mut targets = Vec::new();
        for goal in Goal::ALL {
            let name = format!("{}_{}", if goal.is_cost() { "max" } else { "min" }, goal.name());
            let Some(target) = take_number(pairs, &name, -AMOUNT_MAX..=AMOUNT_MAX)? else {
                continue;
            };
            if goal.plan() != terms.plan {
                return Err(bad(format!("{name} needs `plan={}`", goal.plan().name())));
            }
            // Like every rate that a user enters, this target is a percentage. It is rounded as the
            // figure is, because 5.4 / 100 is slightly more than 0.054.
            let fraction = (target * 100.0).round() / 1e4;
            targets.push((goal, if goal.is_fraction() { fraction } else { target }));
        }
        Ok(Some(Strategy { terms, targets }))
    }

    /// Compares an outcome of the strategy's terms with its targets.
    pub fn fit(&self, outcome: &Outcome) -> Fit {
        let mut fit = Fit::Meets;
        for &(goal, target) in &self.targets {
            let misses = |figure| if goal.is_cost() { figure > target } else { figure < target };
            match outcome.figure(goal) {
                // An unknown cost can only make a figure worse.
                Some(figure) if misses(figure) => return Fit::Misses,
                Some(_) if outcome.is_complete() => {}
                _ => fit = Fit::Undecided,
            }
        }
        fit
    }
}
