//! Analyzes listings and queries in the same way for both engines.
//!
//! All text is split into lowercase [`words`] without accents. In descriptions, plurals become
//! singular. In addresses and other [`names`], abbreviations are expanded instead, so that
//! `Williams St` equals `Williams Street` but not `William St`. Changing any of these rules
//! requires a new index format.

pub(crate) mod names;
pub(crate) mod tokenizer;
pub(crate) mod words;
