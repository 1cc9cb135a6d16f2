//! Finds the phrases of `phrases.txt`, which describes its notation.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::LazyLock;

use super::words::Word;
use crate::Caveat;

/// Phrases are indexed by this many leading bytes, so no stem may be shorter.
const KEY_BYTES: usize = 4;

/// A section of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Caveat(Caveat),
    /// Needed work that goes well beyond updating.
    MajorWork,
    /// A hint of poor condition that is too weak to report.
    Dated,
    Renovated,
    Finishes,
    /// Cancels the phrases that it overlaps.
    Harmless,
    /// Cancels the phrases that follow it.
    DenialBefore,
    /// Cancels the phrases that precede it.
    DenialAfter,
    /// Cancels only the phrase that starts with the next word.
    DenialPrefix,
    /// Ends the reach of a denial.
    Turn,
    /// Something that is often denied. It ends the reach of the denial, unless a list continues.
    Object,
}

impl Meaning {
    fn parse(name: &str) -> Option<Meaning> {
        Some(match name {
            "major_work" => Meaning::MajorWork,
            "dated" => Meaning::Dated,
            "renovated" => Meaning::Renovated,
            "finishes" => Meaning::Finishes,
            "harmless" => Meaning::Harmless,
            "denial_before" => Meaning::DenialBefore,
            "denial_after" => Meaning::DenialAfter,
            "denial_prefix" => Meaning::DenialPrefix,
            "object" => Meaning::Object,
            "turn" => Meaning::Turn,
            _ => Meaning::Caveat(Caveat::parse(name)?),
        })
    }
}

/// An occurrence of a phrase.
pub(super) struct Found {
    pub(super) meaning: Meaning,
    pub(super) words: Range<usize>,
}

enum Slot {
    Word { choices: Vec<&'static str>, is_optional: bool },
    Gap(usize),
    EndOfClause,
}

#[derive(Default)]
struct Table {
    /// The meaning of each phrase, and its slots after the first.
    phrases: Vec<(Meaning, Vec<Slot>)>,
    by_first_word: HashMap<&'static [u8], Vec<(&'static str, usize)>>,
}

static TABLE: LazyLock<Table> =
    LazyLock::new(|| parse(include_str!("phrases.txt")).expect("the table is well formed"));

fn key(word: &str) -> &[u8] {
    &word.as_bytes()[..word.len().min(KEY_BYTES)]
}

/// Returns the first malformed line as the error.
fn parse(text: &'static str) -> Result<Table, &'static str> {
    let mut table = Table::default();
    let mut lists: HashMap<&str, Vec<&str>> = HashMap::new();
    let mut meaning = None;
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")) {
        if let Some(name) = line.strip_prefix('[') {
            meaning = Meaning::parse(name.trim_end_matches(']'));
        } else if let Some((name, words)) = line.split_once(" = ") {
            lists.entry(name).or_default().extend(words.split(' '));
        } else {
            let mut slots = line.split(' ').map(|text| slot(text, &lists));
            let Some(Some(Slot::Word { choices, is_optional: false })) = slots.next() else {
                return Err(line);
            };
            for word in choices {
                if key(word).contains(&b'*') {
                    return Err(line);
                }
                table.by_first_word.entry(key(word)).or_default().push((word, table.phrases.len()));
            }
            table.phrases.push(meaning.zip(slots.collect()).ok_or(line)?);
        }
    }
    Ok(table)
}

fn slot(text: &'static str, lists: &HashMap<&str, Vec<&'static str>>) -> Option<Slot> {
    if text == "." {
        return Some(Slot::EndOfClause);
    }
    if let Some(words) = text.strip_prefix('~') {
        return words.parse().ok().map(Slot::Gap);
    }
    let mut choices = Vec::new();
    for choice in text.trim_end_matches('?').split('|') {
        match choice.starts_with('$') {
            true => choices.extend(lists.get(choice)?),
            false => choices.push(choice),
        }
    }
    Some(Slot::Word { choices, is_optional: text.ends_with('?') })
}

fn accepts(choice: &str, word: &Word<'_>) -> bool {
    choice.strip_suffix('*').map_or(choice == word.text, |stem| word.text.starts_with(stem))
}

/// Returns how many leading words of a clause match the slots.
fn length(slots: &[Slot], words: &[Word<'_>]) -> Option<usize> {
    let Some((slot, rest)) = slots.split_first() else { return Some(0) };
    let after = |taken: usize| Some(taken + length(rest, words.get(taken..)?)?);
    match slot {
        Slot::EndOfClause => words.is_empty().then_some(0),
        Slot::Gap(most) => {
            // A gap must not swallow the denial in "needs no work".
            let is_plain = |word: &&Word<'_>| {
                !["no", "not", "nothing", "zero", "never", "without"].contains(&&*word.text)
            };
            (0..=words.iter().take(*most).take_while(is_plain).count()).find_map(after)
        }
        Slot::Word { choices, is_optional } => {
            let word = words.first().filter(|word| choices.iter().any(|one| accepts(one, word)));
            word.and_then(|_| after(1)).or_else(|| is_optional.then(|| after(0))?)
        }
    }
}

/// Returns all occurrences in the order of their first words.
pub(super) fn find(words: &[Word<'_>]) -> Vec<Found> {
    let mut found = Vec::new();
    let mut start = 0;
    for clause in words.chunk_by(|a, b| a.clause == b.clause) {
        for (at, word) in clause.iter().enumerate() {
            let candidates = TABLE.by_first_word.get(key(&word.text)).into_iter().flatten();
            for (_, phrase) in candidates.filter(|(first, _)| accepts(first, word)) {
                let (meaning, slots) = &TABLE.phrases[*phrase];
                if let Some(more) = length(slots, &clause[at + 1..]) {
                    found.push(Found { meaning: *meaning, words: start..start + 1 + more });
                }
            }
            start += 1;
        }
    }
    found
}
