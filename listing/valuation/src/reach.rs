//! Finds the estimates that a new or removed sale can change while the parameters stand.
//!
//! An estimate reads sales only through searches for the nearest ones. Each search reports how far
//! it had to look, and a sale beyond all those distances would have been found by none.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;

use crate::home::{KM_PER_UNIT, Plane};
use crate::nearest::Search;
use crate::{Choice, Home, HomeType, Model, Sale};

/// Covers rounding, and the difference between the projections around two records of one home.
const SLACK: f32 = 1.001;

/// The distances within which the estimates of one home depend on sales.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    position: [i32; 2],
    kind: HomeType,
    /// For the sales in the model's window.
    any_km: f32,
    /// For those of the home's own type, which may be rare.
    own_type_km: f32,
    /// For the sales before the window, which matter only because of the home's previous sale.
    earlier_km: f32,
    /// A ZIP whose sales were read wherever they are, or 0.
    zip: u32,
}

/// Collects a [`Reach`] during an estimate.
pub(crate) struct Trace {
    window_start: i32,
    reach: Cell<Reach>,
}

impl Trace {
    /// Records that a search has considered the sales within `km` of its own home.
    pub(crate) fn searched(&self, search: &Search<'_>, km: f32) {
        let mut reach = self.reach.get();
        let km = (km + Plane::at(reach.position).km(search.home.position)) * SLACK;
        if search.days.start < self.window_start {
            reach.earlier_km = reach.earlier_km.max(km);
        }
        if search.days.end > self.window_start {
            let is_own_type = search.kind == Some(reach.kind);
            let widened = if is_own_type { &mut reach.own_type_km } else { &mut reach.any_km };
            *widened = widened.max(km);
        }
        self.reach.set(reach);
    }

    pub(crate) fn read_zip(&self, zip: u32) {
        let mut reach = self.reach.get();
        if ![0, zip].contains(&reach.zip) {
            // The previous sale states another ZIP. That is too rare to deserve a field.
            reach.any_km = f32::INFINITY;
            reach.earlier_km = f32::INFINITY;
        }
        self.reach.set(Reach { zip, ..reach });
    }
}

/// Returns the result of `estimate`, and the reach of the estimates that it makes with its choice.
pub fn traced<T>(
    model: &Model,
    home: &Home,
    estimate: impl FnOnce(&Choice<'_>) -> T,
) -> (T, Reach) {
    let Home { position, kind, .. } = *home;
    let reach = Reach { position, kind, any_km: 0.0, own_type_km: 0.0, earlier_km: 0.0, zip: 0 };
    let trace = Trace { window_start: model.days().start, reach: Cell::new(reach) };
    let result = estimate(&Choice { trace: Some(&trace), ..Choice::default() });
    (result, trace.reach.get())
}

/// The sales that the market of a model has gained or lost.
#[derive(Debug)]
pub struct ChangedSales {
    window: Range<i32>,
    /// From south to north.
    sales: Vec<Sale>,
    zips: BTreeSet<u32>,
}

impl ChangedSales {
    /// Ignores the sales after the model's window.
    pub fn new(model: &Model, sales: &[Sale]) -> ChangedSales {
        let window = model.days();
        let mut sales = Vec::from_iter(sales.iter().filter(|sale| sale.day < window.end).copied());
        sales.sort_unstable_by_key(|sale| sale.point()[0]);
        let zips = sales.iter().map(|sale| sale.home.details.zip).filter(|zip| *zip != 0).collect();
        ChangedSales { window, sales, zips }
    }

    /// Returns whether no estimate can have changed.
    pub fn is_empty(&self) -> bool {
        self.sales.is_empty()
    }

    /// Returns whether the estimates with this reach may have changed.
    pub fn affect(&self, reach: &Reach) -> bool {
        let Reach { position, kind, any_km, own_type_km, earlier_km, zip } = *reach;
        let limit = |sale: &Sale| match sale {
            _ if sale.day < self.window.start => earlier_km,
            _ if sale.home.kind == kind => any_km.max(own_type_km),
            _ => any_km,
        };
        // The conversion saturates, so an infinite reach covers every latitude.
        let units = (any_km.max(own_type_km).max(earlier_km) * SLACK / KM_PER_UNIT) as i32;
        let south = position[0].saturating_sub(units);
        let north = position[0].saturating_add(units);
        let first = self.sales.partition_point(|sale| sale.point()[0] < south);
        let mut band = self.sales[first..].iter().take_while(|sale| sale.point()[0] <= north);
        self.zips.contains(&zip)
            || band.any(|sale| Plane::at(position).km(sale.point()) <= limit(sale))
    }
}
