//! Splits a query into words, numbers and symbols, and matches patterns against them.

use std::ops::Range;

use crate::text::words;

#[derive(Clone, Debug)]
pub(super) struct Token {
    /// A folded word, a number as it was typed, or a symbol.
    pub(super) text: String,
    /// The singular of a word, or the keyword of which it is a misspelling.
    pub(super) stem: String,
    pub(super) span: Range<usize>,
}

/// The tokens of a query. Digits and letters are separate tokens even in `3br`. Every method
/// accepts positions past the end.
pub(super) struct Tokens<'a> {
    source: &'a str,
    pub(super) all: Vec<Token>,
}

/// Returns the length of a number with thousands separators and decimals.
fn number_length(text: &str) -> usize {
    let digits = |from: usize| text[from..].bytes().take_while(u8::is_ascii_digit).count();
    let mut end = digits(0);
    let can_group = (1..=3).contains(&end);
    while can_group && text[end..].starts_with(',') && digits(end + 1) == 3 {
        end += 4;
    }
    if text[end..].starts_with('.') && digits(end + 1) > 0 {
        end += 1 + digits(end + 1);
    }
    end
}

fn symbol(sign: char) -> Option<char> {
    match sign {
        '$' | '+' | '-' | '<' | '>' | '=' | '≤' | '≥' | '#' | '/' | ',' | '~' | '&' | '"' | '½' => {
            Some(sign)
        }
        '“' | '”' | '„' => Some('"'),
        '‐'..='―' | '−' => Some('-'),
        ';' | '\n' => Some(','),
        _ => None,
    }
}

impl<'a> Tokens<'a> {
    pub(super) fn new(source: &'a str) -> Tokens<'a> {
        let mut all: Vec<Token> = Vec::new();
        let mut start = 0;
        while let Some(first) = source[start..].chars().next() {
            let rest = &source[start..];
            let ends_word = first == '.' && source[..start].ends_with(char::is_alphanumeric);
            let word = rest[..words::length(rest)].split(|sign: char| sign.is_ascii_digit()).next();
            let (length, text) = match (symbol(first), number_length(rest), word) {
                _ if rest.starts_with("(s)") => (3, String::new()),
                _ if rest.starts_with("..") => (2, "-".to_string()),
                (Some(symbol), ..) => (first.len_utf8(), symbol.to_string()),
                (_, length @ 1.., _) if !ends_word => (length, rest[..length].to_string()),
                (_, _, Some(word)) if !word.is_empty() => (word.len(), words::fold(word)),
                _ => (first.len_utf8(), String::new()),
            };
            if !text.is_empty() {
                let is_word = first.is_alphabetic();
                let stem = if is_word { words::singular(&text) } else { text.clone() };
                all.push(Token { text, stem, span: start..start + length });
            }
            start += length;
        }
        Tokens { source, all }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn text(&self, at: usize) -> &str {
        self.all.get(at).map_or("", |token| &token.text)
    }

    /// Returns the byte range of the tokens from `start` up to `end`.
    pub(super) fn span(&self, start: usize, end: usize) -> Range<usize> {
        let tokens = self.all.get(start..end).unwrap_or_default();
        tokens.first().zip(tokens.last()).map_or(0..0, |(a, b)| a.span.start..b.span.end)
    }

    /// Returns the tokens from `start` up to `end` as they were typed.
    pub(super) fn source(&self, start: usize, end: usize) -> &'a str {
        &self.source[self.span(start, end)]
    }

    pub(super) fn number(&self, at: usize) -> Option<f64> {
        let text = Some(self.text(at)).filter(|text| number_length(text) > 0)?;
        text.replace(',', "").parse().ok().filter(|number| *number < 1e12)
    }

    /// Returns whether the token consists of exactly `count` digits.
    pub(super) fn is_digits(&self, at: usize, count: usize) -> bool {
        self.text(at).len() == count && self.text(at).bytes().all(|byte| byte.is_ascii_digit())
    }

    pub(super) fn is_word(&self, at: usize) -> bool {
        self.text(at).contains(char::is_alphanumeric)
    }

    /// Returns whether nothing separates the token from the previous one.
    pub(super) fn is_attached(&self, at: usize) -> bool {
        (1..self.len()).contains(&at) && self.all[at - 1].span.end == self.all[at].span.start
    }

    /// Returns whether the token continues a word, as the `b` of `4b` does.
    pub(super) fn is_inside_word(&self, at: usize) -> bool {
        self.is_attached(at) && self.is_word(at) && self.is_word(at - 1)
    }

    /// Returns the position after the run of letters and digits that starts at `at`.
    pub(super) fn word_end(&self, at: usize) -> Option<usize> {
        self.is_word(at).then(|| (at + 1..=self.len()).find(|end| !self.is_inside_word(*end)))?
    }

    /// Iterates over the ends of consecutive words, which `separators` may separate.
    pub(super) fn word_ends(&self, at: usize, separators: &str) -> impl Iterator<Item = usize> {
        let next = move |end: &usize| self.word_end(self.skip(*end, separators));
        std::iter::successors(self.word_end(at), next)
    }

    /// Matches the longest of the `|`-separated patterns and returns the position after it. A word
    /// also matches its plural, and a hyphen may replace a space.
    pub(super) fn find(&self, at: usize, patterns: &str) -> Option<usize> {
        let first = self.all.get(at)?;
        if !patterns.contains(&first.stem) && !patterns.contains(&first.text) {
            return None;
        }
        let step = |position: usize, word: &str| {
            let position = position + usize::from(position > at && self.text(position) == "-");
            let token = self.all.get(position)?;
            (token.text == word || token.stem == word).then_some(position + 1)
        };
        patterns.split('|').filter_map(|pattern| pattern.split(' ').try_fold(at, step)).max()
    }

    /// Returns the end and the value of the longest match in a table. The first entry wins a tie.
    pub(super) fn find_in<T: Copy>(&self, at: usize, table: &[(&str, T)]) -> Option<(usize, T)> {
        let matches = table.iter().filter_map(|entry| Some((self.find(at, entry.0)?, entry.1)));
        matches.rev().max_by_key(|(end, _)| *end)
    }

    pub(super) fn is(&self, at: usize, patterns: &str) -> bool {
        self.find(at, patterns).is_some()
    }

    /// Returns whether the previous token matches.
    pub(super) fn follows(&self, at: usize, patterns: &str) -> bool {
        at > 0 && self.is(at - 1, patterns)
    }

    /// Returns the position after an optional match.
    pub(super) fn skip(&self, at: usize, patterns: &str) -> usize {
        self.find(at, patterns).unwrap_or(at)
    }
}
