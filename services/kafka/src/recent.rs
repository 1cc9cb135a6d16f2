//! The most recent message of recently published listings.
//!
//! It serves two purposes. A move between ZIPs arrives as two changes but needs one message. And
//! the store returns no revision for a missing listing, so a tombstone takes the revision of its
//! change, which can be older than a message that was already sent.

use std::collections::HashMap;

use platbook_client::{ListingId, Revision};
use platbook_runtime::verify::Version;

use crate::message::ListingUpdate;

/// At least this many listings are remembered, and at most twice as many.
const LISTINGS_MIN: usize = 100_000;

/// Whether a message is known to be part of the topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Unknown,
    Committed,
}

#[derive(Debug, Default)]
pub(crate) struct Recent {
    young: HashMap<ListingId, (Version, Delivery)>,
    old: HashMap<ListingId, (Version, Delivery)>,
}

impl Recent {
    pub(crate) fn insert(&mut self, id: ListingId, version: Version, delivery: Delivery) {
        if self.young.len() >= LISTINGS_MIN {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(id, (version, delivery));
    }

    pub(crate) fn record(&mut self, updates: &[ListingUpdate], delivery: Delivery) {
        for update in updates {
            self.insert(update.id.clone(), version_of(update), delivery);
        }
    }

    /// Whether the topic already has this update.
    pub(crate) fn contains(&self, update: &ListingUpdate) -> bool {
        self.get(&update.id) == Some((version_of(update), Delivery::Committed))
    }

    /// Raises the revision of a tombstone so that it follows the listing's previous message. The
    /// result never exceeds the revision of the latest delete.
    pub(crate) fn order_tombstone(&self, update: &mut ListingUpdate) {
        if let (None, Some((previous, _))) = (&update.present, self.get(&update.id)) {
            let least = previous.revision.0.saturating_add(u64::from(previous.is_live));
            update.revision = update.revision.max(Revision(least));
        }
    }

    fn get(&self, id: &ListingId) -> Option<(Version, Delivery)> {
        self.young.get(id).or_else(|| self.old.get(id)).copied()
    }
}

fn version_of(update: &ListingUpdate) -> Version {
    Version { revision: update.revision, is_live: update.present.is_some() }
}

#[cfg(test)]
mod tests {
    use platbook_client::TimeMs;

    use super::*;
    use crate::message::Kind;

    #[test]
    fn a_tombstone_follows_the_previous_message_and_is_sent_once() {
        let id = ListingId::try_new("a").unwrap();
        let mut recent = Recent::default();
        recent.insert(
            id.clone(),
            Version { revision: Revision(5), is_live: true },
            Delivery::Unknown,
        );
        let tombstone = |recent: &Recent, revision| {
            let revision = Revision(revision);
            let (id, kind) = (id.clone(), Kind::Deleted);
            let mut update = ListingUpdate { id, kind, revision, at: TimeMs(0), present: None };
            recent.order_tombstone(&mut update);
            update
        };
        assert_eq!(tombstone(&recent, 9).revision, Revision(9));
        let late = [tombstone(&recent, 2)];
        assert_eq!(late[0].revision, Revision(6));
        recent.record(&late, Delivery::Unknown);
        assert!(!recent.contains(&tombstone(&recent, 3)));
        recent.record(&late, Delivery::Committed);
        assert!(recent.contains(&tombstone(&recent, 3)));
        assert!(!recent.contains(&tombstone(&recent, 9)));
    }
}
