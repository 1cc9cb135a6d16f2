//! Looks names up regardless of case and word separators.

use platbook_protocol::summary::names::letters;
pub use platbook_protocol::summary::names::{contains_any, is_any, same};

/// The number of hash buckets in a [`NameTable`], as a power of two.
const BUCKET_BITS: u32 = 11;

/// A hash table whose keys are compared with [`same`].
///
/// Every field of every listing is looked up here and most are absent, so the hash covers only the
/// first and last two letters.
#[derive(Clone, Debug)]
pub(super) struct NameTable<T> {
    buckets: Vec<Vec<(Box<str>, T)>>,
}

/// The position of a value in a [`NameTable`].
#[derive(Clone, Copy)]
pub(super) struct Place {
    bucket: usize,
    index: usize,
}

impl<T> Default for NameTable<T> {
    fn default() -> Self {
        NameTable { buckets: Vec::new() }
    }
}

impl<T: Default> NameTable<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    pub(super) fn get(&self, name: &str) -> Option<&T> {
        self.find(name).map(|place| self.at(place))
    }

    pub(super) fn find(&self, name: &str) -> Option<Place> {
        let bucket = hash(name);
        let entries = self.buckets.get(bucket)?;
        let exact = entries.iter().position(|(key, _)| **key == *name);
        let index = exact.or_else(|| entries.iter().position(|(key, _)| same(key, name)))?;
        Some(Place { bucket, index })
    }

    /// Returns the value at a place that was found in this table.
    pub(super) fn at(&self, place: Place) -> &T {
        &self.buckets[place.bucket][place.index].1
    }

    /// Returns the value for `name`, inserting a default if there is none.
    pub(super) fn entry(&mut self, name: &str) -> &mut T {
        self.buckets.resize_with(1 << BUCKET_BITS, Vec::new);
        let bucket = &mut self.buckets[hash(name)];
        let index = bucket.iter().position(|(key, _)| same(key, name)).unwrap_or_else(|| {
            bucket.push((name.into(), T::default()));
            bucket.len() - 1
        });
        &mut bucket[index].1
    }
}

fn hash(name: &str) -> usize {
    let mut letters = letters(name);
    let ends = u32::from_le_bytes([
        letters.next().unwrap_or(0),
        letters.next().unwrap_or(0),
        letters.next_back().unwrap_or(0),
        letters.next_back().unwrap_or(0),
    ]);
    (ends.wrapping_mul(0x9e37_79b1) >> (32 - BUCKET_BITS)) as usize
}
