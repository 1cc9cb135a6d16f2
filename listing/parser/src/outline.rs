//! Splits a stored listing into its top-level fields, 64 bytes at a time.
//!
//! Stored listings are valid and minified, so only quotes, brackets and commas matter. Each kind
//! becomes a bit mask per block, as in Langdale and Lemire, "Parsing Gigabytes of JSON per Second".

use std::borrow::Cow;

use wide::u8x16;

use super::string;

const BLOCK: usize = 64;

/// Calls `visit` with the unescaped name and the whole text of each field of a minified object.
/// Returns `None`, possibly after some calls, if the input does not have that shape.
pub fn for_each_field(object: &[u8], mut visit: impl FnMut(&[u8], &[u8])) -> Option<()> {
    if object == b"{}" {
        return Some(());
    }
    let mut start = 1;
    for end in field_ends::<false>(object)? {
        visit(&name_at(object, start)?, &object[start..end]);
        start = end + 1;
    }
    Some(())
}

/// Returns the offsets of the object's own commas and of its closing brace. With `CHECKS_SPACE`,
/// returns `None` if there is whitespace outside strings.
pub(super) fn field_ends<const CHECKS_SPACE: bool>(object: &[u8]) -> Option<Vec<usize>> {
    object.strip_prefix(b"{")?;
    let (blocks, rest) = object.as_chunks::<BLOCK>();
    let mut last = [0; BLOCK];
    last[..rest.len()].copy_from_slice(rest);
    let mut ends = Vec::with_capacity(object.len() / 16);
    let mut strings = Strings::default();
    let mut depth = 0_usize;
    for (number, block) in blocks.iter().chain([&last]).enumerate() {
        let outside = !strings.next(block);
        // Subtracting one leaves out the zeros that pad the last block.
        let is_space = |bytes: u8x16| {
            let below = bytes - u8x16::splat(1);
            below.simd_eq(below.min(u8x16::splat(b' ' - 1)))
        };
        if CHECKS_SPACE && mask(block, is_space) & outside != 0 {
            return None;
        }
        let mut commas = mask(block, |bytes| bytes.simd_eq(b',')) & outside;
        // Square brackets differ from braces in one bit.
        let is_bracket = |bytes: u8x16| bytes.simd_eq(b'{') | bytes.simd_eq(b'}');
        let mut brackets = mask(block, |bytes| is_bracket(bytes | u8x16::splat(0x20))) & outside;
        loop {
            let before_bracket = brackets.wrapping_sub(1) & !brackets;
            let mut own = if depth == 1 { commas & before_bracket } else { 0 };
            while own != 0 {
                ends.push(number * BLOCK + own.trailing_zeros() as usize);
                own &= own - 1;
            }
            if brackets == 0 {
                break;
            }
            let at = brackets.trailing_zeros() as usize;
            commas &= !before_bracket;
            brackets &= brackets - 1;
            depth = if block[at] | 0x20 == b'{' { depth + 1 } else { depth - 1 };
            if depth == 0 {
                ends.push(number * BLOCK + at);
                return (&object[number * BLOCK + at..] == b"}").then_some(ends);
            }
        }
    }
    None
}

/// Returns the name of the field that starts at `start`.
#[inline(always)]
fn name_at(object: &[u8], start: usize) -> Option<Cow<'_, [u8]>> {
    let rest = object[start..].strip_prefix(b"\"")?;
    let (name, after) = rest.split_at(string::skip_plain(rest, 0));
    match after {
        [b'"', b':', ..] => Some(Cow::Borrowed(name)),
        [b'\\', ..] => escaped_name(&object[start..]).map(Cow::Owned),
        _ => None,
    }
}

#[cold]
fn escaped_name(field: &[u8]) -> Option<Vec<u8>> {
    let mut values = serde_json::Deserializer::from_slice(field).into_iter::<String>();
    values.next()?.ok().map(String::into_bytes)
}

/// Returns one bit for each byte of `block`, which is set if `test` selects the byte.
#[inline(always)]
fn mask(block: &[u8; BLOCK], test: impl Fn(u8x16) -> u8x16) -> u64 {
    let (lanes, _) = block.as_chunks::<16>();
    let bits = |at: usize| u64::from(test(u8x16::from_array(lanes[at])).to_bitmask()) << (16 * at);
    bits(0) | bits(1) | bits(2) | bits(3)
}

/// Tracks strings across blocks.
#[derive(Default)]
struct Strings {
    /// All ones if the next block starts within a string.
    inside: u64,
    /// 1 if the first byte of the next block is escaped.
    escaped: u64,
}

impl Strings {
    /// Returns the bytes of the next block that are within strings.
    #[inline(always)]
    fn next(&mut self, block: &[u8; BLOCK]) -> u64 {
        let mut escaped = std::mem::take(&mut self.escaped);
        let mut backslashes = mask(block, |bytes| bytes.simd_eq(b'\\')) & !escaped;
        while backslashes != 0 {
            let first = backslashes.isolate_lowest_one();
            escaped |= first << 1;
            self.escaped = first >> 63;
            backslashes &= !(first | escaped);
        }
        // A byte is within a string if an odd number of quotes precedes it.
        let mut inside = mask(block, |bytes| bytes.simd_eq(b'"')) & !escaped;
        for shift in [1, 2, 4, 8, 16, 32] {
            inside ^= inside << shift;
        }
        inside ^= self.inside;
        self.inside = (inside >> 63).wrapping_neg();
        inside
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::{Value, json};

    use super::*;

    const TEXT: &str = r#"["\\,:{}\[\]aé\n]{0,40}"#;

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![TEXT.prop_map(Value::from), any::<i32>().prop_map(Value::from)];
        leaf.prop_recursive(3, 12, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::vec((TEXT, inner), 0..4).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn an_object_is_split_into_the_fields_that_it_was_built_from(
            fields in prop::collection::vec((TEXT, value()), 0..6),
        ) {
            let text = |(name, value): &(String, Value)| format!("{}:{value}", json!(name));
            let texts: Vec<String> = fields.iter().map(text).collect();
            let mut expected = fields.iter().zip(&texts);
            let object = format!("{{{}}}", texts.join(","));
            let result = for_each_field(object.as_bytes(), |name, field| {
                let ((own_name, _), text) = expected.next().unwrap();
                assert_eq!((name, field), (own_name.as_bytes(), text.as_bytes()));
            });
            prop_assert!(result.is_some() && expected.next().is_none());
            for end in 0..object.len() {
                prop_assert!(for_each_field(&object.as_bytes()[..end], |_, _| ()).is_none());
            }
        }
    }
}
