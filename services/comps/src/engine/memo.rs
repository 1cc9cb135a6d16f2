//! The estimates that one fit has made of offers, so that neither a ranking nor a price cut need
//! repeat them.
//!
//! An entry is found by all the facts of its home, and is evicted by a change to any sale within
//! its reach. The memo passes from each snapshot of a market to the next. An older snapshot may
//! still be in use, but can no longer add entries, so none is ever outdated.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use platbook_protocol::codec;
use platbook_valuation::reach::{ChangedSales, Reach};
use platbook_valuation::{BlockId, Home, Interval};

use crate::flag::Intervals;
use crate::row::{Key, Source};

/// Requests may value any number of homes, so theirs are remembered only up to this size.
const ENTRIES_MAX: usize = 400_000;

/// The origin of a home that is estimated.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Caller {
    /// A stored offer is being scored. Without its entry, no sale would cause it to be rescored.
    Scoring,
    Request,
}

struct Entry {
    /// Few homes have a value after repair, so it is boxed.
    intervals: Option<(Interval, Option<Box<Interval>>)>,
    reach: Reach,
    block: BlockId,
    listing: u64,
}

#[derive(Default)]
struct Entries {
    by_facts: HashMap<u64, Entry>,
    generation: u64,
    is_complete: bool,
}

#[derive(Default)]
pub(super) struct Memo {
    entries: Arc<Mutex<Entries>>,
    generation: u64,
}

fn hash(home: &Home) -> u64 {
    let mut facts = Vec::with_capacity(128);
    codec::encode_into(home, &mut facts);
    let mut hasher = DefaultHasher::new();
    hasher.write(&facts);
    hasher.finish()
}

impl Memo {
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get_or(
        &self,
        home: &Home,
        caller: Caller,
        estimate: impl FnOnce() -> (Option<Intervals>, Reach),
    ) -> Option<Intervals> {
        let key = hash(home);
        if let Some(entry) = self.lock().by_facts.get(&key) {
            let (as_is, repaired) = entry.intervals.as_ref()?;
            return Some(Intervals { as_is: *as_is, after_repair: repaired.as_deref().copied() });
        }
        let (found, reach) = estimate();
        let mut entries = self.lock();
        let has_room = caller == Caller::Scoring || entries.by_facts.len() < ENTRIES_MAX;
        if has_room && entries.generation == self.generation {
            let intervals = found.map(|it| (it.as_is, it.after_repair.map(Box::new)));
            let block = BlockId::of(home);
            let entry = Entry { intervals, reach, block, listing: home.identity.listing };
            entries.by_facts.insert(key, entry);
        }
        found
    }

    /// Frees the entry of a home that has been edited or has left the market.
    pub(super) fn forget(&self, home: &Home) {
        let key = hash(home);
        self.lock().by_facts.remove(&key);
    }

    /// Returns whether every offer that can be flagged has an entry, or is about to be rescored.
    pub(super) fn is_complete(&self) -> bool {
        self.lock().is_complete
    }

    pub(super) fn set_complete(&self) {
        self.lock().is_complete = true;
    }

    /// Returns the memo of the next snapshot, and the keys of the offers whose entries it lacks.
    pub(super) fn after(&self, changed: Option<&ChangedSales>) -> (Memo, Vec<Key>) {
        let mut entries = self.lock();
        entries.generation += 1;
        let mut evicted = Vec::new();
        if let Some(changed) = changed.filter(|changed| !changed.is_empty()) {
            let affected = entries.by_facts.extract_if(|_, entry| changed.affect(&entry.reach));
            let key = |it: Entry| Source::Offered.keys(it.block).start() | Key::from(it.listing);
            evicted.extend(affected.map(|(_, entry)| key(entry)));
        }
        (Memo { entries: self.entries.clone(), generation: entries.generation }, evicted)
    }
}
