//! Passes analyzed text to tantivy: terms are separated by spaces, and values by line breaks.

use tantivy::tokenizer::{Token, TokenStream, Tokenizer};

/// The name under which the tokenizer is registered.
pub(crate) const NAME: &str = "analyzed";
/// The positions between two values, which keep a phrase from spanning them.
const VALUE_GAP: usize = 3;

#[derive(Clone, Default)]
pub(crate) struct AnalyzedText(Token);

pub(crate) struct Stream<'a> {
    text: &'a str,
    token: &'a mut Token,
}

impl Tokenizer for AnalyzedText {
    type TokenStream<'a> = Stream<'a>;

    fn token_stream<'a>(&'a mut self, text: &'a str) -> Stream<'a> {
        self.0.reset();
        self.0.position = 0;
        Stream { text, token: &mut self.0 }
    }
}

impl TokenStream for Stream<'_> {
    fn advance(&mut self) -> bool {
        let bytes = self.text.as_bytes();
        let mut start = self.token.offset_to;
        while start < bytes.len() && bytes[start] <= b' ' {
            self.token.position += if bytes[start] == b'\n' { VALUE_GAP } else { 1 };
            start += 1;
        }
        let mut end = start;
        while end < bytes.len() && bytes[end] > b' ' {
            end += 1;
        }
        self.token.offset_from = start;
        self.token.offset_to = end;
        self.token.text.clear();
        self.token.text.push_str(&self.text[start..end]);
        end > start
    }

    fn token(&self) -> &Token {
        self.token
    }

    fn token_mut(&mut self) -> &mut Token {
        self.token
    }
}
