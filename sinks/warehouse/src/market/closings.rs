//! Screens the closings of a ZIP against each other. This module performs no I/O.
//!
//! One listing's closing can make that of another a duplicate or a part of a deed. Closings are
//! therefore amended for the whole ZIP, after all its listings have advanced.

use std::collections::BTreeMap;

use platbook_listing::sales::{Closing, screen};

use super::events::{Amendments, Event};
use super::state::ListingState;

/// The closings of a ZIP, by listing ID and ordinal.
pub(super) struct Closings<'a>(BTreeMap<(&'a str, u32), Event>);

impl<'a> Closings<'a> {
    pub(super) fn of(listings: &BTreeMap<&'a str, ListingState>) -> Closings<'a> {
        let all = listings.iter().flat_map(|(id, listing)| {
            listing.timeline.closings().map(|event| ((*id, event.ordinal), *event))
        });
        Closings(all.collect())
    }

    /// Screens the current closings of `listings`, and returns how they differ from these.
    pub(super) fn amend(
        mut self,
        listings: &mut BTreeMap<&'a str, ListingState>,
    ) -> BTreeMap<&'a str, Amendments> {
        let current = Closings::of(listings).0;
        let defects = screen(&current.values().map(closing).collect::<Vec<_>>());
        let mut amendments: BTreeMap<&str, Amendments> = BTreeMap::new();
        for (((id, ordinal), event), defect) in current.into_iter().zip(defects) {
            let event = Event { defect, ..event };
            let stored = listings.get_mut(id).into_iter().flat_map(|one| &mut one.timeline.events);
            stored.filter(|one| one.ordinal == ordinal).for_each(|one| one.defect = defect);
            let before = self.0.remove(&(id, ordinal));
            if before.is_none_or(|before| before.row("", "") != event.row("", "")) {
                let amendments = amendments.entry(id).or_default();
                amendments.removed.extend(before);
                amendments.added.push(event);
            }
        }
        for ((id, _), withdrawn) in self.0 {
            amendments.entry(id).or_default().removed.push(withdrawn);
        }
        amendments
    }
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
