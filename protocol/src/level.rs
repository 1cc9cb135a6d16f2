//! Format levels, which control the formats that a cluster may store and send.
//!
//! A level covers all formats of a release: records, log entries, the shard map and messages. A
//! release reads a range of levels and writes the level recorded in the map. Two releases can
//! therefore run side by side, and a process can be downgraded until the map's level is raised.
//! After that, an older release refuses to open the data, and other nodes reject it.
//!
//! Each gated feature has a constant here. Code must check the map's level before using the
//! feature.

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
    /// Upserts whose `modified` is a local time of an unknown zone.
    pub const TIMES_WITHOUT_ZONE: Level = Level(2);
    /// Writes conditional on a listing's presence or absence.
    pub const OPEN_CONDITIONS: Level = Level(2);
    /// Single-command writes when the register and rows share a shard.
    pub const WHOLE_WRITES: Level = Level(2);
    /// Single-RPC reads by ID when the register and row share a shard.
    pub const WHOLE_READS: Level = Level(2);
    /// Leader leases.
    pub const LEASES: Level = Level(2);
    /// Node and replica changes driven by the shard map.
    pub const TRANSITIONS: Level = Level(2);
    /// Log entries that specify how long delete markers are retained.
    pub const MARKER_RETENTION: Level = Level(3);
    /// The ordering mode as a write-once setting of the system shard.
    pub const STORED_ORDERING: Level = Level(3);
    /// The journal of ordering state, and restores that are recorded in the shard map.
    pub const ORDERING_JOURNAL: Level = Level(3);
    /// Shard scans that report cursors and resume from them.
    pub const RESUMABLE_SCANS: Level = Level(3);
    /// Row metadata under separate keys, so that a write does not read the previous body.
    pub const ROW_METADATA: Level = Level(4);
    /// Compression dictionaries that are retrained when the feed changes.
    pub const RETRAINED_DICTIONARIES: Level = Level(4);
    /// Rows that report every new revision as a change, and whose horizon also applies while they
    /// are live.
    pub const FENCED_ROWS: Level = Level(5);
    /// Admissions that carry a [`WriteKey`](crate::conditional::WriteKey) or reorder a write.
    pub const WRITE_KEYS: Level = Level(5);
    /// [`Repair`](crate::repair::Repair) commands, and the records of unconfirmed decisions.
    pub const REPAIRS: Level = Level(5);
    /// The source of a restore in the setting `restored`.
    pub const RESTORE_IDENTITY: Level = Level(5);
    /// Consumer groups that have an owner, and group commands that identify their requester.
    pub const GROUP_OWNERS: Level = Level(5);
    /// The eras of a shard, tokens that name them, and declared rewinds.
    pub const ERAS: Level = Level(6);
    /// Admissions that carry their write key in a field of its own.
    pub const KEY_FIELDS: Level = Level(6);
    /// The repair `LowerTimes`.
    pub const LOWERED_TIMES: Level = Level(6);
    /// Operations that name their message, changes that have origins, and late reports.
    pub const LATE_REPORTS: Level = Level(7);
    /// Admissions that carry a sketch of their listing.
    pub const SKETCHES: Level = Level(7);
    /// Checkpoints in the system shard.
    pub const CHECKPOINTS: Level = Level(7);
    /// The repair `FenceListing`.
    pub const LISTING_FENCES: Level = Level(7);
    /// Shards that keep a ledger of their contents.
    pub const LEDGERS: Level = Level(7);
    /// Several calls to a node in one request.
    pub const BUNDLES: Level = Level(7);
    /// One heartbeat message for all quiet groups. Earlier releases close a link that carries it.
    pub const BEATS: Level = Level(7);
    /// Late reports of versions that were published out of order.
    pub const PROVIDER_ORDER: Level = Level(8);
    /// Shards that refuse a message instead of letting it lose to a send time in the future.
    pub const FUTURE_TIMES: Level = Level(8);
    /// Sketches that say whether their offer has ended.
    pub const ENDINGS: Level = Level(8);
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
    /// The levels that this release supports.
    pub const OWN: Levels = Levels { oldest: Level::FIRST, newest: Level::NEWEST };

    /// Whether the release reads `level`.
    pub fn contains(&self, level: Level) -> bool {
        (self.oldest..=self.newest).contains(&level)
    }

    /// The levels of the first release, which sends only [`PROTOCOL_HEADER`].
    pub const FIRST: Levels = Levels { oldest: Level::FIRST, newest: Level::FIRST };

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

/// The request header that lists the caller's [`Levels`].
pub const LEVELS_HEADER: &str = "platbook-levels";
/// The first release's version header. Its nodes accept only their own value.
pub const PROTOCOL_HEADER: &str = "platbook-protocol";

/// `POST /rpc/levels`: returns the node's [`Levels`]. The first release lacks this RPC.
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
