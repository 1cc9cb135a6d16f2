//! Coalesces the recent changes to a listing into one transition.
//!
//! The change stream has no order across shards, and a listing that moves to another ZIP appears as
//! an insert in one shard and a removal in another. Such changes are therefore held until all
//! shards have been read past them, and every change for `--wait` seconds. They merge into a single
//! transition, from the state before the first change to the state after the last.

use platbook_client::changes::{Change, ChangeOp, ListingSummary};
use platbook_protocol::Zip;
use serde::{Deserialize, Serialize};

use crate::model::profile::Profile;

/// The longest period within which changes are combined.
pub(crate) const WAIT_SECONDS_MAX: u64 = 3_600;

/// The ZIP and summary of a listing at one revision.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub(crate) struct ListingState {
    #[serde(with = "zip_text")]
    pub(crate) zip: Zip,
    pub(crate) facts: ListingSummary,
}

/// Serializes a ZIP as a string.
mod zip_text {
    use platbook_protocol::Zip;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(zip: &Zip, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(zip.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Zip, D::Error> {
        let text = String::deserialize(from)?;
        Zip::try_parse(&text).ok_or_else(|| D::Error::custom("invalid ZIP code"))
    }
}

/// The net effect of one or more changes to a listing. Field names are part of the stored format.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub(crate) struct Transition {
    /// The revision of the earliest change, and the state before it.
    pub(crate) before: (u64, Option<ListingState>),
    /// The sort key of the latest change, and the state after it.
    pub(crate) after: (u64, Option<ListingState>),
    /// The store's timestamp of the latest change.
    pub(crate) at: u64,
    /// The earliest stored profile that a change replaced, with its revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) previous: Option<(u64, Profile)>,
    /// The profile after the latest change. `None` after a removal and in rows of format 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<Profile>,
    /// Since when its price has been [held back](crate::model::slip).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held_since: Option<u64>,
}

impl Transition {
    pub(crate) fn new(change: &Change, current: Option<Profile>) -> Transition {
        let state = |facts: &Option<ListingSummary>| {
            facts.clone().map(|facts| ListingState { zip: change.zip, facts })
        };
        let revision = change.revision.0;
        let exists = matches!(change.what, ChangeOp::Upsert(_));
        Transition {
            before: (revision, state(&change.before)),
            // Both halves of a move have the same revision. The upsert must sort last.
            after: (2 * revision + u64::from(exists), state(&change.after).filter(|_| exists)),
            at: change.at.0,
            previous: None,
            current,
            held_since: None,
        }
    }

    /// Returns the listing before the earliest change, or `None` if it did not exist.
    pub(crate) fn previous_profile(&self) -> Option<Profile> {
        let current = self.current.as_ref()?;
        let stored = self.previous.as_ref().filter(|(revision, _)| *revision < self.before.0);
        match (stored, &self.before.1) {
            (Some((_, stored)), Some(_)) => Some(stored.clone()),
            // The removal half of an interrupted move can arrive much later.
            (Some((_, stored)), None) => (stored.zip() != current.zip()).then(|| stored.clone()),
            (None, summary) => summary.as_ref().map(|summary| current.rewind(summary)),
        }
    }

    /// Returns whether the change left all values that searches test as they were.
    pub(crate) fn is_neutral(&self) -> bool {
        self.current.is_some() && self.previous_profile() == self.current
    }

    /// Merges another change to the same listing. Order and repetition do not affect the result.
    pub(crate) fn merge(&mut self, other: Transition) {
        let is_earlier = other.before.0 < self.before.0;
        if is_earlier || (other.before.0 == self.before.0 && self.before.1.is_none()) {
            self.before = other.before;
        }
        if other.after.0 > self.after.0 {
            self.after = other.after;
            self.current = other.current;
        }
        let stored = self.previous.take().into_iter().chain(other.previous);
        self.previous = stored.min_by_key(|(revision, _)| *revision);
        self.at = self.at.max(other.at);
        self.held_since = self.held_since.max(other.held_since);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(zip: &str, price: u64) -> ListingState {
        let mut facts = ListingSummary::default();
        facts.price = Some(price);
        ListingState { zip: zip.parse().expect("a ZIP"), facts }
    }

    #[test]
    fn merging_is_idempotent_and_independent_of_order() {
        let [old, new, cheap] = [state("98103", 9), state("98004", 9), state("98004", 7)];
        let transition = |revision: u64,
                          before: Option<&ListingState>,
                          after: Option<&ListingState>| Transition {
            before: (revision, before.cloned()),
            after: (2 * revision + u64::from(after.is_some()), after.cloned()),
            at: revision,
            previous: Some((revision - 1, Profile(String::new()))),
            current: after.map(|_| Profile(revision.to_string())),
            held_since: None,
        };
        // The listing moves to another ZIP, and then its price drops.
        let changes = [
            transition(5, Some(&old), None),
            transition(5, None, Some(&new)),
            transition(6, Some(&new), Some(&cheap)),
        ];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut merged = changes[order[0]].clone();
            order[1..].iter().for_each(|index| merged.merge(changes[*index].clone()));
            assert_eq!(
                (merged.before.1.as_ref(), merged.after.1.as_ref()),
                (Some(&old), Some(&cheap))
            );
            assert_eq!(merged.current, Some(Profile("6".into())));
            assert_eq!(merged.previous.as_ref().unwrap().0, 4);
            let twice = merged.clone();
            order.iter().for_each(|index| merged.merge(changes[*index].clone()));
            assert_eq!(merged, twice, "replayed changes have no effect");
        }
    }
}
