//! Newtypes for the identifiers and numbers that modules share.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};

/// Longest accepted listing id, in bytes.
pub const LISTING_ID_BYTES_MAX: usize = 255;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode,
            serde::Serialize, serde::Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl From<$inner> for $name {
            fn from(number: $inner) -> $name {
                $name(number)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number!(
    /// Identifies a shard, which is a slot range and its Raft group. Shard 0 is the system shard.
    ShardId(u32)
);
number!(
    /// Identifies a storage node. The administrator assigns it for the life of the data directory.
    NodeId(u64)
);
number!(
    /// Identifies a replica and serves as its Raft member ID. It is never reused.
    ReplicaId(u64)
);
number!(
    /// Totally orders the decisions about one listing. It is at least the decision time in
    /// milliseconds, shifted left by 16 bits.
    Revision(u64)
);
number!(
    /// The sequence number of a change in its shard. Numbers are consecutive, and 0 precedes the
    /// first change.
    Seq(u64)
);
number!(
    /// Milliseconds since the Unix epoch, or the MLS provider's sequence in `sequenced` ordering.
    TimeMs(u64)
);

impl ShardId {
    /// The shard that keeps the map, the nodes, the dictionaries and the settings.
    pub const SYSTEM: ShardId = ShardId(0);
}

impl Revision {
    /// The smallest revision that a decision taken at `clock` may get.
    pub fn at(clock: TimeMs) -> Revision {
        Revision(clock.0 << 16)
    }

    /// Returns the timestamp component of the revision.
    pub fn time(self) -> TimeMs {
        TimeMs(self.0 >> 16)
    }

    /// Returns the next revision. This saturates so that an invalid value from a peer cannot crash
    /// a shard.
    pub fn next(self) -> Revision {
        Revision(self.0.saturating_add(1))
    }
}

/// A 128-bit BLAKE3 hash of the ZIP, raw modification time and minified body. It is the final
/// tie-breaker between upserts.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Digest(pub [u8; 16]);

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// The MLS provider's listing key: 1 to 255 bytes of UTF-8 without control characters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode)]
pub struct ListingId(Box<str>);

impl ListingId {
    /// Validates `text` and converts it to an ID.
    pub fn try_new(text: &str) -> Result<ListingId, BadListingId> {
        check_listing_id(text)?;
        Ok(ListingId(text.into()))
    }

    /// Returns the ID as the MLS provider sent it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ListingId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for ListingId {
    type Err = BadListingId;

    fn from_str(text: &str) -> Result<ListingId, BadListingId> {
        ListingId::try_new(text)
    }
}

impl TryFrom<&str> for ListingId {
    type Error = BadListingId;

    fn try_from(text: &str) -> Result<ListingId, BadListingId> {
        ListingId::try_new(text)
    }
}

impl TryFrom<&String> for ListingId {
    type Error = BadListingId;

    fn try_from(text: &String) -> Result<ListingId, BadListingId> {
        ListingId::try_new(text)
    }
}

impl TryFrom<String> for ListingId {
    type Error = BadListingId;

    fn try_from(text: String) -> Result<ListingId, BadListingId> {
        check_listing_id(&text)?;
        Ok(ListingId(text.into_boxed_str()))
    }
}

impl From<&ListingId> for ListingId {
    fn from(id: &ListingId) -> ListingId {
        id.clone()
    }
}

/// Checks that `text` is a valid listing ID.
pub fn check_listing_id(text: &str) -> Result<(), BadListingId> {
    if text.is_empty() {
        return Err(BadListingId::Empty);
    }
    if text.len() > LISTING_ID_BYTES_MAX {
        return Err(BadListingId::TooLong { bytes: text.len() });
    }
    // Control characters would break keys (NUL ends a ZIP), logs and terminals.
    match text.chars().find(|c| c.is_control()) {
        Some(found) => Err(BadListingId::Control { code: u32::from(found) }),
        None => Ok(()),
    }
}

/// The reason a string is not a valid listing ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadListingId {
    /// The ID is empty.
    #[error("listing id is empty")]
    Empty,
    /// Longer than [`LISTING_ID_BYTES_MAX`].
    #[error("listing id has {bytes} bytes, the limit is {LISTING_ID_BYTES_MAX}")]
    TooLong {
        /// The actual length, in bytes.
        bytes: usize,
    },
    /// The ID contains a control character.
    #[error("listing id contains the control character U+{code:04X}")]
    Control {
        /// Its code point.
        code: u32,
    },
}
