//! One process's copy of a source's shape: the stored shape, plus the samples since it was saved.
//!
//! If another ingester or an operator has changed the stored shape, the unsaved samples are added
//! to theirs. All processes of a source therefore arrive at the same findings.

use std::collections::VecDeque;

use crate::sample::Sample;
use crate::shape::Shape;

/// The number of unsaved samples that are kept. The latest ones decide the findings.
const UNSAVED_MAX: usize = 4_096;
/// A listing counts again after this many others, or as soon as its results differ.
const REPEATS_WINDOW: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Replica {
    pub(crate) shape: Shape,
    /// The number of samples that this process has added.
    pub(crate) added: u64,
    /// The stored shape that `shape` extends.
    base: Shape,
    unsaved: VecDeque<Sample>,
    fingerprints: VecDeque<u64>,
}

/// A shape on its way to the store.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) shape: Shape,
    added: u64,
}

impl Replica {
    pub(crate) fn add(&mut self, sample: Sample) {
        // One odd listing that is edited all day is not a change of the feed.
        let fingerprint = sample.fingerprint();
        if self.fingerprints.contains(&fingerprint) {
            return;
        }
        self.fingerprints.truncate(REPEATS_WINDOW - 1);
        self.fingerprints.push_front(fingerprint);
        self.shape.add(&sample);
        self.added += 1;
        self.unsaved.truncate(UNSAVED_MAX - 1);
        self.unsaved.push_front(sample);
    }

    pub(crate) fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Adopts what the store has, and returns what must be saved, if anything.
    pub(crate) fn rebase(&mut self, stored: Option<Shape>) -> Option<Draft> {
        // A restored cluster has no shape, and this one is better than none.
        if let Some(stored) = stored.filter(|stored| *stored != self.base) {
            self.shape = stored.clone();
            self.base = stored;
            self.unsaved.iter().rev().for_each(|sample| self.shape.add(sample));
        }
        self.has_unsaved().then(|| Draft { shape: self.shape.clone(), added: self.added })
    }

    pub(crate) fn on_saved(&mut self, draft: Draft) {
        self.unsaved.truncate((self.added - draft.added) as usize);
        self.base = draft.shape;
    }
}
