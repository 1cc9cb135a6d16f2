//! Interprets the text of a search box.
//!
//! The [`parser`] reads tokens from left to right. At each position every rule may propose a
//! [`Term`], and the longest proposal wins. Some decisions depend on the data: `Mountain View` is a
//! city only if a listing is there. To stay free of I/O, the parser consults a [`Vocabulary`],
//! which records the lookups that it cannot answer. The caller runs them and parses again.

mod address;
mod amount;
mod dates;
mod free_text;
mod keywords;
mod lexer;
mod lexicon;
mod parser;
mod place;
mod quantity;
mod term;
#[cfg(test)]
mod tests;
mod vocabulary;

pub(crate) use free_text::literal;
pub(crate) use parser::{Options, parse};
pub(crate) use term::{Interpretation, Kind, Term};
pub(crate) use vocabulary::Vocabulary;
