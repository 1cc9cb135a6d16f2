//! Compares names regardless of case and word separators.
//!
//! Other punctuation is significant: Redfin's `$/SQUARE FEET` is not its `SQUARE FEET`.

/// Returns the letters by which names are compared.
#[inline]
pub fn letters(name: &str) -> impl DoubleEndedIterator<Item = u8> {
    significant(name.as_bytes())
}

#[inline]
fn significant(name: &[u8]) -> impl DoubleEndedIterator<Item = u8> {
    let kept = name.iter().filter(|byte| !matches!(byte, b' ' | b'_' | b'-' | b'.' | b'?'));
    kept.map(u8::to_ascii_lowercase)
}

/// Returns whether two names are spellings of each other, such as `ListPrice` and `list_price`.
#[inline]
pub fn same(one: &str, other: &str) -> bool {
    one == other || letters(one).eq(letters(other))
}

/// Returns whether `name` is a spelling of one of the `|`-separated `alternatives`.
pub fn is_any(name: &str, alternatives: &str) -> bool {
    let first = letters(name).next();
    let mut candidates = alternatives.as_bytes().split(|byte| *byte == b'|');
    first.is_some()
        && candidates.any(|candidate| {
            candidate.first().map(u8::to_ascii_lowercase) == first
                && letters(name).eq(significant(candidate))
        })
}

/// Returns whether `text` contains one of the `|`-separated lowercase `parts`.
pub fn contains_any(text: &str, parts: &str) -> bool {
    let mut normalized = Vec::with_capacity(text.len());
    normalized.extend(letters(text));
    parts.as_bytes().split(|byte| *byte == b'|').filter(|part| !part.is_empty()).any(|part| {
        normalized.windows(part.len()).any(|window| window[0] == part[0] && window == part)
    })
}

/// Removes the type from an OData literal such as `Enums.StandardStatus'Active'`.
pub fn unqualified(text: &str) -> &str {
    text.strip_suffix('\'').and_then(|text| text.split_once('\'')).map_or(text, |(_, name)| name)
}
