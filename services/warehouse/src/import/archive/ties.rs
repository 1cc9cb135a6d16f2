//! Orders the versions of one listing that have the same time. This module performs no I/O.
//!
//! A price history that has only dates can change several times a day. The order of a file's rows
//! then decides, forwards or backwards as their other times show. Stored rows keep their order. A
//! file adds to them only what they lack, so that a repeated or overlapping file adds nothing.

use std::collections::{BTreeMap, HashMap};

use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

use super::place::{Candidate, Source};
use super::staged::Message;

/// How the times of a file's rows run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Direction {
    OldestFirst,
    NewestFirst,
    Mixed,
}

/// The directions of the files that do not list the oldest first.
pub(super) type Directions = HashMap<u64, Direction>;

/// How often the time rises and falls from one row to the next.
#[derive(Clone, Copy, Debug, Default)]
struct Trend {
    rises: usize,
    falls: usize,
}

impl Trend {
    fn note(&mut self, previous: TimeMs, next: TimeMs) {
        self.rises += usize::from(previous < next);
        self.falls += usize::from(previous > next);
    }

    fn direction(self) -> Option<Direction> {
        match (self.rises, self.falls) {
            (0, 0) => None,
            (_, 0) => Some(Direction::OldestFirst),
            (0, _) => Some(Direction::NewestFirst),
            _ => Some(Direction::Mixed),
        }
    }
}

/// Finds the direction of a file while it is read.
#[derive(Default)]
pub(super) struct FileTrend {
    last_id: String,
    last_sent: Option<TimeMs>,
    within_listings: Trend,
    overall: Trend,
}

impl FileTrend {
    pub(super) fn note(&mut self, id: &str, sent: TimeMs) {
        if let Some(previous) = self.last_sent.replace(sent) {
            self.overall.note(previous, sent);
            if id == self.last_id {
                self.within_listings.note(previous, sent);
            }
        }
        id.clone_into(&mut self.last_id);
    }

    pub(super) fn direction(&self) -> Direction {
        // In a file that is grouped by listing, the time jumps between the groups.
        let direction = self.within_listings.direction().or(self.overall.direction());
        direction.unwrap_or(Direction::OldestFirst)
    }
}

/// What orders messages before their rows do.
pub(super) fn rank(message: &Message) -> (TimeMs, Option<u64>, TimeMs) {
    let modified = message.modified.filter(|_| message.content.is_some());
    (message.sent, message.sequence, modified.unwrap_or(message.sent))
}

/// The rows of one file that have the same rank, oldest first.
struct Chain {
    rows: Vec<Candidate>,
    /// Whether the file's direction is known.
    is_ordered: bool,
}

/// Sorts `all` by [`rank`], orders its ties and removes its duplicates. Also returns the time of
/// each tie whose order is only a guess.
pub(super) fn settle(mut all: Vec<Candidate>, files: &Directions) -> (Vec<Candidate>, Vec<TimeMs>) {
    let trends = trends(&all);
    // The copies of a message must have one rank, although a row can differ in what it states.
    all.sort_by(|a, b| (a.identity(), a.source).cmp(&(b.identity(), b.source)));
    for copies in all.chunk_by_mut(|a, b| a.identity() == b.identity()) {
        let (first, others) = copies.split_first_mut().expect("a chunk is not empty");
        for copy in others.iter_mut().filter(|copy| copy.source != Source::Table) {
            copy.message.clone_from(&first.message);
        }
    }
    all.sort_by_key(|one| (rank(&one.message), one.source, one.revision));
    let mut settled = Vec::with_capacity(all.len());
    let mut guessed = Vec::new();
    for tie in all.chunk_by(|a, b| rank(&a.message) == rank(&b.message)) {
        if let [only] = tie {
            settled.push(only.clone());
            continue;
        }
        let mut order = known(tie);
        let mut is_guess = false;
        for chain in chains(tie, &trends, files) {
            is_guess |= !add(&mut order, chain);
        }
        for one in order.iter_mut().filter(|one| matches!(one.source, Source::Read(_))) {
            if tie.iter().any(|kept| kept.source == Source::Kept && is_same(kept, one)) {
                one.source = Source::Kept;
            }
        }
        guessed.extend(is_guess.then_some(tie[0].message.sent));
        settled.extend(order);
    }
    (settled, guessed)
}

fn is_same(a: &Candidate, b: &Candidate) -> bool {
    a.message.content == b.message.content
}

/// Returns the trend of the listing's own rows in each file.
fn trends(all: &[Candidate]) -> HashMap<u64, Trend> {
    let rows = all.iter().filter_map(|one| Some((one.position()?, one.message.sent)));
    let mut rows: Vec<_> = rows.collect();
    rows.sort_unstable();
    let mut trends: HashMap<u64, Trend> = HashMap::new();
    for pair in rows.windows(2).filter(|pair| pair[0].0.file == pair[1].0.file) {
        trends.entry(pair[0].0.file).or_default().note(pair[0].1, pair[1].1);
    }
    trends
}

/// Returns what earlier imports had of a tie.
fn known(tie: &[Candidate]) -> Vec<Candidate> {
    let mut order: Vec<_> = tie.iter().filter(|one| one.source == Source::Table).cloned().collect();
    for kept in tie.iter().filter(|one| one.source == Source::Kept) {
        // A message without a row has repeated what preceded the tie.
        if !order.iter().any(|other| is_same(other, kept)) {
            order.insert(0, kept.clone());
        }
    }
    order
}

/// Divides the new messages of a tie by file. The longest chain comes first, because it can
/// contain the others.
fn chains(tie: &[Candidate], trends: &HashMap<u64, Trend>, files: &Directions) -> Vec<Chain> {
    let mut by_file: BTreeMap<u64, Vec<Candidate>> = BTreeMap::new();
    for (position, one) in tie.iter().filter_map(|one| Some((one.position()?, one))) {
        by_file.entry(position.file).or_default().push(one.clone());
    }
    let chain = |(file, mut rows): (u64, Vec<Candidate>)| {
        let own = trends.get(&file).copied().unwrap_or_default();
        let direction = own.direction().or(files.get(&file).copied());
        if direction == Some(Direction::NewestFirst) || own.falls > own.rises {
            rows.reverse();
        }
        rows.dedup_by(|a, b| is_same(a, b));
        Chain { is_ordered: direction != Some(Direction::Mixed) || rows.len() == 1, rows }
    };
    let mut chains: Vec<Chain> = by_file.into_iter().map(chain).collect();
    chains.sort_by_key(|chain| (!chain.is_ordered, usize::MAX - chain.rows.len()));
    chains
}

/// Returns where `whole` has each of `part`, if it has them all in that order.
fn embed(part: &[Candidate], whole: &[Candidate]) -> Option<Vec<usize>> {
    let mut rest = whole.iter().enumerate();
    part.iter().map(|one| Some(rest.find(|(_, other)| is_same(one, other))?.0)).collect()
}

/// Adds what `order` lacks of a chain, and returns whether the result is certain.
fn add(order: &mut Vec<Candidate>, Chain { mut rows, is_ordered }: Chain) -> bool {
    if is_ordered && embed(&rows, order).is_some() {
        return true;
    }
    if let Some(places) = embed(order, &rows).filter(|_| is_ordered) {
        places.into_iter().zip(order.drain(..)).for_each(|(at, known)| rows[at] = known);
        *order = rows;
        return true;
    }
    let count = order.len();
    for row in rows {
        if !order.iter().any(|other| is_same(other, &row)) {
            // As in the store, a delete wins a tie.
            let is_deleted = order.last().is_some_and(|last| last.message.content.is_none());
            order.insert(order.len() - usize::from(is_deleted), row);
        }
    }
    // An ordered chain that adds nothing here contradicts the others.
    !is_ordered && order.len() == count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_runs_as_its_listings_do_or_else_as_all_its_rows() {
        for (rows, expected) in [
            ("a1 b1", Direction::OldestFirst),
            ("a3 b2 a1", Direction::NewestFirst),
            ("a2 a1 b5 b4", Direction::NewestFirst),
            ("a4 a5 b1 b2", Direction::OldestFirst),
            ("a2 a2 b5 c1", Direction::Mixed),
        ] {
            let mut trend = FileTrend::default();
            rows.split(' ').for_each(|it| trend.note(&it[..1], TimeMs(it[1..].parse().unwrap())));
            assert_eq!(trend.direction(), expected, "{rows}");
        }
    }
}
