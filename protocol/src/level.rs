//! Format levels, which control the formats that a cluster may store and send.
//!
//! A level covers all formats of a release: records, log entries, the shard map and messages. A
//! cluster writes the level recorded in its map. Two releases that speak that level can run side by
//! side, and a process can be downgraded until the map's level is raised. After that, an older
//! release refuses to open the data, and other nodes reject it.
//!
//! A release [reads](Levels::READ) the stored data of every level, but [speaks](Levels::SPOKEN)
//! only the newest ones. Its nodes raise an older cluster before they serve it. The named levels
//! below 8 therefore concern only stored bytes. A feature of a later level gets a constant here,
//! and code must check the map's level before using it.

use std::fmt;

use bincode::{Decode, Encode};

/// A format level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Level(pub u32);

impl Level {
    /// The formats of the first release.
    pub const FIRST: Level = Level(1);
    /// Shard maps that record their format level.
    pub const LEVELLED_MAPS: Level = Level(2);
    /// Log entries that specify how long delete markers are retained.
    pub const MARKER_RETENTION: Level = Level(3);
    /// The journal of ordering state, and restores that are recorded in the shard map.
    pub const ORDERING_JOURNAL: Level = Level(3);
    /// Row metadata under separate keys, so that a write does not read the previous body.
    pub const ROW_METADATA: Level = Level(4);
    /// Rows that report every new revision as a change, and whose horizon also applies while they
    /// are live.
    pub const FENCED_ROWS: Level = Level(5);
    /// [`Repair`](crate::repair::Repair) commands, and the records of unconfirmed decisions.
    pub const REPAIRS: Level = Level(5);
    /// The eras of a shard, tokens that name them, and declared rewinds.
    pub const ERAS: Level = Level(6);
    /// Shards that keep a ledger of their contents.
    pub const LEDGERS: Level = Level(7);
    /// Late reports of versions that were published out of order.
    pub const PROVIDER_ORDER: Level = Level(8);
    /// Shards that refuse a message instead of letting it lose to a send time in the future.
    pub const FUTURE_TIMES: Level = Level(8);
    /// The comparison of rows with registers, its repairs, and the tenures that those rely on.
    pub const AGREEMENT: Level = Level(8);
    /// The newest level that this release reads and writes.
    pub const NEWEST: Level = Level(8);
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The inclusive range of levels that a release supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Levels {
    /// The lowest supported level.
    pub oldest: Level,
    /// The highest supported level.
    pub newest: Level,
}

impl Levels {
    /// The levels whose stored data this release opens.
    pub const READ: Levels = Levels { oldest: Level::FIRST, newest: Level::NEWEST };
    /// The levels at which this release serves data and talks to other processes.
    pub const SPOKEN: Levels = Levels { oldest: Level(8), newest: Level::NEWEST };

    /// Returns whether `level` is in the range.
    pub fn contains(&self, level: Level) -> bool {
        (self.oldest..=self.newest).contains(&level)
    }

    /// Returns whether the ranges overlap, so that the two releases can communicate.
    pub fn meet(&self, other: &Levels) -> bool {
        self.oldest <= other.newest && other.oldest <= self.newest
    }

    /// Parses the display form of [`Levels`], such as `1-2` or `1`.
    pub fn parse(text: &str) -> Option<Levels> {
        let (oldest, newest) = text.split_once('-').unwrap_or((text, text));
        let levels =
            Levels { oldest: Level(oldest.parse().ok()?), newest: Level(newest.parse().ok()?) };
        (levels.oldest <= levels.newest).then_some(levels)
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.oldest == self.newest {
            true => self.oldest.fmt(f),
            false => write!(f, "{}-{}", self.oldest, self.newest),
        }
    }
}

/// The request header that lists the [`Levels`] that the caller speaks.
pub const LEVELS_HEADER: &str = "platbook-levels";

/// `POST /rpc/levels`: returns the [`Levels`] that the node speaks.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct GetLevels {}

/// `POST /rpc/prepare-level`: durably marks the node's data so that releases without support for
/// `level` refuse to open it.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct PrepareLevel {
    /// The level that is about to be written.
    pub level: Level,
}

/// `POST /rpc/raise-level`: records a level in the shard map and returns a
/// [`MapPut`](crate::rpc::MapPut). Unlike `put-map`, routers may call it.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct RaiseLevel {
    /// The epoch of the map whose nodes were prepared.
    pub expected_epoch: u64,
    /// The new level.
    pub level: Level,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_read_as_they_are_displayed() {
        for (oldest, newest, text) in [(1, 1, "1"), (1, 2, "1-2"), (7, 12, "7-12")] {
            let levels = Levels { oldest: Level(oldest), newest: Level(newest) };
            assert_eq!(levels.to_string(), text);
            assert_eq!(Levels::parse(text), Some(levels));
        }
        let levels = |oldest, newest| Levels { oldest: Level(oldest), newest: Level(newest) };
        assert!(levels(1, 2).meet(&levels(2, 3)) && levels(2, 3).meet(&levels(1, 2)));
        assert!(!levels(1, 2).meet(&levels(3, 4)) && !levels(3, 4).meet(&levels(1, 2)));
        for text in ["", "-", "2-1", "1-", "a", "1-2-3", "1 - 2"] {
            assert_eq!(Levels::parse(text), None, "{text}");
        }
    }
}
