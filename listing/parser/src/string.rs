//! JSON strings: finding their end 16 bytes at a time, checking and resolving their escapes.

use std::borrow::Cow;

use wide::u8x16;

use super::minify::JsonProblem;

/// Returns the offset of the first quote, backslash or control character at or after `at`, or the
/// length of `bytes` if there is none.
#[inline(always)]
pub(super) fn skip_plain(bytes: &[u8], mut at: usize) -> usize {
    while let Some(chunk) = bytes.get(at..).and_then(|rest| rest.first_chunk()) {
        let chunk = u8x16::from_array(*chunk);
        let control = chunk.simd_eq(chunk.min(u8x16::splat(0x1f)));
        let stops = (control | chunk.simd_eq(b'"') | chunk.simd_eq(b'\\')).to_bitmask();
        if stops != 0 {
            return at + stops.trailing_zeros() as usize;
        }
        at += 16;
    }
    let rest = bytes[at..].iter();
    at + rest.take_while(|&&b| b >= 0x20 && b != b'"' && b != b'\\').count()
}

/// Validates the escape at `at` and returns its end, or the offset and kind of the error. Unpaired
/// surrogates are rejected because they cannot be decoded, although the grammar allows them.
pub(super) fn escape_end(bytes: &[u8], at: usize) -> Result<usize, (usize, JsonProblem)> {
    match bytes.get(at + 1) {
        Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => Ok(at + 2),
        Some(b'u') => match unit(bytes, at).ok_or((at, JsonProblem::Escape))? {
            0xd800..=0xdbff => match unit(bytes, at + 6) {
                Some(0xdc00..=0xdfff) => Ok(at + 12),
                _ => Err((at, JsonProblem::Surrogate)),
            },
            0xdc00..=0xdfff => Err((at, JsonProblem::Surrogate)),
            _ => Ok(at + 6),
        },
        Some(_) => Err((at, JsonProblem::Escape)),
        None => Err((at + 1, JsonProblem::End)),
    }
}

/// Parses the `\uXXXX` escape at `at` as a UTF-16 code unit.
fn unit(bytes: &[u8], at: usize) -> Option<u32> {
    let escape = bytes.get(at..at + 6)?;
    if !escape.starts_with(b"\\u") {
        return None;
    }
    escape[2..].iter().try_fold(0, |unit, &b| Some(unit << 4 | char::from(b).to_digit(16)?))
}

/// Unescapes the contents of a string that the scanner has validated. Invalid escapes become
/// U+FFFD.
#[inline]
pub(super) fn unescape(inside: &str) -> Cow<'_, str> {
    // Most strings are too short for `str::contains` to be efficient.
    if skip_plain(inside.as_bytes(), 0) == inside.len() || !inside.contains('\\') {
        return Cow::Borrowed(inside);
    }
    Cow::Owned(resolve_all(inside))
}

fn resolve_all(inside: &str) -> String {
    let bytes = inside.as_bytes();
    let mut text = String::with_capacity(inside.len());
    let mut rest = 0;
    while let Some(at) = inside[rest..].find('\\').map(|found| rest + found) {
        text.push_str(&inside[rest..at]);
        let (resolved, end) = resolve(bytes, at);
        text.push(resolved);
        rest = end;
    }
    text.push_str(&inside[rest..]);
    text
}

fn resolve(bytes: &[u8], at: usize) -> (char, usize) {
    let Ok(end) = escape_end(bytes, at) else {
        return (char::REPLACEMENT_CHARACTER, at + 1);
    };
    let resolved = match bytes[at + 1] {
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => {
            let high = unit(bytes, at).unwrap_or(0xfffd);
            let code = match unit(bytes, at + 6) {
                Some(low) if end == at + 12 => 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00),
                _ => high,
            };
            char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
        }
        other => char::from(other),
    };
    (resolved, end)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_stop_is_found(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let slow = |from: usize| {
                let stop = |&b: &u8| b < 0x20 || b == b'"' || b == b'\\';
                bytes[from..].iter().position(stop).map_or(bytes.len(), |found| from + found)
            };
            for from in 0..=bytes.len() {
                prop_assert_eq!(skip_plain(&bytes, from), slow(from));
            }
        }

        #[test]
        fn escapes_are_resolved_as_serde_json_does(
            parts in proptest::collection::vec(
                proptest::sample::select(vec![
                    r#"\""#, r"\\", r"\/", r"\b", r"\f", r"\n", r"\r", r"\t", r"\u0041", r"\u00e9",
                    r"\uD83C\uDFE0", r"\u0000", r"\uFFFF", "plain", "é", "🏠",
                ]),
                0..8,
            ),
        ) {
            let inside = parts.concat();
            let expected: String = serde_json::from_str(&format!("\"{inside}\"")).unwrap();
            prop_assert_eq!(unescape(&inside), expected);
        }

        #[test]
        fn text_that_was_never_checked_does_not_panic(inside: String) {
            unescape(&inside);
            unescape(&format!("\\{inside}\\u{inside}\\ud800\\ud83c\\u12"));
        }
    }
}
