//! Bincode encoding with a version byte, a size limit and rejection of trailing bytes.

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{BorrowDecode, Decode, Encode};

use crate::group::codec::{join_owner, take_owner};
use crate::group::{ConsumerGroup, GroupSettings};
use crate::level::{Level, Levels};
use crate::map::{ClusterId, ShardMap, Transitions};
use crate::register::{Upsert, Version};
use crate::rpc::Consistency;
use crate::{ListingId, SlotRange, Zip};

/// The first byte of every encoded message. It does not change between releases; the protocol
/// evolves through new RPCs and [`crate::level`].
pub const PROTOCOL_VERSION: u8 = 1;

/// Largest encoded message, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

type Config = Configuration<LittleEndian, Varint, Limit<MESSAGE_BYTES_MAX>>;
const CONFIG: Config = bincode::config::standard().with_limit::<MESSAGE_BYTES_MAX>();

/// An error from decoding a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The bytes end too early.
    #[error("message is truncated after {bytes} bytes")]
    Truncated {
        /// The actual size, in bytes.
        bytes: usize,
    },
    /// Bytes were left after the message.
    #[error("message has {bytes} trailing bytes")]
    Trailing {
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// The protocol version is not supported.
    #[error("message has protocol version {found}, but this release supports {PROTOCOL_VERSION}")]
    Version {
        /// The unsupported version.
        found: u8,
    },
    /// The message is not a valid encoding.
    #[error("message is malformed: {reason}")]
    Malformed {
        /// The decoder's error message.
        reason: String,
    },
}

/// Appends `value`, without a version byte.
pub fn encode_into<T: Encode>(value: &T, bytes: &mut Vec<u8>) {
    bincode::encode_into_std_write(value, bytes, CONFIG)
        .expect("senders check the size limit before encoding");
}

/// Encodes `value` after the version byte.
pub fn encode<T: Encode>(value: &T) -> Vec<u8> {
    let mut bytes = vec![PROTOCOL_VERSION];
    encode_into(value, &mut bytes);
    bytes
}

/// Decodes a value preceded by the version byte. Trailing bytes are an error.
pub fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, CodecError> {
    whole(bincode::decode_from_slice(unversioned(bytes)?, CONFIG), bytes.len() - 1)
}

/// Like [`decode`], but borrows from `bytes`.
pub fn decode_versioned_borrowed<'a, T: BorrowDecode<'a, ()>>(
    bytes: &'a [u8],
) -> Result<T, CodecError> {
    decode_borrowed(unversioned(bytes)?)
}

/// Decodes a value that has no version byte, borrowing from `bytes`. Trailing bytes are an error.
pub fn decode_borrowed<'a, T: BorrowDecode<'a, ()>>(bytes: &'a [u8]) -> Result<T, CodecError> {
    whole(bincode::borrow_decode_from_slice(bytes, CONFIG), bytes.len())
}

fn unversioned(bytes: &[u8]) -> Result<&[u8], CodecError> {
    match bytes.split_first() {
        None => Err(CodecError::Truncated { bytes: 0 }),
        Some((&PROTOCOL_VERSION, rest)) => Ok(rest),
        Some((&found, _)) => Err(CodecError::Version { found }),
    }
}

fn whole<T>(
    decoded: Result<(T, usize), bincode::error::DecodeError>,
    total: usize,
) -> Result<T, CodecError> {
    match decoded {
        Ok((value, used)) if used == total => Ok(value),
        Ok((_, used)) => Err(CodecError::Trailing { bytes: total - used }),
        Err(bincode::error::DecodeError::UnexpectedEnd { .. }) => {
            Err(CodecError::Truncated { bytes: total })
        }
        Err(e) => Err(CodecError::Malformed { reason: e.to_string() }),
    }
}

/// The slots that a caller expects a shard to own. This must be the last field of a message. `None`
/// encodes to zero bytes, and accepts any slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpectedSlots(pub Option<SlotRange>);

impl Encode for ExpectedSlots {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0.map_or(Ok(()), |slots| slots.encode(encoder))
    }
}

impl<Context> Decode<Context> for ExpectedSlots {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        match SlotRange::decode(decoder) {
            Ok(slots) => Ok(ExpectedSlots(Some(slots))),
            Err(DecodeError::UnexpectedEnd { .. }) => Ok(ExpectedSlots(None)),
            Err(error) => Err(error),
        }
    }
}

bincode::impl_borrow_decode!(ExpectedSlots);

// Decoding is implemented manually so that data from peers and disks is validated like user input.
impl<Context> Decode<Context> for ListingId {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let text = String::decode(decoder)?;
        ListingId::try_new(&text).map_err(|e| DecodeError::OtherString(e.to_string()))
    }
}

bincode::impl_borrow_decode!(ListingId);

impl<Context> Decode<Context> for Zip {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let tag = u32::decode(decoder)?;
        zip_behind(tag, decoder)
    }
}

bincode::impl_borrow_decode!(Zip);

fn zip_behind<D: Decoder>(tag: u32, decoder: &mut D) -> Result<Zip, DecodeError> {
    match tag {
        0 => {
            let digits = <[u8; 5]>::decode(decoder)?;
            match digits.iter().all(u8::is_ascii_digit) {
                true => Ok(Zip::Code(digits)),
                false => Err(DecodeError::Other("a ZIP must have five digits")),
            }
        }
        1 => Ok(Zip::Unknown),
        _ => Err(DecodeError::Other("invalid ZIP tag")),
    }
}

/// A flag in an upsert's ZIP tag that marks `modified` as having no time zone. Other upserts keep
/// their original encoding.
const ZONELESS: u32 = 2;

impl Encode for Upsert {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let Upsert { version: Version { modified, sent, digest, zoneless }, zip } = self;
        (modified, sent, digest).encode(encoder)?;
        let flag = if *zoneless { ZONELESS } else { 0 };
        match zip {
            Zip::Code(digits) => (flag, digits).encode(encoder),
            Zip::Unknown => (flag + 1).encode(encoder),
        }
    }
}

impl<Context> Decode<Context> for Upsert {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (modified, sent, digest) = Decode::decode(decoder)?;
        let tag = u32::decode(decoder)?;
        let zoneless = tag & ZONELESS != 0;
        let zip = zip_behind(tag & !ZONELESS, decoder)?;
        Ok(Upsert { version: Version { modified, sent, digest, zoneless }, zip })
    }
}

bincode::impl_borrow_decode!(Upsert);

impl Encode for ConsumerGroup {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let ConsumerGroup { secret, start, origin, generation, is_paused, members, .. } = self;
        let settings = (join_owner(self), self.settings.lease);
        (settings, secret, start, origin, generation, is_paused, members).encode(encoder)
    }
}

impl<Context> Decode<Context> for ConsumerGroup {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let mut settings = GroupSettings::decode(decoder)?;
        let ownership = take_owner(&mut settings.query);
        let (secret, start, origin, generation, is_paused, members) = Decode::decode(decoder)?;
        Ok(ConsumerGroup {
            settings,
            ownership,
            secret,
            start,
            origin,
            generation,
            is_paused,
            members,
        })
    }
}

bincode::impl_borrow_decode!(ConsumerGroup);

// The derived encoding would number the variants by position.
impl Encode for Consistency {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (*self as u32).encode(encoder)
    }
}

impl<Context> Decode<Context> for Consistency {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        match u32::decode(decoder)? {
            0 => Ok(Consistency::Linearizable),
            2 => Ok(Consistency::Applied),
            other => Err(DecodeError::OtherString(format!("unknown consistency {other}"))),
        }
    }
}

bincode::impl_borrow_decode!(Consistency);

/// The first byte of a map that includes its format level. Level 1 maps start with the cluster ID
/// as a varint, which never starts with this byte.
const NAMES_LEVEL: u8 = 255;

impl Encode for ShardMap {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let ShardMap { level, cluster, incarnation, epoch, next_replica, .. } = self;
        let ShardMap { nodes, shards, transitions, .. } = self;
        let is_levelled = *level >= Level::LEVELLED_MAPS;
        if is_levelled {
            (NAMES_LEVEL, level.0).encode(encoder)?;
        }
        (cluster, incarnation, epoch, next_replica).encode(encoder)?;
        (nodes, shards).encode(encoder)?;
        if is_levelled { transitions.encode(encoder) } else { Ok(()) }
    }
}

impl<Context> Decode<Context> for ShardMap {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (level, first) = match u8::decode(decoder)? {
            NAMES_LEVEL => (Level(u32::decode(decoder)?), u8::decode(decoder)?),
            first => (Level::FIRST, first),
        };
        if !Levels::READ.contains(level) {
            let problem =
                format!("a map of format level {level}; this release reads {}", Levels::READ);
            return Err(DecodeError::OtherString(problem));
        }
        let cluster = ClusterId(number_behind(first, decoder)?);
        let (incarnation, epoch, next_replica) = Decode::decode(decoder)?;
        let (nodes, shards) = Decode::decode(decoder)?;
        let transitions = match level >= Level::LEVELLED_MAPS {
            true => Decode::decode(decoder)?,
            false => Transitions::default(),
        };
        let map = ShardMap {
            level,
            cluster,
            incarnation,
            epoch,
            next_replica,
            nodes,
            shards,
            transitions,
        };
        Ok(map)
    }
}

bincode::impl_borrow_decode!(ShardMap);

/// Decodes a varint whose first byte, either the value or a length tag, has already been read.
fn number_behind<D: Decoder>(first: u8, decoder: &mut D) -> Result<u128, DecodeError> {
    match first {
        0..=250 => Ok(first.into()),
        251 => Ok(u16::from_le_bytes(Decode::decode(decoder)?).into()),
        252 => Ok(u32::from_le_bytes(Decode::decode(decoder)?).into()),
        253 => Ok(u64::from_le_bytes(Decode::decode(decoder)?).into()),
        254 => Ok(u128::from_le_bytes(Decode::decode(decoder)?)),
        255 => Err(DecodeError::Other("invalid varint tag 255")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Digest, TimeMs};

    /// The upsert encoding of releases without `zoneless`.
    #[derive(Encode)]
    struct Released {
        version: (TimeMs, TimeMs, Digest),
        zip: Zip,
    }

    #[test]
    fn upserts_match_the_stored_format() {
        let (modified, sent, digest) = (TimeMs(1 << 40), TimeMs(7), Digest([9; 16]));
        for zip in [Zip::Code(*b"94110"), Zip::Unknown] {
            let upsert =
                |zoneless| Upsert { version: Version { modified, sent, digest, zoneless }, zip };
            let released = encode(&Released { version: (modified, sent, digest), zip });
            assert_eq!(encode(&upsert(false)), released);
            for upsert in [upsert(false), upsert(true)] {
                assert_eq!(decode(&encode(&upsert)), Ok(upsert));
            }
        }
    }

    #[test]
    fn decoding_validates_ids_and_zips() {
        for zip in [Zip::Code(*b"94110"), Zip::Unknown] {
            assert_eq!(decode(&encode(&zip)), Ok(zip));
        }
        assert!(decode::<Zip>(&encode(&Zip::Code([0xff; 5]))).is_err());
        assert!(decode::<ListingId>(&encode(&"a\0b")).is_err());
        let id = ListingId::try_new("ACT1").expect("an id");
        assert_eq!(decode(&encode(&id)), Ok(id));
    }
}
