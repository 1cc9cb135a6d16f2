//! Suspects remarks of a problem that no phrase states.
//!
//! A naive Bayes model compares how often each word occurs in a market's listings with and without
//! a caveat about their condition. Its counts add up, so a market is fitted without rereading rows.

use bincode::{Decode, Encode};

use super::vocabulary::{self, CAPACITY, Words};
use crate::{Caveat, Caveats};

/// The number of listings with a problem, and without one, that a model needs.
const EXAMPLES_MIN: u32 = 50;
/// Each class is blended with this many average listings, so that a rare word has little weight.
const PRIOR_EXAMPLES: f64 = 20.0;
/// Keeps the weight of a word that no listing uses finite.
const PRIOR_OCCURRENCES: f64 = 0.01;
/// The sum of the weights, a log likelihood ratio, from which remarks are suspected.
const SCORE_MIN: f64 = 2.0;
/// The words that are shown: their number, and the least weight of any but the first.
const SHOWN_MAX: usize = 4;
const SHOWN_WEIGHT_MIN: f64 = 0.5;

fn states_problem(caveats: Caveats) -> bool {
    caveats.needs_repair() || caveats.contains(Caveat::AsIs)
}

/// The number of listings in one class, and how many of them use each word.
#[derive(Clone, Debug, Default)]
struct Class {
    listings: u32,
    /// Empty until a listing is added.
    using: Vec<u32>,
}

impl Class {
    fn add(&mut self, listings: u32, using: impl Iterator<Item = (usize, u32)>) {
        self.listings += listings;
        for (at, count) in using {
            self.using.resize(CAPACITY, 0);
            self.using[at] += count;
        }
    }

    /// Returns the smoothed share of the listings that use a word, given its share overall.
    fn share(&self, at: usize, overall: f64) -> f64 {
        (f64::from(self.using[at]) + PRIOR_EXAMPLES * overall + PRIOR_OCCURRENCES)
            / (f64::from(self.listings) + PRIOR_EXAMPLES)
    }
}

/// The use of words by listings with and without a stated problem.
#[derive(Clone, Debug, Default)]
pub struct WordCounts {
    problem: Class,
    sound: Class,
}

impl WordCounts {
    /// Counts a listing, unless its remarks use none of the words.
    pub fn add(&mut self, words: Words, caveats: Caveats) {
        if words != Words::default() {
            let class = if states_problem(caveats) { &mut self.problem } else { &mut self.sound };
            class.add(1, words.positions().map(|at| (at, 1)));
        }
    }

    /// Adds the counts of other listings.
    pub fn merge(&mut self, other: &WordCounts) {
        for (own, other) in [(&mut self.problem, &other.problem), (&mut self.sound, &other.sound)] {
            own.add(other.listings, other.using.iter().copied().enumerate());
        }
    }
}

/// The evidence of each word for a problem, in one market.
#[derive(Debug, Decode, Encode)]
pub struct WordWeights(Box<[f64; CAPACITY]>);

impl WordWeights {
    /// Returns `None` if the market has too few examples.
    pub fn fit(WordCounts { problem, sound }: &WordCounts) -> Option<WordWeights> {
        let weight = |at: usize| {
            let overall = f64::from(problem.using[at] + sound.using[at])
                / f64::from(problem.listings + sound.listings);
            // The smoothing alone would make an unused word evidence for the smaller class.
            let ratio = problem.share(at, overall) / sound.share(at, overall);
            if overall > 0.0 { ratio.ln() } else { 0.0 }
        };
        (problem.listings.min(sound.listings) >= EXAMPLES_MIN)
            .then(|| WordWeights(Box::new(std::array::from_fn(weight))))
    }

    /// Returns whether the words suggest a problem that the listing's caveats do not state.
    pub fn suspects(&self, words: Words, caveats: Caveats) -> bool {
        !states_problem(caveats)
            && !caveats.contains(Caveat::Distressed)
            && words.positions().map(|at| self.0[at]).sum::<f64>() >= SCORE_MIN
    }

    /// Returns the words that count most against remarks, as they were written.
    pub fn worst<'a>(&self, text: &'a str, caveats: Caveats) -> Vec<&'a str> {
        let mut found: Vec<(usize, &str)> = vocabulary::find(text, caveats).collect();
        found.sort_by(|a, b| self.0[b.0].total_cmp(&self.0[a.0]).then(a.0.cmp(&b.0)));
        found.dedup_by_key(|(at, _)| *at);
        let notable = found.iter().take_while(|(at, _)| self.0[*at] >= SHOWN_WEIGHT_MIN).count();
        found.into_iter().take(notable.clamp(1, SHOWN_MAX)).map(|(_, word)| word).collect()
    }
}
