//! Repeat sales: the evidence of what a home that sold once would fetch from another buyer.

use std::collections::HashMap;

use crate::normal::NormalEquations;
use crate::{Block, Sale};

/// A quicker resale usually follows a renovation, which the records often omit.
const HELD_DAYS: std::ops::Range<i32> = 546..3_653;
/// An even quicker one leaves no time for work, and often passes a contract on.
const QUICK_DAYS: std::ops::Range<i32> = 60..HELD_DAYS.start;
const AREA_DIFFERENCE_MAX: f64 = 0.1;
/// A greater change in the year of construction means another house.
const BUILT_DIFFERENCE_MAX: u16 = 10;
const BLOCK_REPEATS_MAX: usize = 4_000;
/// Fewer repeat sales cannot tell the market's movement from that of their homes.
const INDEX_REPEATS_MIN: usize = 50;
const STEP_DAYS: i32 = 91;
const STEPS_MAX: i32 = 80;
/// The penalty on a change in the slope of the index, counted in repeat sales.
const BEND_RIDGE: f64 = 5.0;
/// A log error beyond this loses weight in the next round of the fit.
const ERROR_TYPICAL: f64 = 0.1;
const ROUNDS: usize = 5;

/// Two consecutive sales of a home.
#[derive(Clone, Copy, Debug)]
pub struct Repeat {
    /// The earlier sale.
    pub first: Sale,
    /// Its last asking price. A [`Block`] does not know it, so the caller adds it.
    pub asking_price: Option<u64>,
    /// Its time on the market, which the caller adds too.
    pub days: Option<u32>,
    /// The date of the later sale, in days since 1970.
    pub resold_on: i32,
    /// The price of the later sale.
    pub resale_price: f64,
}

fn is_same_house(first: &Sale, second: &Sale) -> bool {
    let [old, new] = [first.home, second.home];
    f64::from(old.area.abs_diff(new.area)) <= AREA_DIFFERENCE_MAX * f64::from(old.area)
        && old.built.zip(new.built).is_none_or(|(a, b)| a.abs_diff(b) <= BUILT_DIFFERENCE_MAX)
        && !first.predates_house()
}

/// Returns the latest repeat sales of a block that have no recorded improvement between them.
pub fn repeat_sales(block: &Block) -> Vec<Repeat> {
    pairs(block, |first, second| {
        let is_repaired = first.home.needs_repair() && !second.home.needs_repair();
        HELD_DAYS.contains(&(second.day - first.day)) && !is_repaired
    })
}

/// Returns the latest resales of a block that may have followed a renovation.
pub fn quick_resales(block: &Block) -> Vec<Repeat> {
    pairs(block, |first, second| {
        QUICK_DAYS.contains(&(second.day - first.day)) && !second.home.needs_repair()
    })
}

fn pairs(block: &Block, accepts: impl Fn(&Sale, &Sale) -> bool) -> Vec<Repeat> {
    #[derive(Clone, Copy, PartialEq, Eq, Hash)]
    enum Key {
        Parcel(u32),
        Address(u32),
        Position([i32; 2]),
    }
    let mut latest: HashMap<Key, &Sale> = HashMap::new();
    let mut repeats = Vec::new();
    for sale in block.during(1..i32::MAX).filter(|sale| !sale.home.details.is_rental) {
        let home = &sale.home;
        let keys = [
            Key::Parcel(home.identity.parcel),
            Key::Address(home.identity.address),
            Key::Position(home.position),
        ];
        let earlier = keys.into_iter().filter_map(|key| latest.insert(key, sale));
        let first = earlier.filter(|one| home.is_same(&one.home)).max_by_key(|one| one.order());
        let first = first.filter(|first| is_same_house(first, sale) && accepts(first, sale));
        repeats.extend(first.map(|first| Repeat {
            first: *first,
            asking_price: None,
            days: None,
            resold_on: sale.day,
            resale_price: sale.price.into(),
        }));
    }
    repeats.split_off(repeats.len().saturating_sub(BLOCK_REPEATS_MAX))
}

/// Restates each resale price at the level of its first sale, by a quarterly repeat-sales index,
/// and orders them by date. Returns `None` if there are too few for an index.
pub fn deflated(mut repeats: Vec<Repeat>) -> Option<Vec<Repeat>> {
    if repeats.len() < INDEX_REPEATS_MIN {
        return None;
    }
    repeats.sort_unstable_by_key(|one| (one.resold_on, one.first.order()));
    let last_day = repeats.last()?.resold_on;
    repeats.retain(|one| last_day - one.first.day < STEPS_MAX * STEP_DAYS);
    let step = |day: i32| ((last_day - day) / STEP_DAYS) as usize;
    let size = repeats.iter().map(|one| step(one.first.day)).max()? + 1;
    let change =
        |levels: &[f64], one: &Repeat| levels[step(one.resold_on)] - levels[step(one.first.day)];
    let mut levels = vec![0.0; size];
    for round in 0..ROUNDS {
        let mut equations = NormalEquations::new(size);
        equations.add_row(&[(0, 1.0)], 0.0, 1.0);
        for at in 2..size {
            equations.add_row(&[(at - 2, 1.0), (at - 1, -2.0), (at, 1.0)], 0.0, BEND_RIDGE);
        }
        for one in &repeats {
            let gain = one.resale_price.ln() - one.first.log_price();
            let error = if round == 0 { 0.0 } else { (gain - change(&levels, one)).abs() };
            let row = [(step(one.resold_on), 1.0), (step(one.first.day), -1.0)];
            equations.add_row(&row, gain, ERROR_TYPICAL / error.max(ERROR_TYPICAL));
        }
        levels = equations.solve()?.0;
    }
    for one in &mut repeats {
        one.resale_price /= change(&levels, one).exp();
    }
    Some(repeats)
}
