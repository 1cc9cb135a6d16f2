//! Remembers what recent texts meant. A feed repeats a few statuses and types in every listing, and
//! interpreting one compares it with dozens of synonyms.

use std::cell::Cell;

/// The number of texts that one thread remembers for one function, as a power of two.
const SLOT_BITS: u32 = 6;
/// Longer texts are interpreted each time.
const TEXT_BYTES_MAX: usize = 31;

/// A text, padded with zeros and followed by its length.
type Padded = [u8; TEXT_BYTES_MAX + 1];

/// The results of one pure function. Texts that share a slot replace each other.
pub(super) struct Recent<T>([Cell<Option<(Padded, T)>>; 1 << SLOT_BITS]);

impl<T: Copy> Recent<T> {
    pub(super) const fn new() -> Recent<T> {
        Recent([const { Cell::new(None) }; 1 << SLOT_BITS])
    }

    /// Returns `interpret(text)`, without calling it if the text is remembered.
    pub(super) fn get(&self, text: &str, interpret: fn(&str) -> T) -> T {
        if text.len() > TEXT_BYTES_MAX {
            return interpret(text);
        }
        let mut padded: Padded = [0; _];
        padded[..text.len()].copy_from_slice(text.as_bytes());
        padded[TEXT_BYTES_MAX] = text.len() as u8;
        let slot = &self.0[(crate::slot::hash(&padded) >> (64 - SLOT_BITS)) as usize];
        if let Some((_, result)) = slot.get().filter(|(known, _)| *known == padded) {
            return result;
        }
        let result = interpret(text);
        slot.set(Some((padded, result)));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_never_depends_on_earlier_texts() {
        let recent = Recent::new();
        let interpret = |text: &str| crate::slot::hash(text.as_bytes());
        // These fill every slot several times, differ only in padding, and pass the limit.
        let numbers = (0..500).map(|number| number.to_string());
        let texts: Vec<_> = numbers.chain((0..40).map(|length| "\0".repeat(length))).collect();
        for text in texts.iter().chain(texts.iter().rev()) {
            assert_eq!(recent.get(text, interpret), interpret(text), "{text:?}");
        }
        recent.get("Active", interpret);
        assert_eq!(recent.get("Active", |_| 0), interpret("Active"), "it is remembered");
    }
}
