//! Finds the words of `vocabulary.txt` in remarks.
//!
//! A closed list keeps the names of places and of kinds of people out of any model, which a list of
//! forbidden words could not guarantee.

use std::collections::HashMap;
use std::sync::LazyLock;

use bincode::{Decode, Encode};

use super::phrases::{self, Meaning};
use super::{context, words};
use crate::Caveats;

/// The number of positions that [`Words`] has.
pub(super) const CAPACITY: usize = 320;

static POSITIONS: LazyLock<HashMap<&str, usize>> = LazyLock::new(|| {
    let spellings = |(at, entry): (usize, &'static str)| entry.split('|').map(move |it| (it, at));
    entries().enumerate().flat_map(spellings).collect()
});

pub(super) fn entries() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("vocabulary.txt").lines().filter(|line| !line.starts_with('#'));
    lines.flat_map(str::split_whitespace)
}

/// Returns the position and the spelling of each occurrence of a word.
pub(super) fn find(text: &str, caveats: Caveats) -> impl Iterator<Item = (usize, &str)> {
    let words = words::split(text);
    let mut is_stated = vec![false; words.len()];
    // A model is needed where no phrase matches, so it must learn from the words around them.
    if !caveats.is_empty() {
        for found in context::affirmed(&words, phrases::find(&words)) {
            if matches!(found.meaning, Meaning::Caveat(_) | Meaning::MajorWork) {
                is_stated[found.words].fill(true);
            }
        }
    }
    let others = words.into_iter().zip(is_stated).filter(|(_, is_stated)| !is_stated);
    others.filter_map(|(word, _)| Some((*POSITIONS.get(&*word.text)?, &text[word.span])))
}

/// The words of the vocabulary that a listing's remarks use, stored as one bit for each position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Words([u64; CAPACITY / 64]);

impl Words {
    /// Reads the remarks of a listing that has these caveats, without the phrases that state them.
    pub fn read(text: &str, caveats: Caveats) -> Words {
        let mut words = Words::default();
        find(text, caveats).for_each(|(at, _)| words.0[at / 64] |= 1 << (at % 64));
        words
    }

    pub(super) fn positions(self) -> impl Iterator<Item = usize> {
        (0..CAPACITY).filter(move |at| self.0[at / 64] & 1 << (at % 64) != 0)
    }
}
