//! Finds the sales from which the comparables of a home are chosen.

use std::ops::Range;

use crate::home::Plane;
use crate::market::Window;
use crate::nearest::{Neighbour, RADIUS_KM, Search};
use crate::reach::Trace;
use crate::{Home, HomeType, Market, Sale};

/// The number of nearest sales from which the most similar are chosen.
const CANDIDATES: usize = 200;
/// Candidates of the subject's own type: the number sought, and the number required.
const SAME_TYPE: usize = 20;
const SAME_TYPE_MIN: usize = 5;
/// The number of comparables that an analyst's choice must leave.
const CHOSEN_MIN: usize = 3;
/// The number of a ZIP's latest sales that are considered for a home without coordinates.
const ZIP_SALES: usize = 400;
/// Two records of a home may be geocoded this far apart.
const PREVIOUS_KM: f32 = 0.1;
/// The age of a previous sale. A more recent one may be another record of the same transaction.
const PREVIOUS_DAYS: Range<i32> = 31..3_653;

/// An analyst's choice of comparables. The default leaves it to the estimator.
#[derive(Clone, Copy, Default)]
#[non_exhaustive]
pub struct Choice<'a> {
    /// The [ID hashes](crate::Identity::hash) of sales to leave out.
    pub excluded: &'a [u64],
    /// Sales to use regardless of the limits, from [`Model::sales`](crate::Model::sales).
    pub included: &'a [Sale],
    /// The greatest distance.
    pub km_max: Option<f32>,
    /// The greatest age of a sale on the valuation date.
    pub age_days_max: Option<u16>,
    /// The greatest difference in living area, as a fraction of the subject's.
    pub area_difference_max: Option<f32>,
    /// A costly condition, which is tested on a few hundred sales at most.
    pub permits: Option<&'a dyn Fn(&Sale) -> bool>,
    /// Whether the subject's own building is left out.
    pub(crate) other_sites_only: bool,
    /// Learns how far the searches have looked.
    pub(crate) trace: Option<&'a Trace>,
}

impl std::fmt::Debug for Choice<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Choice").field("excluded", &self.excluded).finish_non_exhaustive()
    }
}

impl Choice<'_> {
    /// Returns whether sales are added or limited.
    pub fn is_restrictive(&self) -> bool {
        !self.included.is_empty()
            || self.km_max.or(self.area_difference_max).is_some()
            || self.age_days_max.is_some()
    }

    /// Returns the choice with which a known price is predicted. A landlord prices the flats of one
    /// site together, which would make rents look far more predictable than they are for a home
    /// that is not yet let.
    pub(crate) fn for_known_price(sale: &Sale) -> Choice<'static> {
        Choice { other_sites_only: sale.home.details.is_rental, ..Choice::default() }
    }

    pub(crate) fn includes(&self, sale: &Sale) -> bool {
        self.included.contains(sale)
    }
}

/// Searches one window of a market on behalf of one home.
pub(crate) struct Candidates<'a> {
    pub(crate) market: &'a Market,
    pub(crate) window: &'a Window,
    pub(crate) home: &'a Home,
    pub(crate) choice: &'a Choice<'a>,
}

impl<'a> Candidates<'a> {
    /// Returns the candidates and the distance to the fifth-nearest of the home's type, or `None`
    /// if there are too few.
    pub(crate) fn find(&self) -> Option<(Vec<Neighbour<'a>>, f32)> {
        let Candidates { home, choice, .. } = *self;
        let has_type = |neighbour: &&Neighbour<'_>| neighbour.sale.home.kind == home.kind;
        let mut found = self.nearest(None, CANDIDATES);
        if found.iter().filter(has_type).count() < SAME_TYPE {
            found.retain(|neighbour| !has_type(&neighbour));
            found.truncate(SAME_TYPE);
            found.extend(self.nearest(Some(home.kind), SAME_TYPE));
        }
        found.retain(|neighbour| self.is_permitted(neighbour));
        let fifth = found.iter().filter(has_type).nth(SAME_TYPE_MIN - 1).map(|fifth| fifth.km);
        let plane = Plane::at(home.position);
        found.extend(choice.included.iter().map(|sale| Neighbour {
            sale,
            km: if home.is_located() { plane.km(sale.point()) } else { 0.0 },
        }));
        let suffices = fifth.is_some() || choice.is_restrictive() && found.len() >= CHOSEN_MIN;
        // An unknown distance counts as a long one, which makes the confidence low.
        suffices.then(|| (found, fifth.filter(|_| home.is_located()).unwrap_or(f32::INFINITY)))
    }

    fn nearest(&self, kind: Option<HomeType>, count: usize) -> Vec<Neighbour<'a>> {
        let Candidates { home, market, .. } = *self;
        let accepts = |sale: &Sale| !sale.is_of(home) && self.accepts(sale);
        let days = self.limited(self.window.days.clone());
        let km = self.choice.km_max.unwrap_or(RADIUS_KM);
        let search = Search { home, days: days.clone(), kind, count, km };
        let found = search.run(&market.blocks, self.choice.trace, accepts);
        if home.is_located() || !found.is_empty() {
            return found;
        }
        if let Some(trace) = self.choice.trace {
            trace.read_zip(home.details.zip);
        }
        let wanted = |sale: &&Sale| kind.is_none_or(|kind| kind == sale.home.kind) && accepts(sale);
        let blocks = market.blocks.iter().map(|block| block.in_zip(home.details.zip, days.clone()));
        let mut sales: Vec<&Sale> =
            blocks.flat_map(|sales| sales.rev().filter(wanted).take(ZIP_SALES)).collect();
        sales.sort_unstable_by_key(|sale| std::cmp::Reverse(sale.order()));
        sales.truncate(ZIP_SALES);
        sales.sort_by_key(|sale| sale.home.area.abs_diff(home.area));
        sales.into_iter().take(count).map(|sale| Neighbour { sale, km: 0.0 }).collect()
    }

    /// Returns the latest sale of the home itself before it was listed.
    pub(crate) fn previous(&self) -> Option<Neighbour<'a>> {
        let Candidates { home, window, .. } = *self;
        let listed_on = Some(home.details.listed_on.into()).filter(|day| *day > 0);
        let end = (window.as_of + 1 - PREVIOUS_DAYS.start).min(listed_on.unwrap_or(i32::MAX));
        let days = self.limited(window.as_of - PREVIOUS_DAYS.end..end);
        let search = Search { home, days, kind: None, count: SAME_TYPE, km: PREVIOUS_KM };
        let is_earlier_record = |sale: &Sale| {
            sale.home.identity.listing != home.identity.listing && home.is_same(&sale.home)
        };
        let found = search.run(&self.market.blocks, self.choice.trace, is_earlier_record);
        let last = found.into_iter().max_by_key(|one| one.sale.order())?;
        // The sale of a house that has since been replaced says nothing about the new one.
        let is_replaced = Sale { home: *home, ..*last.sale }.predates_house();
        (!is_replaced && self.accepts(last.sale) && self.is_permitted(&last)).then_some(last)
    }

    fn limited(&self, days: Range<i32>) -> Range<i32> {
        let oldest = self.choice.age_days_max.map(|age| self.window.as_of - i32::from(age));
        oldest.unwrap_or(i32::MIN).max(days.start).min(days.end)..days.end
    }

    fn accepts(&self, sale: &Sale) -> bool {
        let Candidates { home, choice, .. } = *self;
        let difference = f32::from(home.area.abs_diff(sale.home.area)) / f32::from(home.area);
        !(sale.predates_house()
            || choice.excluded.contains(&sale.home.identity.listing)
            || choice.includes(sale)
            || choice.area_difference_max.is_some_and(|most| difference > most)
            || choice.other_sites_only && home.shares_site(&sale.home))
    }

    fn is_permitted(&self, neighbour: &Neighbour<'_>) -> bool {
        self.choice.permits.is_none_or(|permits| permits(neighbour.sale))
    }
}
