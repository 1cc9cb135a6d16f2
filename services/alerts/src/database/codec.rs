//! The primitives of the binary values that a search stores: unsigned LEB128 numbers, little-endian
//! words and strings with a length.

use super::{Result, StateError};

pub(crate) fn push_number(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

pub(crate) fn push_text(bytes: &mut Vec<u8>, text: &str) {
    push_number(bytes, text.len() as u64);
    bytes.extend_from_slice(text.as_bytes());
}

/// The unread part of a value.
pub(crate) struct Decoder<'a>(pub(crate) &'a [u8]);

impl Decoder<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk().ok_or(StateError::Encoding)?;
        self.0 = rest;
        Ok(*first)
    }

    pub(crate) fn number(&mut self) -> Result<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(StateError::Encoding)
    }

    pub(crate) fn text(&mut self) -> Result<String> {
        let length = usize::try_from(self.number()?).map_err(|_| StateError::Encoding)?;
        let (text, rest) = self.0.split_at_checked(length).ok_or(StateError::Encoding)?;
        self.0 = rest;
        String::from_utf8(text.to_vec()).map_err(|_| StateError::Encoding)
    }
}
