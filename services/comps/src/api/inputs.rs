//! Collects what a strategy starts from. Valuations and rankings share this, so they agree.

use platbook_criteria::strategy::inputs::{Cost, Inputs};
use platbook_listing::Market;
use platbook_valuation::{Caveat, Caveats, Facts, Home, HomeType};

use super::subject::Subject;
use super::{App, Result};
use crate::costs::Costs;
use crate::engine::{Fitted, Tenure};
use crate::row::is_unsold;
use crate::stated_rent;
use crate::valuation::{MarketValue, Valuation};
use crate::value::{Asking, Stage, worth};

/// What the listing and the models say about a home.
pub(super) struct Known<'a> {
    pub(super) asking_price: Option<u64>,
    pub(super) likely_price: Option<u64>,
    pub(super) caveats: Caveats,
    pub(super) costs: Costs,
    pub(super) home: Option<(&'a Home, &'a Fitted)>,
    pub(super) value: Option<MarketValue>,
    pub(super) after_repair: Option<MarketValue>,
    pub(super) renovated: Option<MarketValue>,
    pub(super) rent: Option<u64>,
    pub(super) stated_rent: Option<u32>,
}

/// Returns the estimate that other bidders see, who know nothing of an analyst's edits.
pub(super) fn listed_estimate(valuation: &Valuation) -> Option<f64> {
    let unedited = valuation.overrides.as_ref().and_then(|it| it.unedited_estimate);
    unedited.or(valuation.estimate).map(|estimate| estimate as f64)
}

impl Known<'_> {
    pub(super) fn inputs(&self) -> Inputs {
        // Every estimate is for a whole home.
        let is_whole = !self.caveats.contains(Caveat::Fractional);
        let worth = |value: Option<MarketValue>| value.filter(|_| is_whole).map(worth);
        let value = worth(self.value);
        let price = self.asking_price.filter(|price| *price > 0).or(value.map(|it| it.price));
        let whole = self.home.filter(|_| is_whole);
        let local =
            whole.map(|(home, market)| market.fit.costs.typical(home, price)).unwrap_or_default();
        Inputs {
            price,
            likely_price: self
                .likely_price
                .filter(|_| value.is_some() && !self.caveats.contains(Caveat::Distressed)),
            value,
            after_repair: worth(self.after_repair),
            renovated: worth(self.renovated),
            rent: self.rent.filter(|_| is_whole),
            stated_rent: self.stated_rent.filter(|_| is_whole).map(u64::from),
            zip: whole.map(|(home, _)| home.details().zip).filter(|zip| *zip != 0),
            // The bedrooms of several units say nothing about the rent of each.
            beds: whole
                .filter(|(home, _)| home.facts().home_type != Some(HomeType::MultiUnit))
                .and_then(|(home, _)| home.beds),
            area: whole.map(|(home, _)| home.area).filter(|area| *area > 0),
            tax: Cost { stated: self.costs.annual_tax, local: local.annual_tax },
            fee: Cost { stated: self.costs.monthly_fee, local: local.monthly_fee },
            needs_repair: self.home.is_some_and(|(home, _)| home.needs_repair()),
            land_lease: self.caveats.contains(Caveat::LandLease),
        }
    }
}

impl App {
    pub(super) fn inputs(
        &self,
        valuation: &Valuation,
        subject: &Subject<'_>,
        asking: Option<Asking>,
        corrections: &Facts,
    ) -> Result<Inputs> {
        let home = subject.any_home(corrections);
        let market = home.as_ref().map(|home| self.market(Tenure::Sale, home)).transpose()?;
        let listed_caveats = || valuation.caveats.iter().copied().collect();
        // The purchase is at the price from which the value starts, or their gap would be a profit.
        let price = asking.map(|it| it.price);
        let offered = asking.filter(|it| it.stage == Stage::Offered);
        let likely = offered.and_then(|it| {
            market.as_ref()?.likely_close(home.as_ref()?, it, listed_estimate(valuation)?)
        });
        let known = Known {
            asking_price: price
                .or(valuation.asking_price.filter(|_| !is_unsold(&subject.listing)))
                .filter(|_| subject.listing.market() != Market::Lease),
            likely_price: likely.map(|it| it.price),
            caveats: home.map_or_else(listed_caveats, |home| home.details().caveats),
            costs: Costs::read(&subject.listing, home.as_ref()),
            home: home.as_ref().zip(market.as_deref()),
            value: valuation.value,
            after_repair: valuation.after_repair.as_ref().and_then(|it| it.value),
            rent: valuation.rent.as_ref().map(|rent| rent.estimate),
            renovated: valuation.renovated,
            stated_rent: price.and_then(|price| stated_rent::read(subject.body, price)),
        };
        let mut inputs = known.inputs();
        // A better condition shows the comparables after repair, but does not pay for the work.
        let mut as_listed = *corrections;
        if as_listed.condition.take().is_some() {
            inputs.needs_repair |= subject.home(&as_listed).is_ok_and(|home| home.needs_repair());
        }
        Ok(inputs)
    }
}
