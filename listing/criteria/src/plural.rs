//! Reduces English plurals, so that search and alerts match the same words.

/// Replaces the lowercase word from `start` to the end of `out` with its singular.
pub fn make_singular(out: &mut String, start: usize) {
    let (removed, added) = match &out.as_bytes()[start..] {
        word if word.len() < 4 || word[word.len() - 1] != b's' => return,
        [.., b's' | b'u' | b'0'..=b'9', b's'] | b"this" | b"tennis" | b"news" => return,
        b"shelves" | b"leaves" | b"halves" => (3, "f"),
        b"buses" => (2, ""),
        b"movies" | b"prairies" | b"niches" => (1, ""),
        [_, _, .., b'i', b'e', b's'] => (3, "y"),
        [.., b'c' | b's', b'h', b'e', b's'] | [.., b's', b's', b'e', b's'] => (2, ""),
        [.., b'x', b'e', b's'] => (2, ""),
        _ => (1, ""),
    };
    out.truncate(out.len() - removed);
    out.push_str(added);
}
