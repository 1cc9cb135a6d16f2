//! Shares the progress of an index between its writer and the request handlers.

use std::sync::atomic::{AtomicU64, Ordering};

use platbook_protocol::correction::CORRECTION_MS;
use platbook_server::Clock;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::fresh::FreshnessCheck;
use crate::schema;

/// A position in the change stream. It is stored as JSON with each commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The resume token, or `None` for a new index and for one that a consumer group fills.
    pub(crate) token: Option<String>,
    /// The index includes every write acknowledged before this time on the store's clock.
    pub(crate) at: u64,
    /// Whether the initial snapshot is complete.
    #[serde(rename = "is_whole")]
    pub(crate) is_complete: bool,
    /// The [`schema::fingerprint`] under which the index was built. Format 1 has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mapping: Option<u64>,
}

/// The committed position and size of an index.
#[derive(Debug)]
pub(crate) struct IndexProgress {
    /// The name of the index, which changes with every rebuild.
    pub(crate) name: String,
    position: watch::Sender<Position>,
    listings: AtomicU64,
    pub(crate) freshness: FreshnessCheck,
}

impl IndexProgress {
    pub(crate) fn new(name: &str, position: Position, listings: u64) -> IndexProgress {
        let position = watch::Sender::new(position);
        let listings = AtomicU64::new(listings);
        IndexProgress {
            name: name.to_string(),
            position,
            listings,
            freshness: FreshnessCheck::default(),
        }
    }

    pub(crate) fn position(&self) -> Position {
        self.position.borrow().clone()
    }

    /// Returns whether the documents were derived under other rules than this process applies.
    pub(crate) fn is_outdated(&self) -> bool {
        let position = self.position.borrow();
        (position.token.is_some() || position.mapping.is_some())
            && position.mapping != Some(schema::fingerprint())
    }

    pub(crate) fn is_format_1(&self) -> bool {
        self.is_outdated() && self.position.borrow().mapping.is_none()
    }

    /// Subscribes to changes of the position.
    pub(crate) fn positions(&self) -> watch::Receiver<Position> {
        self.position.subscribe()
    }

    /// Returns the number of indexed listings, including hidden ones.
    pub(crate) fn listings(&self) -> u64 {
        self.listings.load(Ordering::Relaxed)
    }

    /// Records a commit.
    pub(crate) fn advance(&self, position: Position, listings: u64) {
        self.listings.store(listings, Ordering::Relaxed);
        self.position.send_replace(position);
    }

    /// Records a commit of another process, which may know an earlier resolved time than this one.
    pub(crate) fn merge(&self, stored: Position, listings: u64) {
        self.listings.store(listings, Ordering::Relaxed);
        self.position.send_modify(|own| *own = Position { at: later(own.at, stored.at), ..stored });
    }

    /// Sets the resolved time when there is nothing to commit.
    pub(crate) fn resolve(&self, at: u64) {
        self.position.send_if_modified(|position| std::mem::replace(&mut position.at, at) != at);
    }

    /// Like [`IndexProgress::resolve`], for a lower bound from this machine's clock.
    pub(crate) fn resolve_at_least(&self, at: u64) {
        self.position.send_if_modified(|position| {
            let at = later(position.at, at);
            std::mem::replace(&mut position.at, at) != at
        });
    }
}

/// Returns the later of two times that search processes have read from their own clocks, unless it
/// is in the future: the clock was then wrong.
pub(crate) fn later(one: u64, other: u64) -> u64 {
    let limit = Clock::system().wall().0 + CORRECTION_MS;
    Some(one.max(other)).filter(|later| *later <= limit).unwrap_or(one.min(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_future_position_gives_way_to_a_present_one() {
        let now = Clock::system().wall().0;
        let future = Position { at: now + 3_600_000, ..Position::default() };
        let progress = IndexProgress::new("index", future.clone(), 0);
        progress.resolve_at_least(now);
        progress.resolve_at_least(now - 60_000);
        progress.merge(future, 0);
        assert_eq!(progress.position().at, now);
    }
}
