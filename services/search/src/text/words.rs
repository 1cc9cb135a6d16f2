//! Splits text into words, and reduces plurals.

use std::cell::RefCell;

use tantivy::tokenizer::{AsciiFoldingFilter, RawTokenizer, TextAnalyzer, TokenStream};

/// Longer words are dropped.
const WORD_BYTES_MAX: usize = 64;

thread_local! {
    static FOLDER: RefCell<TextAnalyzer> = RefCell::new(
        TextAnalyzer::builder(RawTokenizer::default()).filter(AsciiFoldingFilter).build(),
    );
}

/// Returns the length of the word at the start of `text`. A word includes inner apostrophes,
/// combining accents and the periods of initials such as `N.E.`.
pub(crate) fn length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let is_letter = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_alphabetic);
    let mut end = 0;
    loop {
        let start = end;
        while end < bytes.len() && bytes[end].is_ascii_alphanumeric() {
            end += 1;
        }
        let Some(next) = text[end..].chars().next() else { return end };
        let after = end + next.len_utf8();
        let continues = match next {
            ' ' => false,
            '\'' | '’' | 'ʻ' | '‘' => end > 0 && is_letter(after),
            '.' => {
                end == start + 1 && is_letter(start) && is_letter(after) && !is_letter(after + 1)
            }
            '\u{300}'..='\u{36f}' => end > 0,
            _ => next.is_alphanumeric(),
        };
        if !continues {
            return end;
        }
        end = after;
    }
}

/// Iterates over the words of `text` as they are written.
pub(crate) fn split(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        loop {
            text = text.trim_start_matches(|sign: char| !sign.is_alphanumeric() || sign == 'ʻ');
            let (word, rest) = text.split_at(length(text));
            // RESO writes optional plurals as in `Ceiling Fan(s)`.
            text = rest.strip_prefix("(s)").unwrap_or(rest);
            if word.len() < WORD_BYTES_MAX {
                return Some(word).filter(|word| !word.is_empty());
            }
        }
    })
}

/// Appends a word in lowercase, without accents and punctuation.
pub(crate) fn push_folded(word: &str, out: &mut String) {
    let start = out.len();
    if word.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        out.push_str(word);
    } else {
        let is_kept = |letter: &char| letter.is_alphanumeric() && *letter != 'ʻ';
        let word = word.to_lowercase();
        FOLDER.with_borrow_mut(|folder| {
            let mut stream = folder.token_stream(&word);
            stream.process(&mut |token| out.extend(token.text.chars().filter(is_kept)));
        });
    }
    out[start..].make_ascii_lowercase();
}

pub(crate) fn fold(word: &str) -> String {
    let mut folded = String::new();
    push_folded(word, &mut folded);
    folded
}

/// Returns the folded words of `text`, separated by single spaces.
pub(crate) fn joined(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 1);
    for word in split(text) {
        push_folded(word, &mut out);
        out.push(' ');
    }
    out.pop();
    out
}

/// Appends the folded singular of a word.
fn push_singular(word: &str, out: &mut String) {
    let start = out.len();
    push_folded(word, out);
    platbook_criteria::make_singular(out, start);
}

pub(crate) fn singular(word: &str) -> String {
    let mut out = String::new();
    push_singular(word, &mut out);
    out
}

/// Appends the terms of a description, each followed by a space.
pub(crate) fn push_terms(text: &str, out: &mut String) {
    for word in split(text) {
        push_singular(word, out);
        out.push(' ');
    }
}

/// Returns the terms of a description.
pub(crate) fn terms(text: &str) -> Vec<String> {
    split(text).map(singular).collect()
}

/// Returns the edit distance tolerated for `word`. Words with digits must match exactly.
pub(crate) fn typos(word: &str) -> u8 {
    match word.chars().count() {
        _ if word.bytes().any(|byte| byte.is_ascii_digit()) => 0,
        0..=4 => 0,
        5..=8 => 1,
        _ => 2,
    }
}

/// Returns whether two words differ by at most `typos` edits. A transposition is one edit.
pub(crate) fn is_similar(one: &str, other: &str, typos: u8) -> bool {
    fn tail(word: &str) -> &str {
        word.strip_prefix(|_| true).unwrap_or_default()
    }
    let shared = one.chars().zip(other.chars()).take_while(|(a, b)| a == b);
    let shared: usize = shared.map(|(letter, _)| letter.len_utf8()).sum();
    let one = &one[shared..];
    let other = &other[shared..];
    if one == other || typos == 0 {
        return one == other;
    }
    let is_swapped =
        one.chars().next() == other.chars().nth(1) && one.chars().nth(1) == other.chars().next();
    is_similar(tail(one), other, typos - 1)
        || is_similar(one, tail(other), typos - 1)
        || is_similar(tail(one), tail(other), typos - 1)
        || is_swapped && is_similar(tail(tail(one)), tail(tail(other)), typos - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_case_and_accents_are_ignored() {
        assert_eq!(joined("Café-style KITCHEN, 2.5 baths"), "cafe style kitchen 2 5 baths");
        assert_eq!(joined("  Lake\u{a0}view!\n"), "lake view");
        assert_eq!(joined("N.E. O’Brien Can\u{303}on ʻEwa Fan(s)"), "ne obrien canon ewa fan");
        assert_eq!(joined(&"x".repeat(500)), "");
    }

    #[test]
    fn plurals_equal_their_singulars() {
        assert_eq!(
            terms("pools porches balconies duplexes houses shelves chef's gas glass").join(" "),
            "pool porch balcony duplex house shelf chef gas glass"
        );
    }

    #[test]
    fn short_words_and_numbers_must_match_exactly() {
        let typos = ["view", "98103", "water", "basement", "waterfront"].map(typos);
        assert_eq!(typos, [0, 0, 1, 1, 2]);
        let similar = ["garge", "graage", "garrage", "grge"].map(|x| is_similar(x, "garage", 1));
        assert_eq!(similar, [true, true, true, false]);
    }
}
