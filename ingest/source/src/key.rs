//! Builds a listing ID from one or several columns.
//!
//! The IDs are stored, and a later load must produce the same ones, so these rules cannot change.

use platbook_input::{BadRecord, check_id};
use xxhash_rust::xxh3::xxh3_128;

use crate::apply::invalid;
use crate::object::Pointer;

/// A longer composite key is hashed.
const READABLE_BYTES_MAX: usize = 64;
/// The length of a hashed key.
pub(crate) const HASH_DIGITS: usize = 24;

#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) parts: Vec<Pointer>,
    /// Whether the key was written as a list, even of one column.
    pub(crate) is_composite: bool,
}

impl Key {
    /// Builds the ID from the text of each part. Only some parts of a composite key may be missing.
    pub(crate) fn build(
        &self,
        text_of: impl Fn(&Pointer) -> Option<String>,
    ) -> Result<String, BadRecord> {
        let mut texts = Vec::new();
        for part in &self.parts {
            let text = text_of(part).unwrap_or_default();
            check_id(part.name(), &text)?;
            texts.push(whole(&text).to_string());
        }
        if texts.iter().all(String::is_empty) {
            return Err(invalid(format!(
                "the record has no ID: {} is missing or empty",
                self.parts[0]
            )));
        }
        Ok(if self.is_composite { composite(&texts) } else { texts.join("-") })
    }
}

/// Removes the fraction from an integer. pandas writes one if the column has gaps.
pub(crate) fn whole(text: &str) -> &str {
    text.strip_suffix(".0")
        .filter(|whole| whole.bytes().all(|b| b.is_ascii_digit()))
        .unwrap_or(text)
}

/// Returns the ID for the parts of a composite key.
pub(crate) fn composite(texts: &[String]) -> String {
    let joined = texts.join("-");
    let is_plain = texts.iter().flat_map(|text| text.bytes()).all(|b| b.is_ascii_alphanumeric());
    if is_plain && joined.len() <= READABLE_BYTES_MAX {
        return joined;
    }
    // Hashing keeps `1-2` and `3` apart from `1` and `2-3`, and keeps addresses out of links.
    format!("{:0HASH_DIGITS$x}", hash(texts.join("\0").as_bytes()))
}

/// Hashes the parts of a composite key, which are separated by zero bytes.
pub(crate) fn hash(parts: &[u8]) -> u128 {
    xxh3_128(parts) >> 32
}
