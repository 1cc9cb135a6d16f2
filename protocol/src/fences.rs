//! The latest fences of a shard, by listing.
//!
//! A fence raises the shard's horizon, and the repair of a wrong clock lowers it again. After that
//! repair, new writes can have the same revisions as a fenced one, so only the listing tells them
//! apart.

use crate::{Revision, slot};

/// The number of listings whose fences a shard remembers.
pub const FENCES_MAX: usize = 256;

/// The highest fenced revision of one listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ListingFence {
    /// A hash of the ID. A collision only makes another write be admitted again.
    pub id_hash: u64,
    /// The highest revision that must no longer be written.
    pub revision: Revision,
}

/// The fences of the listings that were fenced last, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fences(pub Vec<ListingFence>);

impl Fences {
    /// Records a fence, and forgets the oldest one if there are too many.
    pub fn add(&mut self, id: &str, revision: Revision) {
        let id_hash = slot::hash(id.as_bytes());
        let known = self.0.iter().position(|fence| fence.id_hash == id_hash);
        // A fence can itself be delayed, and then must not lower a later one.
        let revision = known.map_or(revision, |at| revision.max(self.0.remove(at).revision));
        self.0.push(ListingFence { id_hash, revision });
        self.0.drain(..self.0.len().saturating_sub(FENCES_MAX));
    }

    /// Returns the lowest revision that the listing's fence lets pass.
    pub fn horizon_of(&self, id: &str) -> Revision {
        let id_hash = slot::hash(id.as_bytes());
        let fence = self.0.iter().find(|fence| fence.id_hash == id_hash);
        fence.map_or(Revision(0), |fence| fence.revision.next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_fence_of_the_latest_listings_is_kept() {
        let mut fences = Fences::default();
        for (id, revision) in [("a", 9), ("b", 5), ("a", 7)] {
            fences.add(id, Revision(revision));
        }
        assert_eq!(["a", "b", "c"].map(|id| fences.horizon_of(id).0), [10, 6, 0]);
        for other in 1..FENCES_MAX {
            fences.add(&other.to_string(), Revision(1));
        }
        assert_eq!(["a", "b"].map(|id| fences.horizon_of(id).0), [10, 0]);
    }
}
