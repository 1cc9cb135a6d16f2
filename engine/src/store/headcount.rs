//! Keeps the numbers of a shard's listings and suspects in memory.
//!
//! A shard stores neither, and a scan for them seeks through all its tables. Each bucket of slots
//! is therefore scanned once, and every batch then reports what it has changed. That also holds
//! while the scan runs, because its snapshot is taken under the shard's write lock.

use std::ops::{Add, Sub};
use std::sync::{Mutex, MutexGuard, PoisonError};

use platbook_protocol::{Slot, SlotRange};

use super::census::visit;
use super::contents::ledger::BUCKETS;
use super::key::SlotList;
use super::shard::ShardStore;
use super::value::row::ZipTotals;
use crate::error::StoreError;

/// The buckets in one step of the scan.
const STEP_BUCKETS: usize = 8;

/// Numbers of listings and suspects, or a change in them. A negative change wraps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Headcount {
    /// Live listings.
    pub listings: u64,
    /// Listings that are flagged for review.
    pub suspects: u64,
}

impl Add for Headcount {
    type Output = Headcount;

    fn add(self, other: Headcount) -> Headcount {
        let listings = self.listings.wrapping_add(other.listings);
        Headcount { listings, suspects: self.suspects.wrapping_add(other.suspects) }
    }
}

impl Sub for Headcount {
    type Output = Headcount;

    fn sub(self, other: Headcount) -> Headcount {
        let listings = self.listings.wrapping_sub(other.listings);
        Headcount { listings, suspects: self.suspects.wrapping_sub(other.suspects) }
    }
}

fn bucket_of(slot: Slot) -> usize {
    usize::from(slot.0 >> 8)
}

#[derive(Debug)]
struct Progress {
    /// The count of the buckets that have been scanned, or are being scanned.
    count: Headcount,
    /// The first bucket that no scan has begun. Changes from there on are left to its scan.
    next: usize,
    /// Incremented by a reset, which outdates a running scan.
    resets: u64,
}

/// The count of one shard.
#[derive(Debug)]
pub(super) struct Counter {
    progress: Mutex<Progress>,
    /// Held for a whole step, so that nobody sees a count that lacks a running scan.
    stepping: Mutex<()>,
}

impl Counter {
    /// Creates the counter of a shard, which needs no scan if it `is_empty`.
    pub(super) fn new(is_empty: bool) -> Counter {
        let next = if is_empty { BUCKETS } else { 0 };
        let progress = Mutex::new(Progress { count: Headcount::default(), next, resets: 0 });
        Counter { progress, stepping: Mutex::new(()) }
    }

    fn lock(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the changes of a batch. The caller holds the shard's write lock.
    pub(super) fn on_applied(&self, changes: &[(Slot, Headcount)]) {
        let mut progress = self.lock();
        for (slot, change) in changes {
            if bucket_of(*slot) < progress.next {
                progress.count = progress.count + *change;
            }
        }
    }

    /// Starts again, after the shard's keys or slots have changed outside a batch.
    pub(super) fn reset(&self) {
        let mut progress = self.lock();
        *progress = Progress { count: Headcount::default(), next: 0, resets: progress.resets + 1 };
    }
}

impl ShardStore {
    /// Returns the count of a shard. After a restart, a snapshot or a split, this first performs
    /// one step of a scan per call, and returns `None`.
    ///
    /// # Errors
    ///
    /// Fails if the shard cannot be read. The next call starts the scan again.
    pub fn headcount(&self) -> Result<Option<Headcount>, StoreError> {
        let (inner, counter) = (&self.inner, &self.inner.counter);
        let _alone = counter.stepping.lock().unwrap_or_else(PoisonError::into_inner);
        if let Progress { count, next: BUCKETS.., .. } = *counter.lock() {
            return Ok(Some(count));
        }
        let (snapshot, slots, resets) = inner.write_alone(|| {
            let mut progress = counter.lock();
            let first = Slot((progress.next as u16) << 8);
            progress.next += STEP_BUCKETS;
            let last = Slot(((progress.next << 8) - 1) as u16);
            let own = inner.slots();
            let slots =
                own.map(|own| SlotRange { first: first.max(own.first), last: last.min(own.last) });
            Ok((inner.db().snapshot(), slots.filter(|it| it.first <= it.last), progress.resets))
        })?;
        let Some(slots) = slots else { return Ok(None) };
        let mut found = Headcount::default();
        let listings = visit(&snapshot, SlotList::Zips, slots, |_, value| {
            ZipTotals::decode(value).map(|totals| found.listings += totals.count)
        });
        let suspects = |()| {
            visit(&snapshot, SlotList::Suspects, slots, |_, _| {
                found.suspects += 1;
                Ok(())
            })
        };
        listings.and_then(suspects).inspect_err(|_| counter.reset())?;
        let mut progress = counter.lock();
        if progress.resets == resets {
            progress.count = progress.count + found;
        }
        Ok(None)
    }
}
