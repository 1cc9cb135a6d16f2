//! Values a listing and builds its [`Valuation`].

use std::sync::Arc;

use platbook_criteria::bad;
use platbook_listing::Date;
use platbook_protocol::Revision;
use platbook_valuation::repair::with_unknown_work;
use platbook_valuation::{Abstention, Estimate, Facts, Home, Interval, Model, Sale, can_be_bought};

use super::anchor::anchor;
use super::inputs::listed_estimate;
use super::overrides::{Applied, Estimates, Overrides};
use super::params::View;
use super::selection::Selection;
use super::subject::Subject;
use super::{App, Result, grid, reasons, unreadable};
use crate::engine::{Board, Tenure};
use crate::flag::{Flags, Intervals};
use crate::history::History;
use crate::relisting::Spell;
use crate::row::{Exposure, Row, asked, key};
use crate::valuation::{Abstained, AfterRepair, Details, Rent, Valuation, round};
use crate::value::Asking;

const OPTED_OUT: &str = "the seller does not allow automated valuations to be shown";
const FEW_LEASES: &str = "a rent needs 100 leases in the market and 5 of this type within 25 km";
const TOO_NARROW: &str = "the overrides leave too few comparables; widen the limits or add sales";

/// A model that can value a home.
struct Placed {
    model: Arc<Model>,
    /// The home, without its coordinates if the model has none.
    home: Home,
    estimate: Estimate,
}

fn abstained(reason: Abstention) -> Option<Abstained> {
    Some(Abstained::new(reason.name(), reason.detail()))
}

fn whole(amount: f64) -> u64 {
    amount.round() as u64
}

impl App {
    /// Returns the valuation of a listing if it is one of the selected opportunities.
    pub(super) fn opportunity(
        &self,
        subject: &Subject<'_>,
        selection: &Selection,
    ) -> Result<Option<Valuation>> {
        if !selection.accepts_listing(subject)
            || Sale::offered(subject.id.as_deref().unwrap_or_default(), &subject.listing).is_err()
        {
            return Ok(None);
        }
        let (valuation, flags) = self.value(subject, &selection.view, &Overrides::default())?;
        let flags = flags.filter(|_| {
            let of_home = || valuation.activity.unwrap_or_default();
            let history = History::read(&subject.listing);
            selection.accepts_activity(history, valuation.days_on_market, of_home)
        });
        Ok(flags.and_then(|flags| selection.select(&flags)).map(|_| valuation))
    }

    pub(super) fn value(
        &self,
        subject: &Subject<'_>,
        view: &View,
        overrides: &Overrides,
    ) -> Result<(Valuation, Option<Flags>)> {
        let mut valuation = subject.describe(self.today());
        let row = self.current_row(subject)?;
        let asking = self.add_activity(&mut valuation, subject, row.as_ref())?;
        let (mut flags, mut estimate, mut suspicion) = (None, None, None);
        match subject.home(&overrides.facts) {
            _ if !view.is_full && !subject.listing.allows_valuation() => {
                valuation.abstained = Some(Abstained::new("opted_out", OPTED_OUT));
            }
            Err(reason) => valuation.abstained = abstained(reason),
            Ok(home) => {
                valuation.facts = Some(grid::facts(&home, view));
                if let Some(found) =
                    self.estimate(&mut valuation, subject, &home, view, overrides)?
                {
                    flags = self.add_estimates(&mut valuation, subject, &home, view, &found)?;
                    self.add_values(&mut valuation, subject, &home, asking, overrides, &found)?;
                    estimate = Some(found.as_is);
                    let market = self.market(Tenure::Sale, &home)?;
                    // An opening bid or a price that a lender has yet to approve predicts nothing.
                    let is_ordinary = can_be_bought(&subject.listing)
                        && !valuation.distressed
                        && valuation.whole_price().is_some();
                    valuation.likely_close = asking.filter(|_| is_ordinary).and_then(|it| {
                        market.likely_close(&home, it, listed_estimate(&valuation)?)
                    });
                    suspicion = reasons::suspicion(&mut valuation, subject, view, &market);
                }
                self.add_rent(&mut valuation, subject, &home, view)?;
            }
        }
        if let Some(row) = &row {
            self.add_ages(&mut valuation, subject, row)?;
        }
        valuation.inputs = Some(self.inputs(&valuation, subject, asking, &overrides.facts)?);
        valuation.reasons = reasons::of(&valuation, subject, view, estimate.as_ref(), self.today());
        valuation.reasons.extend(suspicion);
        Ok((valuation, flags))
    }

    /// Finds a model for a home, falling back on its ZIP if the sales there lack coordinates.
    fn place(&self, tenure: Tenure, home: &Home, closed_on: Option<i32>) -> Result<Option<Placed>> {
        let by_zip = home.without_coordinates().filter(|_| home.is_located());
        for home in [Some(*home), by_zip].into_iter().flatten() {
            if let Some(model) = self.market(tenure, &home)?.model_before(closed_on)
                && let Ok(estimate) = model.estimate(&home, &[])
            {
                return Ok(Some(Placed { model, home, estimate }));
            }
        }
        Ok(None)
    }

    /// Estimates the price, and records the overrides or the reason for abstaining.
    fn estimate(
        &self,
        valuation: &mut Valuation,
        subject: &Subject<'_>,
        home: &Home,
        view: &View,
        overrides: &Overrides,
    ) -> Result<Option<Estimates>> {
        let closed_on = subject.listing.closed_on().map(|date| date.0);
        let closed_on = closed_on.filter(|day| *day <= self.today());
        let is_rental = home.details().is_rental;
        if is_rental && overrides.is_restrictive() {
            return Err(bad("the comparables of a rent cannot be added to or limited"));
        }
        let place = |home: Option<&Home>| match home.filter(|_| !is_rental) {
            Some(home) => self.place(Tenure::Sale, home, closed_on),
            None => Ok(None),
        };
        let placed = place(Some(home))?;
        valuation.abstained = match placed {
            Some(_) => Some(Abstained::new(Abstention::FewSales.name(), TOO_NARROW)),
            None if is_rental => abstained(Abstention::UnsupportedType),
            None if home.is_located() => abstained(Abstention::FewSales),
            None => abstained(Abstention::NoLocation),
        };
        let found = match placed {
            Some(Placed { estimate, .. }) if overrides.is_empty() && !home.needs_repair() => {
                Some(Estimates { as_is: estimate, repaired: None, applied: Applied::default() })
            }
            Some(Placed { model, home, .. }) => overrides.estimate(
                self,
                &model,
                &home,
                subject.is_locatable(view).then_some(view),
            )?,
            None => None,
        };
        valuation.abstained.take_if(|_| found.is_some());
        if !overrides.is_empty() {
            let listed = subject.home(&Facts::default()).ok();
            let facts = [listed.map(|home| grid::facts(&home, view).values), Some(home.facts())];
            let mut applied = overrides.report(facts, found.as_ref().map(|it| &it.applied));
            let unedited = place(listed.as_ref())?;
            applied.unedited_estimate = unedited.map(|it| whole(it.estimate.interval.estimate));
            valuation.overrides = Some(applied);
        }
        Ok(found)
    }

    fn add_estimates(
        &self,
        valuation: &mut Valuation,
        subject: &Subject<'_>,
        home: &Home,
        view: &View,
        found: &Estimates,
    ) -> Result<Option<Flags>> {
        let Estimates { as_is, repaired, .. } = found;
        let interval = as_is.interval;
        let price = valuation.whole_price();
        let intervals = found.intervals();
        let offer = price.filter(|_| can_be_bought(&subject.listing));
        let flags = offer.and_then(|price| Flags::of(home, &intervals, price));
        let discount = |of: &Interval| price.map(|price| round(of.discount(price as f64), 4));
        let score = |of: &Interval| price.map(|price| round(of.score(price as f64), 3));
        valuation.estimate = Some(whole(interval.estimate));
        valuation.kind = flags.map(|flags| flags.kind);
        valuation.details = Some(Details {
            p02: whole(interval.p02),
            p10: whole(interval.p10),
            p90: whole(interval.p90),
            confidence: interval.confidence,
            confidence_reason: reasons::confidence(home, as_is),
            basis: as_is.basis,
            as_of: self.as_of(as_is),
            discount: discount(&interval),
            score: score(&interval),
            level: flags.and_then(|flags| Some(flags.as_is?.level)),
            grid: self.grid(as_is, view, subject)?,
        });
        let grid = repaired.as_ref().map(|it| self.grid(it, view, subject)).transpose()?;
        valuation.after_repair = intervals.after_repair.map(|interval| AfterRepair {
            value: None,
            estimate: whole(interval.estimate),
            p10: whole(interval.p10),
            p90: whole(interval.p90),
            confidence: interval.confidence,
            discount: discount(&interval),
            score: score(&interval),
            level: flags.and_then(|flags| Some(flags.after_repair?.level)),
            grid,
        });
        Ok(flags)
    }

    fn add_values(
        &self,
        valuation: &mut Valuation,
        subject: &Subject<'_>,
        home: &Home,
        asking: Option<Asking>,
        overrides: &Overrides,
        found: &Estimates,
    ) -> Result<()> {
        let market = self.market(Tenure::Sale, home)?;
        let as_is = found.as_is.interval;
        // A correction may assume repairs, but the asking price is for the home without them.
        let mut facts = overrides.facts;
        if facts.condition.take().is_some()
            && !home.needs_repair()
            && let Some(unrepaired) = subject.home(&facts).ok().filter(Home::needs_repair)
            && let Some(before) = self.place(Tenure::Sale, &unrepaired, None)?
        {
            let after_repair = Some(with_unknown_work(as_is));
            let intervals = Intervals { as_is: before.estimate.interval, after_repair };
            valuation.value = market.values(home, &intervals, asking).after_repair;
            return Ok(());
        }
        let values = market.values(home, &found.intervals(), asking);
        valuation.value = Some(values.as_is);
        valuation.renovated = values.renovated;
        if let Some(repaired) = &mut valuation.after_repair {
            repaired.value = values.after_repair;
        }
        Ok(())
    }

    fn add_rent(
        &self,
        valuation: &mut Valuation,
        subject: &Subject<'_>,
        home: &Home,
        view: &View,
    ) -> Result<()> {
        let Some(Placed { estimate, .. }) = self.place(Tenure::Lease, home, None)? else {
            valuation.rent_abstained = Some(Abstained::new("few_leases", FEW_LEASES));
            return Ok(());
        };
        // The rent is a current one, so the price of a closed listing is too old for a yield.
        let has_yield = !home.details().is_rental && !subject.listing.is_closed();
        let price = valuation.whole_price().or(valuation.estimate).filter(|_| has_yield);
        let rent = whole(estimate.interval.estimate);
        valuation.rent = Some(Rent {
            estimate: rent,
            p10: whole(estimate.interval.p10),
            p90: whole(estimate.interval.p90),
            confidence: estimate.interval.confidence,
            as_of: self.as_of(&estimate),
            gross_yield: price.map(|price| round(12.0 * rent as f64 / price as f64, 4)),
            grid: self.grid(&estimate, view, subject)?,
        });
        Ok(())
    }

    /// Returns the row of a stored listing. The subject may be newer than the database.
    fn current_row(&self, subject: &Subject<'_>) -> Result<Option<Row>> {
        let Some((id, at)) = subject.id.as_ref().zip(subject.revision.map(Revision::time)) else {
            return Ok(None);
        };
        let listing = &subject.listing;
        if !can_be_bought(listing) {
            // Only its time on the market is needed, which a contract does not reset either.
            let row = asked(id, listing, 0).map(|sale| Row::new(sale, id, subject.zip, listing));
            return Ok(row.map(|row| Row { exposure: Exposure::ended(listing, at), ..row }));
        }
        let Some(mut row) = Row::read(id, subject.zip, listing, at) else { return Ok(None) };
        if let Some(stored) = self.engine.row(key(&row.sale)).map_err(unreadable)? {
            row.inherit(&stored);
        }
        Ok(Some(row))
    }

    /// Adds the activity of the home, and returns the terms from which its value starts.
    fn add_activity(
        &self,
        valuation: &mut Valuation,
        subject: &Subject<'_>,
        row: Option<&Row>,
    ) -> Result<Option<Asking>> {
        let mut days = valuation.days_on_market;
        if let Some(row) = row {
            let activity =
                self.engine.activity(&Spell::of(row, self.today())).map_err(unreadable)?;
            valuation.activity = row.price_age.map(|_| activity);
            days = activity.days_on_market;
        }
        Ok(anchor(&subject.listing, subject.revision.map(Revision::time), days, self.today()))
    }

    /// Adds the ages of the price and of the flag.
    fn add_ages(&self, valuation: &mut Valuation, subject: &Subject<'_>, row: &Row) -> Result<()> {
        valuation.days_at_price =
            row.price_age.and_then(|age| age.known_days(&subject.listing, self.today()));
        if valuation.kind.is_some() && valuation.overrides.is_none() {
            let time = |board: &Board| board.flagged_at.get(&key(&row.sale)).copied();
            let recorded =
                self.engine.with_board(row.market(), time).map_err(unreadable)?.flatten();
            valuation.flagged_at = recorded.or(subject.revision.map(|it| it.time().0));
        }
        Ok(())
    }

    fn as_of(&self, estimate: &Estimate) -> Option<String> {
        estimate.as_of.map(|day| Date(day.min(self.today())).to_string())
    }
}
