//! Joins one partition of the copy with the same partition of the store.

use std::collections::BTreeMap;

use platbook_protocol::{Digest, TimeMs};
use platbook_source::replacement::{Objection, is_conflict, objection};
use serde::{Deserialize, Serialize};

use super::spill::Side;

/// How a listing differs between copy and store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Difference {
    /// The listing exists only in the copy.
    Missing,
    /// The listing exists only in the store, and the copy would have it if the provider did.
    Extra,
    /// The listing exists in both, with different content.
    Different,
    /// The listing exists only in the store, but the copy leaves out its whole group.
    NotCovered,
}

/// One listing that differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Differing {
    /// The listing ID.
    pub(super) id: String,
    /// The difference.
    pub(super) difference: Difference,
    /// Why the copy's record is not written.
    pub(super) withheld: Option<Objection>,
    /// The modification time in the copy.
    pub(super) modified: Option<TimeMs>,
    /// The digest of the version to write, if there is one. Only that version may be written.
    #[serde(skip)]
    pub(super) digest: Option<Digest>,
}

/// Both sides of a partition, by ID. If the copy repeats an ID, its latest version wins. A listing
/// that moves while the store is read may appear twice; one match is enough.
#[derive(Debug, Default)]
pub(super) struct Part(pub(super) BTreeMap<String, Sides>);

/// The two versions of one listing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sides {
    pub(super) copy: Option<Side>,
    pub(super) stored: Option<Side>,
    /// Whether the copy has several homes under this ID.
    pub(super) is_contested: bool,
    /// Whether the copy marks the listing as deleted. A later record overrides that.
    pub(super) is_deleted: bool,
    /// Whether the store has returned the listing in several ZIPs.
    pub(super) is_stored_twice: bool,
}

impl Sides {
    /// Returns whether the store has the copy's version. A key matches every version.
    pub(super) fn is_equal(&self) -> bool {
        let pair = self.copy.zip(self.stored);
        pair.is_some_and(|(copy, stored)| copy.digest.is_none() || copy.digest == stored.digest)
    }
}

/// Orders versions as the store does: one without a timestamp counts as modified at load time.
fn rank(side: Side) -> Option<(bool, Option<TimeMs>)> {
    let modified = side.profile.modified;
    side.digest.map(|_| (modified.is_none(), modified))
}

/// Returns whether a record replaces one further up in the copy. Unless their times decide, the
/// later one wins, provided that a load would accept it.
fn supersedes(later: Side, earlier: Side) -> bool {
    rank(later) > rank(earlier)
        || rank(later) == rank(earlier)
            && objection(&later.profile, &earlier.profile, false) != Some(Objection::Partial)
}

impl Part {
    /// Records a listing from the copy.
    pub(super) fn on_copy(&mut self, id: String, side: Side) {
        let sides = self.0.entry(id).or_default();
        if side.is_deleted {
            *sides = Sides { is_deleted: true, ..Sides::default() };
            return;
        }
        sides.is_contested |= sides.copy.is_some_and(|first| {
            first.digest.and(side.digest).is_some() && is_conflict(&first.profile, &side.profile)
        });
        if sides.copy.is_none_or(|earlier| supersedes(side, earlier)) {
            sides.copy = Some(side);
        }
    }

    /// Records a listing from the store. All of the copy's listings must be recorded first.
    pub(super) fn on_store(&mut self, id: String, side: Side) {
        let sides = self.0.entry(id).or_default();
        sides.is_stored_twice |= sides.stored.is_some();
        if !sides.is_equal() {
            sides.stored = Some(side);
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_source::replacement::Profile;

    use super::*;

    #[test]
    fn the_latest_record_is_compared_with_every_stored_version() {
        let side = |digest: Option<u8>, time| Side {
            digest: digest.map(|byte| Digest([byte; 16])),
            profile: Profile { modified: Some(TimeMs(time)), ..Profile::default() },
            is_deleted: false,
        };
        let mut part = Part::default();
        for (id, digest, time) in
            [("moved", Some(1), 1), ("old", Some(2), 2), ("old", Some(3), 1), ("old", None, 3)]
        {
            part.on_copy(id.into(), side(digest, time));
        }
        part.on_copy("key".into(), side(None, 1));
        for (id, digest) in [("moved", 1), ("moved", 9), ("old", 3), ("key", 5), ("more", 1)] {
            part.on_store(id.into(), side(Some(digest), 1));
        }
        let equal = part.0.iter().filter(|(_, sides)| sides.is_equal()).map(|(id, _)| id.as_str());
        assert_eq!(equal.collect::<Vec<_>>(), ["key", "moved"]);
        let twice = part.0.iter().filter(|(_, sides)| sides.is_stored_twice);
        assert_eq!(Vec::from_iter(twice.map(|(id, _)| id.as_str())), ["moved"]);
    }
}
