//! Splits remarks into lowercase words, and numbers their clauses and sentences.

use std::borrow::Cow;
use std::ops::Range;

/// Exports from web pages often keep their HTML entities.
const APOSTROPHES: [&str; 7] = ["'", "’", "`", "&apos;", "&#39;", "&#039;", "&rsquo;"];
const SPACES: [&str; 5] = ["&quot;", "&nbsp;", "&ldquo;", "&rdquo;", "amp;"];
/// With the space that follows it.
const WORD_BYTES_TYPICAL: usize = 6;

pub(super) struct Word<'a> {
    /// Without apostrophes. A number keeps its punctuation, as in `1/8` and `55+`.
    pub(super) text: Cow<'a, str>,
    /// The bytes in the remarks.
    pub(super) span: Range<usize>,
    pub(super) clause: u32,
    pub(super) sentence: u32,
    /// Whether a question mark follows.
    pub(super) ends_question: bool,
}

fn prefix_bytes(text: &str, prefixes: &[&str]) -> Option<usize> {
    // One byte rules out nearly every prefix, without a call to compare the rest.
    let first = text.as_bytes().first()?;
    let mut possible = prefixes.iter().filter(|prefix| prefix.as_bytes()[0] == *first);
    possible.find(|prefix| text.starts_with(**prefix)).map(|prefix| prefix.len())
}

/// Returns the word at the start of `text`, and its length there.
fn first_word(text: &str) -> (Cow<'_, str>, usize) {
    // Most words are plain ASCII and end at a space, so they need no copy.
    let plain = text.bytes().take_while(u8::is_ascii_alphanumeric).count();
    let (word, rest) = text.split_at(plain);
    if rest.is_empty() || rest.starts_with(' ') {
        let is_lowercase = !word.bytes().any(|byte| byte.is_ascii_uppercase());
        return (if is_lowercase { word.into() } else { word.to_ascii_lowercase().into() }, plain);
    }
    let mut word = String::new();
    let mut end = 0;
    while let Some(letter) = text[end..].chars().next() {
        let after = end + letter.len_utf8();
        let is_digit = |letter: char| letter.is_ascii_digit();
        let continues = match letter {
            '+' | '%' => word.ends_with(is_digit),
            '/' | '.' | ',' => word.ends_with(is_digit) && text[after..].starts_with(is_digit),
            _ => letter.is_alphanumeric(),
        };
        if continues {
            word.push(letter.to_ascii_lowercase());
            end = after;
        } else if let Some(bytes) = prefix_bytes(&text[end..], &APOSTROPHES)
            && text[end + bytes..].starts_with(char::is_alphabetic)
        {
            end += bytes;
        } else {
            break;
        }
    }
    (word.into(), end)
}

pub(super) fn split(text: &str) -> Vec<Word<'_>> {
    let mut words: Vec<Word<'_>> = Vec::with_capacity(text.len() / WORD_BYTES_TYPICAL);
    let (mut at, mut clause, mut sentence) = (0, 0, 0);
    while let Some(letter) = text[at..].chars().next() {
        let rest = &text[at..];
        if letter == ' ' && !rest.starts_with(" - ") {
            at += 1;
        } else if let Some(bytes) = prefix_bytes(rest, &SPACES).or(prefix_bytes(rest, &APOSTROPHES))
        {
            at += bytes;
        } else if letter.is_alphanumeric() || letter == '&' {
            let (text, bytes) = if letter == '&' { ("and".into(), 1) } else { first_word(rest) };
            words.push(Word { text, span: at..at + bytes, clause, sentence, ends_question: false });
            at += bytes;
        } else {
            // A single line break may be a wrapped line, so it ends nothing.
            let ends_sentence =
                ".!?;*|•…".contains(letter) || prefix_bytes(rest, &["\n\n", "\n\r\n"]).is_some();
            let ends_clause =
                ",()—–~".contains(letter) || prefix_bytes(rest, &[" - ", "--"]).is_some();
            sentence += u32::from(ends_sentence);
            clause += u32::from(ends_sentence || ends_clause);
            if let Some(last) = words.last_mut() {
                last.ends_question |= letter == '?';
            }
            at += letter.len_utf8();
        }
    }
    words
}
