//! Screens the closings of a ZIP against each other. This module performs no I/O.
//!
//! One listing's closing can make that of another a duplicate or a part of a deed. Closings are
//! therefore amended for the whole ZIP, after all its listings have advanced.
//!
//! A verdict never depends on later days, and on earlier ones only through their verdicts within a
//! limited span. A *window* of recent closings is therefore screened on its own. If that reproduces
//! the stored verdicts in the span before the first change, the later verdicts are those that all
//! closings would give. Otherwise the window is widened.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use platbook_listing::Market;
use platbook_listing::sales::{Closing, Defect, screen};

use super::events::{Amendments, Event};
use super::settled::Settled;
use super::state::ListingState;
use crate::error::WarehouseError;

/// How many days before the first change each window starts. The last one has all closings.
const WINDOW_DAYS: [i32; 4] = [64, 256, 1_024, i32::MAX];
/// [`screen`] finds a duplicate of a closing at most this many days later.
const DUPLICATE_DAYS: i32 = 30;
/// It judges equal prices of one day by this many earlier sales.
const REFERENCE_SALES: usize = 101;
/// It samples the sales of a long day, and keeps at least this many.
const SAMPLED_SALES_MIN: usize = REFERENCE_SALES / 2;

type Listings<'a> = BTreeMap<&'a str, ListingState>;

/// The closings of the listings that are about to change.
pub(super) struct Closings<'a> {
    ids: BTreeSet<&'a str>,
    /// By listing ID and ordinal.
    before: BTreeMap<(&'a str, u32), Event>,
}

/// A closing in a window.
#[derive(Clone, Copy, Debug)]
struct Verdict {
    closing: Closing,
    stored: Option<Defect>,
    found: Option<Defect>,
}

impl<'a> Closings<'a> {
    pub(super) fn of(ids: BTreeSet<&'a str>, listings: &Listings<'a>) -> Closings<'a> {
        let known = ids.iter().filter_map(|id| Some((*id, listings.get(id)?)));
        let all = known.flat_map(|(id, listing)| {
            listing.timeline.closings().map(move |event| ((id, event.ordinal), *event))
        });
        Closings { before: all.collect(), ids }
    }

    /// Screens the current closings, and returns how their rows differ from the stored ones.
    pub(super) fn amend(
        mut self,
        listings: &mut Listings<'a>,
        settled: &mut Settled<'_>,
    ) -> Result<BTreeMap<String, Amendments>, WarehouseError> {
        let changed = self.changed(listings);
        let mut first_days: BTreeMap<Market, i32> = BTreeMap::new();
        for event in self.before.values().chain(changed.values()) {
            let first = first_days.entry(event.version.market).or_insert(event.day.0);
            *first = event.day.0.min(*first);
        }
        let mut amendments: BTreeMap<String, Amendments> = BTreeMap::new();
        for (market, first) in first_days {
            for (id, stored, defect) in verdicts(listings, settled, market, first)? {
                let key = self.ids.get(id.as_str()).map(|id| (*id, stored.ordinal));
                let before = match key.filter(|key| changed.contains_key(key)) {
                    Some(key) => self.before.remove(&key),
                    None if defect == stored.defect => continue,
                    None => Some(stored),
                };
                if let Some(listing) = settled.listings.get_mut(&id) {
                    set_defect(listing, stored.ordinal, defect);
                    settled.revived.insert(id.clone());
                } else if let Some(listing) = listings.get_mut(id.as_str()) {
                    set_defect(listing, stored.ordinal, defect);
                }
                let event = Event { defect, ..stored };
                if before.is_none_or(|before| before.row("", "") != event.row("", "")) {
                    let amendments = amendments.entry(id).or_default();
                    amendments.removed.extend(before);
                    amendments.added.push(event);
                }
            }
        }
        for ((id, _), withdrawn) in self.before {
            amendments.entry(id.to_string()).or_default().removed.push(withdrawn);
        }
        Ok(amendments)
    }

    /// Returns the closings that are new or differ, and drops the others from `before`.
    fn changed(&mut self, listings: &mut Listings<'a>) -> BTreeMap<(&'a str, u32), Event> {
        let mut changed = Closings::of(self.ids.clone(), listings).before;
        changed.retain(|key, event| {
            let Some(before) = self.before.get(key).copied() else { return true };
            let screened = Event { defect: before.defect, ..*event };
            if before.version.sale != event.version.sale
                || before.row("", "") != screened.row("", "")
            {
                return true;
            }
            // A replay has returned the closing without its verdict.
            if let Some(listing) = listings.get_mut(key.0) {
                set_defect(listing, key.1, before.defect);
            }
            self.before.remove(key);
            false
        });
        changed
    }
}

fn set_defect(listing: &mut ListingState, ordinal: u32, defect: Option<Defect>) {
    let events = listing.timeline.events.iter_mut();
    events.filter(|event| event.ordinal == ordinal).for_each(|event| event.defect = defect);
}

/// Returns the closings of a market from the day `first` on, with their listings and new verdicts.
fn verdicts(
    listings: &Listings<'_>,
    settled: &mut Settled<'_>,
    market: Market,
    first: i32,
) -> Result<Vec<(String, Event, Option<Defect>)>, WarehouseError> {
    for days in WINDOW_DAYS {
        let from = if days == i32::MAX { i32::MIN } else { first.saturating_sub(days) };
        settled.reach(from)?;
        let from = if settled.is_complete() { i32::MIN } else { from };
        let others = settled.listings.iter().map(|(id, listing)| (id.as_str(), listing));
        let all = listings.iter().map(|(id, listing)| (*id, listing)).chain(others);
        let mut window: Vec<(&str, &Event)> = all
            .flat_map(|(id, listing)| listing.timeline.closings().map(move |event| (id, event)))
            .filter(|(_, event)| event.version.market == market && event.day.0 >= from)
            .collect();
        // Among equally good records of a sale, the first is kept.
        window.sort_by_key(|(id, event)| (*id, event.ordinal));
        let closings: Vec<Closing> = window.iter().map(|(_, event)| closing(event)).collect();
        let defects = screen(&closings);
        let pairs = window.into_iter().zip(defects);
        let verdicts = pairs.clone().zip(closings).map(|(((_, event), found), closing)| Verdict {
            closing,
            stored: event.defect,
            found,
        });
        if from == i32::MIN || is_conclusive(verdicts.collect(), first) {
            let later = pairs.filter(|((_, event), _)| event.day.0 >= first);
            return Ok(later.map(|((id, event), found)| (id.to_string(), *event, found)).collect());
        }
    }
    unreachable!("the last window has all closings")
}

/// Returns whether closings before the window cannot affect its verdicts from the day `first` on.
/// The window has one market, and starts at least [`DUPLICATE_DAYS`] earlier.
fn is_conclusive(mut window: Vec<Verdict>, first: i32) -> bool {
    window.sort_by_key(|one| one.closing.day);
    let (earlier, later) = window.split_at(window.partition_point(|one| one.closing.day.0 < first));
    let mut prices = HashSet::new();
    let sales = later.iter().map(|one| one.closing).filter(|one| one.market != Market::Lease);
    let has_equal_prices =
        sales.filter_map(|one| Some((one.day.0, one.price?))).any(|sale| !prices.insert(sale));
    let mut missing = if has_equal_prices { REFERENCE_SALES } else { 0 };
    for day in earlier.chunk_by(|a, b| a.closing.day == b.closing.day).rev() {
        if missing == 0 && day[0].closing.day.0 < first - DUPLICATE_DAYS {
            break;
        }
        if day.iter().any(|one| one.stored != one.found) {
            return false;
        }
        let sales = day.iter().filter(|one| one.found.is_none() && one.closing.price.is_some());
        missing = missing.saturating_sub(sales.count().min(SAMPLED_SALES_MIN));
    }
    missing == 0
}

fn closing(event: &Event) -> Closing {
    let sale = event.version.sale;
    Closing {
        home: sale.home,
        locality: sale.locality,
        position: sale.position,
        market: event.version.market,
        day: event.day,
        price: event.price.and_then(|price| price.try_into().ok()),
        defect: sale.defect,
    }
}

#[cfg(test)]
mod tests {
    use platbook_listing::{Date, HomeIdentity};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Returns a year of closings of few homes, so that many repeat another or share its price.
    fn year(rng: &mut StdRng) -> Vec<Closing> {
        let homes = [8, 60, 5_000][rng.random_range(0..3)];
        let count = rng.random_range(100..700);
        let mut closing = || {
            let day = rng.random_range(0..365);
            // The usual price changes, so the verdict on a deed depends on the reference.
            let price = 100_000 * rng.random_range(1..3 + day as u64 / 40 % 3 * 2);
            Closing {
                home: HomeIdentity { parcel: rng.random_range(1..=homes), address: 0, area: 1_000 },
                locality: 0,
                position: None,
                market: Market::Sale,
                day: Date(day),
                price: Some(price),
                defect: None,
            }
        };
        (0..count).map(|_| closing()).collect()
    }

    /// This also ties the constants above to the rules of `screen`.
    #[test]
    fn a_conclusive_window_has_the_verdicts_of_all_closings() {
        let mut conclusive = 0;
        let mut misleading = 0;
        for seed in 0..40 {
            let mut rng = StdRng::seed_from_u64(seed);
            let all = year(&mut rng);
            let stored = screen(&all);
            for _ in 0..5 {
                let first = rng.random_range(200..365);
                let from = first - rng.random_range(DUPLICATE_DAYS..200);
                let (closings, stored): (Vec<Closing>, Vec<Option<Defect>>) =
                    all.iter().zip(&stored).filter(|(one, _)| one.day.0 >= from).unzip();
                let verdicts = closings.iter().zip(stored).zip(screen(&closings));
                let window: Vec<Verdict> = verdicts
                    .map(|((closing, stored), found)| Verdict { closing: *closing, stored, found })
                    .collect();
                let mut later = window.iter().filter(|one| one.closing.day.0 >= first);
                let is_right = later.all(|one| one.stored == one.found);
                if is_conclusive(window, first) {
                    assert!(is_right, "seed {seed}, days {from} and {first}");
                    conclusive += 1;
                }
                misleading += usize::from(!is_right);
            }
        }
        assert!(conclusive > 0 && misleading > 0, "{conclusive} and {misleading} windows");
    }
}
