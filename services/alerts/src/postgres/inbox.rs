//! The packed notifications of one search.
//!
//! A value is a sequence of entries, so appending to it needs no read. Entries about the same
//! listing are merged when it is decoded. Each has:
//!
//! ```text
//! flags u8, of which the lowest two bits are the kind
//! listing text, time number
//! if their flag is set: price before number, its unit text, status before text,
//!     flagged price number
//! ```

use std::collections::btree_map::Entry;

use crate::database::Result;
use crate::database::codec::{Decoder, push_number, push_text};
use crate::database::notifications::{PENDING_MAX, Pending};
use crate::model::notification::Notification;
use crate::users::saved::EventKind;

/// The order is part of the stored format.
const KINDS: [EventKind; 4] =
    [EventKind::New, EventKind::Status, EventKind::Price, EventKind::Opportunity];
const KIND_BITS: u8 = 0b11;
const HAS_PRICE: u8 = 1 << 2;
const HAS_UNIT: u8 = 1 << 3;
const HAS_STATUS: u8 = 1 << 4;
const HAS_OPPORTUNITY: u8 = 1 << 5;
/// Earlier releases ignore this flag.
const IS_CONFIRMED: u8 = 1 << 6;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Inbox {
    pub(super) pending: Pending,
    /// The number of notifications that exceeded [`PENDING_MAX`].
    pub(super) overflow: u64,
}

impl Inbox {
    pub(super) fn add(&mut self, listing: String, notification: Notification) {
        let is_full = self.pending.len() as u64 >= PENDING_MAX;
        match self.pending.entry(listing) {
            Entry::Occupied(mut known) => known.get_mut().merge(notification),
            Entry::Vacant(_) if is_full => self.overflow += 1,
            Entry::Vacant(place) => drop(place.insert(notification)),
        }
    }

    /// Adds the entries of a stored value.
    pub(super) fn read(&mut self, bytes: &[u8]) -> Result<()> {
        let mut input = Decoder(bytes);
        while !input.is_empty() {
            let [flags] = input.array()?;
            let has = |flag: u8| flags & flag != 0;
            let listing = input.text()?;
            let notification = Notification {
                kind: KINDS[usize::from(flags & KIND_BITS)],
                at: input.number()?,
                price_before: has(HAS_PRICE).then(|| input.number()).transpose()?,
                price_unit: has(HAS_UNIT).then(|| input.text()).transpose()?,
                price_confirmed: has(IS_CONFIRMED),
                status_before: has(HAS_STATUS).then(|| input.text()).transpose()?,
                opportunity_price: has(HAS_OPPORTUNITY).then(|| input.number()).transpose()?,
            };
            self.add(listing, notification);
        }
        Ok(())
    }
}

pub(super) fn encode(pending: &Pending) -> Vec<u8> {
    let mut bytes = Vec::new();
    pending.iter().for_each(|(listing, notification)| push(&mut bytes, listing, notification));
    bytes
}

/// Appends one entry.
pub(super) fn push(bytes: &mut Vec<u8>, listing: &str, notification: &Notification) {
    let Notification {
        kind,
        price_before,
        price_unit,
        price_confirmed,
        status_before,
        opportunity_price,
        at,
    } = notification;
    let kind = KINDS.iter().position(|one| one == kind).expect("all kinds are listed") as u8;
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    bytes.push(
        kind | flag(price_before.is_some(), HAS_PRICE)
            | flag(price_unit.is_some(), HAS_UNIT)
            | flag(*price_confirmed, IS_CONFIRMED)
            | flag(status_before.is_some(), HAS_STATUS)
            | flag(opportunity_price.is_some(), HAS_OPPORTUNITY),
    );
    push_text(bytes, listing);
    push_number(bytes, *at);
    price_before.iter().for_each(|price| push_number(bytes, *price));
    price_unit.iter().chain(status_before).for_each(|text| push_text(bytes, text));
    opportunity_price.iter().for_each(|price| push_number(bytes, *price));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let notification = Notification {
            kind: EventKind::Price,
            price_before: Some(300),
            price_unit: Some("/mo".into()),
            price_confirmed: false,
            status_before: Some("Hold".into()),
            opportunity_price: Some(9),
            at: 7,
        };
        let pending = Pending::from([("A1".to_string(), notification)]);
        let stored = b"\x3e\x02A1\x07\xac\x02\x03/mo\x04Hold\x09";
        assert_eq!(encode(&pending), stored);
        let mut inbox = Inbox::default();
        inbox.read(stored).unwrap();
        assert_eq!(inbox, Inbox { pending, overflow: 0 });
        assert!((1..stored.len()).all(|length| inbox.read(&stored[..length]).is_err()));
    }

    #[test]
    fn a_full_inbox_counts_further_listings_and_still_merges_known_ones() {
        let mut bytes = Vec::new();
        for id in 0..PENDING_MAX + 3 {
            push(&mut bytes, &id.to_string(), &Notification::new(EventKind::New, 1));
        }
        push(&mut bytes, "0", &Notification::opportunity(5, 2));
        let mut inbox = Inbox::default();
        inbox.read(&bytes).unwrap();
        assert_eq!((inbox.pending.len() as u64, inbox.overflow), (PENDING_MAX, 3));
        let merged = Notification { kind: EventKind::New, ..Notification::opportunity(5, 2) };
        assert_eq!(inbox.pending["0"], merged);
    }
}
