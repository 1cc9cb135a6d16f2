//! A naive reference model that computes the final state from the set of a feed's messages.
//!
//! This is for tests and demonstrations only. It is written from the specification, independently
//! of [`crate::register`]. It keeps every message (about 48 bytes each) and evaluates them on
//! demand, so it cannot share an ordering or duplication bug with the register. Conditional writes
//! are not modelled, because their outcome depends on order.

use std::collections::{BTreeMap, HashSet};

use crate::register::{Message, Recreate, Upsert};
use crate::{Digest, TimeMs, Zip};

/// All messages of a feed, by id.
#[derive(Clone, Debug)]
pub struct Oracle {
    skew_ms: u64,
    recreate: Recreate,
    messages: BTreeMap<String, HashSet<Message>>,
}

/// The expected final state of one listing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FinalState {
    /// The greatest upsert, with `modified` clamped.
    pub upsert: Option<Upsert>,
    /// Greatest delete.
    pub delete: Option<TimeMs>,
    /// Whether the listing exists.
    pub alive: bool,
    /// Whether the listing exists by the queue's clock but not by the MLS provider's.
    pub suspect: bool,
}

impl Oracle {
    /// An oracle that has observed nothing.
    pub fn new(skew_ms: u64, recreate: Recreate) -> Oracle {
        Oracle { skew_ms, recreate, messages: BTreeMap::new() }
    }

    /// Records a message. Order and duplicates do not matter.
    pub fn observe(&mut self, id: &str, message: Message) {
        match self.messages.get_mut(id) {
            Some(known) => known.insert(message),
            None => self.messages.entry(id.to_owned()).or_default().insert(message),
        };
    }

    /// Returns a listing's expected state after all observed messages.
    pub fn final_state_of(&self, id: &str) -> FinalState {
        self.messages.get(id).map_or(FinalState::default(), |messages| self.state(messages))
    }

    /// Returns the IDs that must exist, in byte order.
    pub fn alive_ids(&self) -> impl Iterator<Item = &str> {
        self.alive().map(|(id, _)| id)
    }

    /// Every listing that must exist, with the upsert that must have won, in order of the ids.
    pub fn alive(&self) -> impl Iterator<Item = (&str, Upsert)> {
        self.messages.iter().filter_map(|(id, messages)| {
            let state = self.state(messages);
            state.upsert.filter(|_| state.alive).map(|upsert| (id.as_str(), upsert))
        })
    }

    /// Returns the expected listings of a ZIP and their digests, in ID order.
    pub fn listings_of(&self, zip: Zip) -> impl Iterator<Item = (&str, Digest)> {
        self.alive().filter(move |(_, u)| u.zip == zip).map(|(id, u)| (id, u.version.digest))
    }

    /// Returns the IDs for which the two clocks disagree, in byte order.
    pub fn suspect_ids(&self) -> impl Iterator<Item = &str> {
        let suspects = self.messages.iter().filter(|(_, messages)| self.state(messages).suspect);
        suspects.map(|(id, _)| id.as_str())
    }

    fn state(&self, messages: &HashSet<Message>) -> FinalState {
        let upsert = messages
            .iter()
            .filter_map(|message| match message {
                Message::Upsert(upsert) => Some(self.clamped(*upsert)),
                Message::Delete { .. } => None,
            })
            .max_by_key(|upsert| {
                let version = upsert.version;
                (version.modified, version.sent, version.digest, version.zoneless)
            });
        let delete = messages
            .iter()
            .filter_map(|message| match message {
                Message::Upsert(_) => None,
                Message::Delete { sent } => Some(*sent),
            })
            .max();
        let (for_queue, for_operator, maybe_for_operator) = match (upsert, delete) {
            (None, _) => (false, false, false),
            (Some(_), None) => (true, true, true),
            (Some(u), Some(d)) => {
                let modified = u.version.modified.0;
                let reads =
                    |later: u64| modified.saturating_add(later).saturating_add(self.skew_ms) >= d.0;
                (u.version.sent > d, reads(0), reads(unsure_ms(&u)))
            }
        };
        let alive = match self.recreate {
            Recreate::BothClocks => for_queue && maybe_for_operator,
            Recreate::QueueTime => for_queue,
        };
        FinalState { upsert, delete, alive, suspect: for_queue && !for_operator }
    }

    fn clamped(&self, mut upsert: Upsert) -> Upsert {
        let east = if upsert.version.zoneless { 14 * 3_600_000 } else { 0 };
        let credible = upsert.version.sent.0.saturating_add(east).saturating_add(self.skew_ms);
        if upsert.version.modified.0 > credible {
            upsert.version.modified = TimeMs(credible);
        }
        upsert
    }
}

/// Returns how much later a timestamp without a zone may really be: 12 hours, plus a day for a bare
/// date.
fn unsure_ms(upsert: &Upsert) -> u64 {
    match (upsert.version.zoneless, upsert.version.modified.0 % 86_400_000) {
        (false, _) => 0,
        (true, 0) => 36 * 3_600_000,
        (true, _) => 12 * 3_600_000,
    }
}
