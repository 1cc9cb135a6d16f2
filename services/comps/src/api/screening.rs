//! Applies a strategy to the offers of the markets that a request covers.

use std::collections::BTreeMap;

use platbook_api::Reader;
use platbook_criteria::bad;
use platbook_criteria::strategy::activity::Activity;
use platbook_criteria::strategy::outcome::{Figures, Goal, Outcome, RentSource};
use platbook_criteria::strategy::terms::Plan;
use platbook_criteria::strategy::{Fit, Strategy};
use platbook_listing::{HomeIdentity, HomeIndex};
use platbook_protocol::Zip;
use platbook_valuation::{Basis, Confidence, MarketId};
use serde::{Deserialize, Serialize};

use super::forward::Task;
use super::inputs::Known;
use super::order::OfferStanding;
use super::params::Params;
use super::selection::Selection;
use super::subject::zip_text;
use super::{App, Result, ranking, unreadable};
use crate::engine::{Markets, Rank, Tenure};
use crate::flag::estimate_doubts;
use crate::relisting::Spell;
use crate::row::Row;
use crate::valuation::{Counts, Offer, plain};
use crate::value::{Asking, Stage};
use crate::{origin, profile};

const LIMIT: usize = 20;
const LIMIT_MAX: usize = 10_000;
/// The most offers that a replica reads for one request, which bounds its time and memory.
const READ_MAX: usize = 250_000;
/// These select among flags, which most offers lack.
const FLAG_PARAMETERS: [&str; 5] = ["kind", "level", "confidence", "min_discount", "comparables"];

pub(super) struct Screening {
    selection: Selection,
    strategy: Strategy,
    /// `None` for the order `best`, in which homes with doubts follow the others.
    goal: Option<Goal>,
    after: Rank,
    limit: usize,
}

/// The matches in some markets, with one more than a page of them.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Part {
    counts: Counts,
    best: Vec<(Rank, Offer)>,
}

struct Candidate {
    rank: Rank,
    zip: Zip,
    home: HomeIdentity,
    is_undecided: bool,
    offer: Offer,
}

impl Task for Screening {
    const ROUTE: &'static str = "offers";
    type Item = MarketId;
    type Output = Part;

    fn take(params: &mut Params, reader: Reader) -> Result<Screening> {
        if let Some(name) = FLAG_PARAMETERS.into_iter().find(|name| params.text(name).is_some()) {
            return Err(bad(format!("`{name}` applies only to opportunities")));
        }
        let selection = Selection::take(params, reader)?;
        let strategy = Strategy::take(&mut params.0)?;
        let strategy = strategy.ok_or_else(|| bad("`plan` is required: resale, rental or home"))?;
        let goals = Goal::ALL.into_iter().filter(|goal| goal.plan() == strategy.terms.plan);
        let orders = [("best", None)].into_iter().chain(goals.map(|it| (it.name(), Some(it))));
        let goal = params.choice("sort", &Vec::from_iter(orders))?;
        let limit = params.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT);
        let after = ranking::take_cursor(params)?;
        Ok(Screening { selection, strategy, goal, after, limit })
    }

    fn market(_: &App, market: &MarketId) -> Option<MarketId> {
        Some(*market)
    }

    fn is_slow(_: &MarketId) -> bool {
        true
    }

    fn run(&self, app: &App, markets: Vec<MarketId>) -> Result<Vec<Part>> {
        self.selection.check_origins(app)?;
        let today = app.today();
        let mut models =
            [Tenure::Sale, Tenure::Lease].map(|it| Markets::new(&app.engine, it, today));
        let matches = profile::matcher(&self.selection.filter);
        let has_origin = origin::matcher(&self.selection.background);
        let mut candidates = Vec::new();
        let mut read = 0;
        for id in markets {
            let unsold = app.engine.unsold(id).map_err(unreadable)?;
            let mut visit = |row: Row| {
                if row.profile.as_ref().is_some_and(|profile| matches(row.zip, profile))
                    && has_origin(&row.origin)
                    && self.selection.accepts_caveats(row.sale.home.details().caveats)
                {
                    let activity = unsold.activity(&Spell::of(&row, today));
                    let days = row.exposure.days(today);
                    if self.selection.accepts_activity(row.history, days, || activity) {
                        candidates.extend(self.assess(row, activity, &mut models)?);
                    }
                }
                read += 1;
                Ok(read <= READ_MAX)
            };
            app.engine.offers(id, &mut visit).map_err(unreadable)?;
            if read > READ_MAX {
                return Err(bad(format!("the area has over {READ_MAX} offers; add a city or ZIP")));
            }
        }
        Ok(vec![self.best(candidates)])
    }
}

impl Screening {
    pub(super) fn plan(&self) -> Plan {
        self.strategy.terms.plan
    }

    pub(super) fn markets(&self, app: &App) -> Vec<MarketId> {
        ranking::markets(app, &self.selection.filter)
    }

    /// Returns `None` if the offer misses a target.
    fn assess(
        &self,
        row: Row,
        activity: Activity,
        [sales, leases]: &mut [Markets<'_>; 2],
    ) -> anyhow::Result<Option<Candidate>> {
        let home = &row.sale.home;
        let caveats = home.details().caveats;
        let asking = Asking {
            price: row.sale.price.into(),
            days: activity.days_on_market,
            stage: Stage::Offered,
        };
        let is_full = self.selection.view.is_full;
        let may_value = (row.allows_valuation || is_full) && home.area > 0;
        let market = sales.of(home)?;
        let (estimates, source) = if may_value { sales.estimate(home)? } else { None }.unzip();
        let needs_rent = may_value && self.plan() == Plan::Rental;
        let rent = if needs_rent { leases.estimate(home)?.map(|it| it.0) } else { None };
        let is_resale = self.plan() == Plan::Resale;
        let values = estimates.map(|found| market.values(home, &found, Some(asking)));
        let likely = estimates
            .filter(|_| is_resale)
            .and_then(|it| market.likely_close(home, asking, it.as_is.estimate));
        let known = Known {
            asking_price: Some(asking.price),
            likely_price: likely.map(|it| it.price),
            caveats,
            costs: row.costs,
            home: Some((home, &market)),
            value: values.map(|it| it.as_is),
            after_repair: values.and_then(|it| it.after_repair),
            rent: rent.map(|it| it.as_is.estimate.round() as u64),
            renovated: values.and_then(|it| it.renovated),
            stated_rent: row.stated_rent,
        };
        let outcome = self.strategy.terms.apply(&known.inputs());
        let fit = self.strategy.fit(&outcome);
        if fit == Fit::Misses {
            return Ok(None);
        }
        let doubts =
            estimates.map(|it| estimate_doubts(home, &it, asking.price)).unwrap_or_default();
        let is_rough = match outcome.figures {
            Some(Figures::Rental(it)) if it.rent_source != RentSource::Estimate => false,
            _ if is_resale => doubts.is_rough,
            _ => rent.is_some_and(|it| it.as_is.confidence == Confidence::Low),
        };
        let suspicions = [
            ("suspect", doubts.is_suspect),
            (
                "suspect_words",
                market.fit.words.as_ref().is_some_and(|it| it.suspects(row.words, caveats)),
            ),
            ("low_confidence", is_rough),
            ("no_area", home.area == 0 && outcome.figures.is_none()),
        ];
        let mut candidate = self.candidate(row, activity, outcome, fit, &suspicions);
        candidate.offer.market_value = values.map(|it| it.as_is);
        // This applies to a whole market, so it would only erase the order of the other doubts.
        if is_resale && source == Some(Basis::Asking) {
            candidate.offer.doubts.push("asking_prices_only".into());
        }
        Ok(Some(candidate))
    }

    fn candidate(
        &self,
        row: Row,
        activity: Activity,
        outcome: Outcome,
        fit: Fit,
        suspicions: &[(&'static str, bool)],
    ) -> Candidate {
        let home = &row.sale.home;
        let caveats = home.details().caveats;
        let suspicions =
            suspicions.iter().filter(|(_, applies)| *applies).map(|it| it.0.to_string());
        let suspicions = suspicions.chain(outcome.doubts.iter().map(plain));
        // The other plans pay for repairs, so needed work is no reason to doubt their figures.
        let is_repaired = home.needs_repair() && self.plan() != Plan::Home;
        let unpriced = if is_repaired { caveats.after_repair() } else { caveats };
        let has_doubt = self.selection.minds_any(unpriced) || suspicions.clone().next().is_some();
        let cost = match self.goal {
            Some(goal) => outcome.figure(goal).map(|it| if goal.is_cost() { it } else { -it }),
            None => self.strategy.terms.merit(&outcome).map(|merit| -merit),
        };
        let standing = OfferStanding {
            is_incomplete: !outcome.is_complete(),
            has_doubt: has_doubt && self.goal.is_none(),
            cost,
            id_hash: home.identity.listing,
        };
        let offer = Offer {
            activity,
            doubts: caveats.iter().map(|it| it.name().into()).chain(suspicions).collect(),
            id: row.id,
            address: (row.is_locatable || self.selection.view.is_full).then_some(row.address),
            zip: zip_text(row.zip),
            asking_price: row.sale.price.into(),
            market_value: None,
            offer: outcome,
        };
        let rank = standing.rank();
        let home = home.home_identity();
        Candidate { rank, zip: row.zip, home, is_undecided: fit == Fit::Undecided, offer }
    }

    fn best(&self, mut candidates: Vec<Candidate>) -> Part {
        candidates.sort_by_cached_key(|one| one.rank);
        let mut part = Part::default();
        let mut seen: BTreeMap<Zip, HomeIndex<_>> = BTreeMap::new();
        for Candidate { rank, zip, home, is_undecided, offer } in candidates {
            // A home with several listings appears once, under the best one.
            let homes = seen.entry(zip).or_default();
            let is_twin = |(other, price)| home.is_same_offer(&other, [offer.asking_price, price]);
            if homes.get(&home).any(is_twin) {
                continue;
            }
            homes.insert(home, (home, offer.asking_price));
            part.counts.without_area +=
                usize::from(home.area == 0 && offer.offer.figures.is_none());
            if is_undecided {
                part.counts.undecided += 1;
                continue;
            }
            part.counts.total += 1;
            part.counts.meets_margin += usize::from(offer.offer.meets_margin());
            part.counts.incomplete += usize::from(!offer.offer.is_complete());
            if rank > self.after && part.best.len() <= self.limit {
                part.best.push((rank, offer));
            }
        }
        part
    }

    /// Merges the parts, and returns a page with the cursor of the next one.
    pub(super) fn page(&self, parts: Vec<Part>) -> (Counts, Vec<Offer>, Option<String>) {
        let Part { mut counts, mut best } = Part::default();
        for part in parts {
            counts.total += part.counts.total;
            counts.incomplete += part.counts.incomplete;
            counts.undecided += part.counts.undecided;
            counts.without_area += part.counts.without_area;
            counts.meets_margin += part.counts.meets_margin;
            best.extend(part.best);
        }
        best.sort_by_key(|(rank, _)| *rank);
        let cursor = (best.len() > self.limit).then(|| format!("{:032x}", best[self.limit - 1].0));
        (counts, best.into_iter().take(self.limit).map(|(_, offer)| offer).collect(), cursor)
    }
}
