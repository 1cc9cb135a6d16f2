//! Encoding primitives for stored values: a version byte, little-endian integers and
//! length-prefixed strings.

use bincode::Decode;
use platbook_protocol::level::{Level, Levels};
use platbook_protocol::{Zip, codec};

/// An error from decoding stored bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LayoutError {
    /// The bytes end too early.
    #[error("data is truncated")]
    Truncated,
    /// Bytes are left over.
    #[error("{bytes} unexpected trailing bytes")]
    Trailing {
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// Written by a newer release.
    #[error("version {found} is unknown, this release reads {known}")]
    Version {
        /// The unsupported version.
        found: u8,
        /// Version known.
        known: u8,
    },
    /// The format level is not supported by this release.
    #[error("format level {found}; this release reads {}", Levels::READ)]
    Level {
        /// Level found.
        found: Level,
    },
    /// An unknown kind or enum byte.
    #[error("tag {found} is unknown")]
    Tag {
        /// The invalid byte.
        found: u8,
    },
    /// A string is not UTF-8 or has an invalid format.
    #[error("text is malformed")]
    Text,
    /// A key's slot does not match its hash.
    #[error("slot {found} is not the slot of the key")]
    Slot {
        /// Slot found.
        found: u16,
    },
    /// Two stored values contradict each other.
    #[error("stored values contradict each other: {what}")]
    Contradiction {
        /// A description of the inconsistency.
        what: &'static str,
    },
}

/// Decodes the fields of a value in order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    /// Starts after the version byte, which must be `known`.
    pub(super) fn versioned(bytes: &'a [u8], known: u8) -> Result<Reader<'a>, LayoutError> {
        let mut reader = Reader::new(bytes);
        match reader.u8()? {
            found if found == known => Ok(reader),
            found => Err(LayoutError::Version { found, known }),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], LayoutError> {
        let (head, rest) = self.rest.split_first_chunk::<N>().ok_or(LayoutError::Truncated)?;
        self.rest = rest;
        Ok(*head)
    }

    pub(super) fn u8(&mut self) -> Result<u8, LayoutError> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(super) fn u16(&mut self) -> Result<u16, LayoutError> {
        self.array().map(u16::from_le_bytes)
    }

    pub(super) fn u32(&mut self) -> Result<u32, LayoutError> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> Result<u64, LayoutError> {
        self.array().map(u64::from_le_bytes)
    }

    pub(super) fn u128(&mut self) -> Result<u128, LayoutError> {
        self.array().map(u128::from_le_bytes)
    }

    pub(super) fn bytes(&mut self, len: usize) -> Result<&'a [u8], LayoutError> {
        let (head, rest) = self.rest.split_at_checked(len).ok_or(LayoutError::Truncated)?;
        self.rest = rest;
        Ok(head)
    }

    pub(super) fn text(&mut self, len: usize) -> Result<&'a str, LayoutError> {
        std::str::from_utf8(self.bytes(len)?).map_err(|_| LayoutError::Text)
    }

    /// Reads a string with a two-byte length prefix.
    pub(super) fn text16(&mut self) -> Result<&'a str, LayoutError> {
        let len = self.u16()?;
        self.text(usize::from(len))
    }

    /// Reads bytes with a four-byte length prefix.
    pub(super) fn bytes32(&mut self) -> Result<&'a [u8], LayoutError> {
        let len = self.u32()?;
        self.bytes(len as usize)
    }

    /// Reads a value that `protocol::codec` has encoded, with a four-byte length prefix.
    pub(super) fn encoded<T: Decode<()>>(&mut self) -> Result<T, LayoutError> {
        codec::decode(self.bytes32()?).map_err(|_| LayoutError::Text)
    }

    /// Reads a string with a four-byte length prefix.
    pub(super) fn text32(&mut self) -> Result<&'a str, LayoutError> {
        std::str::from_utf8(self.bytes32()?).map_err(|_| LayoutError::Text)
    }

    /// Reads a ZIP with a one-byte length prefix. Length 0 means `None`.
    pub(super) fn maybe_zip(&mut self) -> Result<Option<Zip>, LayoutError> {
        let len = self.u8()?;
        match self.text(usize::from(len))? {
            "" => Ok(None),
            text => read_zip(text.as_bytes()).map(Some),
        }
    }

    pub(super) fn zip(&mut self) -> Result<Zip, LayoutError> {
        self.maybe_zip()?.ok_or(LayoutError::Text)
    }

    /// Consumes the remaining bytes.
    pub(super) fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    /// Checks that nothing is left.
    pub(super) fn end(self) -> Result<(), LayoutError> {
        match self.rest.len() {
            0 => Ok(()),
            bytes => Err(LayoutError::Trailing { bytes }),
        }
    }
}

/// Reads a ZIP in the form that keys and values hold: five digits or `unknown`.
pub(super) fn read_zip(bytes: &[u8]) -> Result<Zip, LayoutError> {
    let text = std::str::from_utf8(bytes).map_err(|_| LayoutError::Text)?;
    let zip = Zip::try_parse(text).ok_or(LayoutError::Text)?;
    match zip.as_bytes() == bytes {
        true => Ok(zip),
        false => Err(LayoutError::Text),
    }
}

/// Initial buffer capacity, which is enough for most values.
const USUAL_BYTES: usize = 128;

/// Encodes the fields of a value in order.
#[derive(Debug, Default)]
pub(super) struct Writer {
    out: Vec<u8>,
}

impl Writer {
    pub(super) fn versioned(version: u8) -> Writer {
        let mut out = Vec::with_capacity(USUAL_BYTES);
        out.push(version);
        Writer { out }
    }

    pub(super) fn u8(mut self, value: u8) -> Writer {
        self.out.push(value);
        self
    }

    pub(super) fn u16(self, value: u16) -> Writer {
        self.bytes(&value.to_le_bytes())
    }

    pub(super) fn u32(self, value: u32) -> Writer {
        self.bytes(&value.to_le_bytes())
    }

    pub(super) fn u64(self, value: u64) -> Writer {
        self.bytes(&value.to_le_bytes())
    }

    pub(super) fn u128(self, value: u128) -> Writer {
        self.bytes(&value.to_le_bytes())
    }

    pub(super) fn bytes(mut self, bytes: &[u8]) -> Writer {
        self.out.extend_from_slice(bytes);
        self
    }

    /// Writes bytes with a two-byte length prefix. Longer values are rejected before they are
    /// proposed.
    pub(super) fn bytes16(self, bytes: &[u8]) -> Writer {
        let len = u16::try_from(bytes.len()).expect("lengths are checked before they are stored");
        self.u16(len).bytes(bytes)
    }

    /// Writes bytes with a four-byte length prefix, which is enough for any message.
    pub(super) fn bytes32(self, bytes: &[u8]) -> Writer {
        let len = u32::try_from(bytes.len()).expect("messages are limited to 64 MiB");
        self.u32(len).bytes(bytes)
    }

    pub(super) fn maybe_zip(self, zip: Option<&Zip>) -> Writer {
        let bytes = zip.map_or(&[][..], Zip::as_bytes);
        self.u8(bytes.len() as u8).bytes(bytes)
    }

    pub(super) fn done(self) -> Vec<u8> {
        self.out
    }
}
