//! Screens sales, so that statistics and valuations use each market price once.
//!
//! [`Listing::sale_defect`] judges one record. [`screen`] compares the sales of a ZIP or a
//! neighbourhood with each other. Its verdict on a sale never depends on the sales of later days.

use std::collections::{HashMap, VecDeque};

use xxhash_rust::xxh3::xxh3_64;

use crate::statistics::upper_median;
use crate::{Date, Field, HomeIdentity, HomeIndex, Listing, Market, without_accents};

/// A lower price of a building is a transfer between related parties, or a placeholder.
pub const PRICE_MIN: u64 = 10_000;
/// The same for land, which can really be cheap.
const LAND_PRICE_MIN: u64 = 1_000;
/// A county can record a sale this many days after the closing that an MLS reports.
const RECORDING_DAYS: i32 = 30;
/// The number of recent sales whose median is the usual price.
const REFERENCE_SALES: usize = 101;
/// The distance within which two sales at one price are suspected of being one deed.
const ADJACENT_KM: f64 = 0.5;
/// How many times the usual price the parts of a deed cost at least, from two parts to many.
const MULTIPLE_MIN: f64 = 1.5;
const MULTIPLE_MAX: f64 = 2.5;
/// The number of sales with one date and price that are compared with each other.
const GROUP_MAX: usize = 64;

/// The reason why a closing price is not evidence of a home's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Defect {
    /// Another record reports the same sale.
    Duplicate,
    /// The price is a token amount.
    Nominal,
    /// The price is the total for several parcels.
    MultiParcel,
    /// The source says that the sale was not at arm's length.
    Unqualified,
}

impl Defect {
    /// All defects. Services store positions in this list, so only append to it.
    pub const ALL: &[Defect] =
        &[Defect::Duplicate, Defect::Nominal, Defect::MultiParcel, Defect::Unqualified];

    /// Returns a stable identifier.
    pub fn name(self) -> &'static str {
        match self {
            Defect::Duplicate => "duplicate_sale",
            Defect::Nominal => "nominal",
            Defect::MultiParcel => "multi_parcel",
            Defect::Unqualified => "unqualified",
        }
    }
}

/// What screening needs to know about a sale or a lease.
#[derive(Clone, Copy, Debug)]
pub struct Closing {
    /// The home.
    pub home: HomeIdentity,
    /// The result of [`locality`], which separates homes that have no ZIP.
    pub locality: u32,
    /// The latitude and longitude.
    pub position: Option<(f64, f64)>,
    /// The market. Closings are compared only within one.
    pub market: Market,
    /// The closing date.
    pub day: Date,
    /// The closing price, if it is disclosed.
    pub price: Option<u64>,
    /// The defect of the record itself.
    pub defect: Option<Defect>,
}

/// Returns a stable hash of a city's name, or 0 if there is none.
pub fn locality(city: Option<&str>) -> u32 {
    city.map_or(0, |city| xxh3_64(without_accents(city).to_lowercase().as_bytes()) as u32)
}

impl Closing {
    /// Returns the door, area and price. Sources spell a street in their own ways, but two homes
    /// that close on one day hardly share all of these.
    fn terms(&self) -> Option<(u32, u32, u64)> {
        (self.home.area > 0).then_some((self.home.door()?, self.home.area, self.price?))
    }

    /// Returns whether nothing but the street's name sets two closings of equal terms apart.
    fn may_respell(&self, other: &Closing) -> bool {
        (self.home.parcel == 0 || other.home.parcel == 0)
            && self.locality == other.locality
            && self.is_adjacent(other)
    }

    fn is_adjacent(&self, other: &Closing) -> bool {
        self.position.zip(other.position).is_none_or(|(one, other)| {
            let east = (one.1 - other.1) * one.0.to_radians().cos();
            (one.0 - other.0).hypot(east) * 111.2 <= ADJACENT_KM
        })
    }

    /// Returns whether this closing of the same home repeats an earlier one.
    fn repeats(&self, earlier: &Closing) -> bool {
        let has_same_price = self.price.is_none() || self.price == earlier.price;
        let days = self.day.0 - earlier.day.0;
        // Without parcels, different prices on one day are more likely two flats at one address.
        let is_restated = days == 0 && self.home.parcel != 0 && earlier.home.parcel != 0;
        self.is_adjacent(earlier) && (is_restated || has_same_price && days <= RECORDING_DAYS)
    }
}

impl Listing<'_> {
    /// Returns the defect that the record of a sale shows by itself.
    pub fn sale_defect(&self) -> Option<Defect> {
        let price_min = match self.market() {
            Market::Sale if self.is_closed() => PRICE_MIN,
            Market::Land if self.is_closed() => LAND_PRICE_MIN,
            Market::Sale | Market::Land | Market::Lease => return None,
        };
        if self.close_price().is_some_and(|price| price < price_min) {
            Some(Defect::Nominal)
        } else if self.flag(Field::MultiParcelSaleYN) == Some(true)
            || self.number(Field::ParcelsSold) > Some(1.0)
        {
            Some(Defect::MultiParcel)
        } else {
            (self.flag(Field::QualifiedSaleYN) == Some(false)).then_some(Defect::Unqualified)
        }
    }

    /// Returns the input of [`screen`], if the listing is closed and has a closing date.
    pub fn closing(&self) -> Option<Closing> {
        Some(Closing {
            day: self.closed_on()?,
            home: self.home(),
            locality: locality(self.text(Field::City).as_deref()),
            position: self.coordinates(),
            market: self.market(),
            price: self.close_price(),
            defect: self.sale_defect(),
        })
    }
}

/// Returns the defect of each closing, or `None` for a qualified sale. Among equally good records
/// of one sale, the first is kept.
pub fn screen(closings: &[Closing]) -> Vec<Option<Defect>> {
    let mut defects: Vec<_> = closings.iter().map(|closing| closing.defect).collect();
    let mut order: Vec<usize> = (0..closings.len()).collect();
    order.sort_by_key(|at| {
        let Closing { market, day, price, defect, .. } = closings[*at];
        (market, day, price.is_none(), defect.is_some())
    });
    for market in order.chunk_by(|a, b| closings[*a].market == closings[*b].market) {
        let mut homes = HomeIndex::<usize>::default();
        let mut recent = VecDeque::new();
        for day in market.chunk_by(|a, b| closings[*a].day == closings[*b].day) {
            let mut priced = Vec::new();
            let mut doors = HashMap::new();
            for &at in day {
                let closing = &closings[at];
                let twin = closing.terms().map(|terms| *doors.entry(terms).or_insert(at));
                if twin.is_some_and(|twin| twin != at && closing.may_respell(&closings[twin]))
                    || homes.get(&closing.home).any(|earlier| closing.repeats(&closings[earlier]))
                {
                    defects[at] = Some(Defect::Duplicate);
                    continue;
                }
                homes.insert(closing.home, at);
                let is_sale = closing.market != Market::Lease && closing.defect.is_none();
                priced.extend(closing.price.filter(|_| is_sale).map(|price| (price, at)));
            }
            priced.sort_unstable();
            for at in multi_parcel(closings, &priced, &mut recent) {
                defects[at] = Some(Defect::MultiParcel);
            }
        }
    }
    defects
}

/// Returns the parts of multi-parcel deeds among one day's sales, which are sorted by price, and
/// adds the others to `recent`.
fn multi_parcel<'a>(
    closings: &'a [Closing],
    priced: &[(u64, usize)],
    recent: &mut VecDeque<&'a Closing>,
) -> Vec<usize> {
    let (groups, singles): (Vec<_>, Vec<_>) =
        priced.chunk_by(|a, b| a.0 == b.0).partition(|group| group.len() > 1);
    // All of today's sales stay, because the last ones in this order are the most expensive.
    recent.drain(..recent.len().saturating_sub(REFERENCE_SALES));
    let earlier = recent.len();
    recent.extend(singles.iter().map(|single| &closings[single[0].1]));
    let usual = if groups.is_empty() { None } else { Usual::of(recent) };
    let mut parts = Vec::new();
    for group in groups {
        for &(price, at) in group {
            let own = &closings[at];
            let others = group.iter().take(GROUP_MAX).filter(|(_, other)| *other != at);
            let others = others.map(|(_, other)| &closings[*other]);
            if is_part(own, price as f64, others, usual) {
                parts.push(at);
            } else {
                recent.push_back(own);
            }
        }
    }
    // Sources with monthly dates have very long days. An even sample keeps their median.
    let today = recent.split_off(earlier);
    recent.extend(today.iter().step_by(today.len() / REFERENCE_SALES + 1));
    parts
}

/// The medians of recent sales.
#[derive(Clone, Copy)]
struct Usual {
    price: f64,
    per_area: Option<f64>,
}

impl Usual {
    fn of(sales: &VecDeque<&Closing>) -> Option<Usual> {
        let median = |value: fn(f64, u32) -> Option<f64>| {
            let values = sales.iter().filter_map(|one| value(one.price? as f64, one.home.area));
            let mut values: Vec<f64> = values.collect();
            upper_median(&mut values)
        };
        Some(Usual {
            price: median(|price, _| Some(price))?,
            per_area: median(|price, area| (area > 0).then(|| price / f64::from(area))),
        })
    }

    /// Returns how many times the usual price the average home of a group costs.
    fn multiple(self, price: f64, group: &[&Closing]) -> f64 {
        let areas = || group.iter().map(|one| f64::from(one.home.area)).filter(|area| *area > 0.0);
        match (self.per_area, areas().count()) {
            (Some(per_area), count @ 1..) => price * count as f64 / areas().sum::<f64>() / per_area,
            _ => price / self.price,
        }
    }
}

/// Decides whether a sale shares a deed with `others` of the same date and price.
///
/// Equal prices alone prove nothing: they are round, and builders sell identical homes on one day.
/// The price must also be too high for one home.
fn is_part<'a>(
    own: &'a Closing,
    price: f64,
    others: impl Iterator<Item = &'a Closing>,
    usual: Option<Usual>,
) -> bool {
    let others = others.filter(|other| own.home.is_same(&other.home) == Some(false));
    let others = others.filter(|other| other.locality == own.locality);
    let all: Vec<&Closing> = others.chain([own]).collect();
    // The parts of one deed come from one source, which locates all of them or none.
    let is_beside =
        |one: &&Closing| own.position.is_some() == one.position.is_some() && own.is_adjacent(one);
    let adjacent: Vec<&Closing> = all.iter().copied().filter(is_beside).collect();
    let Some(usual) = usual else {
        // Nothing to compare with. A whole group of equal prices suggests a list price instead.
        let parcels = adjacent.iter().filter(|one| one.home.parcel != 0).count();
        return (3..GROUP_MAX).contains(&parcels);
    };
    // The square root lies halfway between the price of one home and that of all.
    let limit = (adjacent.len() as f64).sqrt().clamp(MULTIPLE_MIN, MULTIPLE_MAX);
    adjacent.len() >= 2 && usual.multiple(price, &adjacent) > limit
        || all.len() >= 3 && usual.multiple(price, &all) > MULTIPLE_MAX
}
