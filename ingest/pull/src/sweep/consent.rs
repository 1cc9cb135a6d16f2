//! Decides whether a sweep may delete. This module performs no I/O.

use std::collections::{BTreeSet, HashMap};

use platbook_program::max_deletes::{MaxDeletes, is_allowed};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The number of refused deletes that the position remembers.
const SAMPLE_KEYS_MAX: usize = 128;
/// A system with fewer listings can lose all of them by ordinary turnover.
const SYSTEM_LISTINGS_MIN: u64 = 11;

/// The deletes that await the operator's consent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refusal {
    /// The highest percentage in `--max-deletes` that has refused them.
    percent: Option<u64>,
    /// The lowest hashes of their keys. Empty in a position of release `61b3f478`.
    sample: BTreeSet<u32>,
}

pub(super) fn short_hash(text: &str) -> u32 {
    xxh3_64(text.as_bytes()) as u32
}

/// What a sweep has found out about the source's stored listings.
pub(super) struct Evidence {
    earlier: Option<Refusal>,
    stored: u64,
    pub(super) missing: u64,
    /// The numbers of stored and of missing listings, by the hash of their originating system.
    systems: HashMap<u32, (u64, u64)>,
    sample: BTreeSet<u32>,
    is_refused_key_missing: bool,
}

impl Evidence {
    pub(super) fn new(earlier: Option<Refusal>) -> Evidence {
        Evidence {
            earlier,
            stored: 0,
            missing: 0,
            systems: HashMap::new(),
            sample: BTreeSet::new(),
            is_refused_key_missing: false,
        }
    }

    pub(super) fn add_stored(&mut self, system: u32) {
        self.stored += 1;
        self.systems.entry(system).or_default().0 += 1;
    }

    /// Notes that the provider lacks one of the stored listings.
    pub(super) fn add_missing(&mut self, key: &str, system: u32) {
        let hash = short_hash(key);
        self.missing += 1;
        self.systems.entry(system).or_default().1 += 1;
        self.is_refused_key_missing |= (self.earlier.as_ref())
            .is_some_and(|earlier| earlier.sample.is_empty() || earlier.sample.contains(&hash));
        self.sample.insert(hash);
        if self.sample.len() > SAMPLE_KEYS_MAX {
            self.sample.pop_last();
        }
    }

    pub(super) fn allows(&self, limit: Option<MaxDeletes>) -> bool {
        let pending = self.pending();
        let is_gone =
            |(stored, missing): &(u64, u64)| *missing >= SYSTEM_LISTINGS_MIN && missing >= stored;
        // A share grows with the source, so the one that refused the deletes is no consent.
        let is_consented = match limit {
            Some(MaxDeletes::Count(_)) => true,
            Some(MaxDeletes::Percent(new)) => pending.is_none_or(|old| old.percent < Some(new)),
            None => pending.is_none() && !self.systems.values().any(is_gone),
        };
        is_consented && is_allowed(self.missing, self.stored, limit)
    }

    /// Returns what to remember if `limit` does not allow the deletes.
    pub(super) fn refusal(&self, limit: Option<MaxDeletes>) -> Refusal {
        let percent = match limit {
            Some(MaxDeletes::Percent(percent)) => Some(percent),
            Some(MaxDeletes::Count(_)) | None => None,
        };
        let percent = percent.max(self.pending().and_then(|earlier| earlier.percent));
        Refusal { percent, sample: self.sample.clone() }
    }

    /// Returns the earlier refusal, unless the provider has all its listings again.
    fn pending(&self) -> Option<&Refusal> {
        self.earlier.as_ref().filter(|_| self.is_refused_key_missing)
    }
}

/// Explains why a sweep has deleted nothing.
pub(crate) fn withheld(deletes: u64) -> String {
    format!(
        "{deletes} listings are no longer at the provider or have an earlier id_prefix, which is \
         more than a sweep may delete without consent; if that is right, run once with \
         --max-deletes {deletes}"
    )
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn evidence(earlier: Option<&Refusal>, stored: u32, missing: Range<u32>) -> Evidence {
        let mut evidence = Evidence::new(earlier.cloned());
        (0..stored).for_each(|_| evidence.add_stored(0));
        missing.for_each(|key| evidence.add_missing(&key.to_string(), 0));
        evidence
    }

    #[test]
    fn growth_of_the_source_is_no_consent_to_refused_deletes() {
        for limit in [None, Some(MaxDeletes::Percent(5))] {
            let first = evidence(None, 400, 0..300);
            assert!(!first.allows(limit));
            let grown = evidence(Some(&first.refusal(limit)), 9_000, 0..300);
            assert!(!grown.allows(limit) && !grown.allows(Some(MaxDeletes::Count(299))));
            assert!(grown.allows(Some(MaxDeletes::Count(300))));
            assert!(grown.allows(Some(MaxDeletes::Percent(6))));
        }
    }

    #[test]
    fn a_refusal_ends_when_its_listings_return() {
        let refusal = evidence(None, 100, 0..80).refusal(None);
        assert!(evidence(Some(&refusal), 100, 80..82).allows(None));
        assert!(!evidence(Some(&refusal), 100, 79..81).allows(None));
        let released = Refusal::default();
        assert!(evidence(Some(&released), 100, 0..0).allows(None));
        assert!(!evidence(Some(&released), 100, 0..1).allows(None));
    }

    #[test]
    fn a_whole_system_is_not_deleted_by_default_however_small_its_share() {
        let mut found = evidence(None, 80, 0..80);
        (0..2_000).for_each(|_| found.add_stored(1));
        assert!(!found.allows(None) && found.allows(Some(MaxDeletes::Count(80))));
    }
}
