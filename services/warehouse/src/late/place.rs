//! Places the versions that were published out of order. This module performs no I/O.
//!
//! Such a version loses the replay in send order. It belongs before the first step that outranks
//! it in the provider's order, and begins as near to its modification time as its neighbours allow.
//! No other step gets a new time, and nothing is added after the last one.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashSet};

use platbook_protocol::TimeMs;
use platbook_protocol::late::Received;

use super::fact::{Action, Fact};
use super::replay::{Step, modified};
use super::unplaced::Span;
use crate::origin::effective_at;

/// A message or a forced row that has determined the listing's state during the replay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) message: Option<Received>,
    pub(super) forced: Option<usize>,
    pub(super) at: TimeMs,
    /// The number of steps after it.
    pub(super) steps: usize,
    /// Whether it has caused the last of those steps, rather than repeated the state.
    pub(super) is_change: bool,
}

/// A message that something which was sent before it outranks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loser {
    pub(super) received: Received,
    pub(super) at: TimeMs,
    /// The hash of its body, if a report has had it.
    pub(super) content: Option<i64>,
    /// A row with its body.
    pub(super) row: Option<usize>,
    /// A forced row that is known to outrank it.
    pub(super) lost_to: Option<usize>,
}

/// A state of the listing, and what is known about its rank in the provider's order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point<'a> {
    pub(super) at: TimeMs,
    pub(super) action: Action<'a>,
    /// The row of an upsert.
    pub(super) row: Option<usize>,
    /// Whether it is a step even if the listing already has its body.
    pub(super) is_step: bool,
    message: Option<Received>,
    forced: Option<usize>,
    /// Whether it is a move or a renumbering, which has no rank of its own.
    is_incidental: bool,
}

/// What has become of the losers.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// No loser begins before this time, whichever neighbours it has had in earlier replays.
    pub(crate) earliest: Option<TimeMs>,
    /// The row and the start of each loser that has become a version.
    pub(super) placed: HashSet<(usize, TimeMs)>,
    /// The row and the start of each loser that would begin earlier but for its predecessor.
    pub(super) delayed: HashSet<(usize, TimeMs)>,
    /// The copies of versions that the history has.
    pub(super) repeats: Vec<Received>,
    /// The losers whose place is unknown, and the period that may lack them.
    pub(super) unplaced: BTreeMap<Received, Span>,
    /// Whether nothing outranks a loser, because a row is missing.
    pub(super) lacks_winner: bool,
}

/// Returns the rank of a message: its sequence number, or else its modification time.
fn rank(received: &Received) -> (TimeMs, bool) {
    let upsert = received.upsert();
    (upsert.map_or(received.message.sent(), |upsert| upsert.version.modified), upsert.is_none())
}

impl Loser {
    fn fact<'f, 'a>(&self, facts: &'f [Fact<'a>]) -> Option<&'f Fact<'a>> {
        self.row.map(|row| &facts[row])
    }

    /// Returns the modification time. Only the row has that of a numbered or zoneless version.
    fn modified(&self, facts: &[Fact<'_>]) -> Option<TimeMs> {
        let stated = self.fact(facts).and_then(|fact| fact.modified);
        let version = self.received.upsert()?.version;
        match self.received.sequence() {
            Some(_) => stated,
            // The register takes the send time for a missing modification time.
            None if version.modified == version.sent && stated.is_none() => None,
            None => modified(&self.received).or(stated).or(Some(version.modified)),
        }
    }

    /// Returns whether it comes before or after a point, if that is known.
    fn compare(&self, point: &Point<'_>, facts: &[Fact<'_>]) -> Option<Ordering> {
        if self.lost_to.is_some() && self.lost_to == point.forced {
            return Some(Ordering::Less);
        }
        let is_ranked = point.row.is_some() || self.received.sequence().is_some();
        if let Some(other) = point.message.filter(|_| is_ranked) {
            return Some(rank(&self.received).cmp(&rank(&other)));
        }
        let own = self.modified(facts)?;
        match point.row.map(|row| facts[row].modified) {
            Some(Some(other)) => Some(own.cmp(&other)),
            Some(None) => (own > point.at).then_some(Ordering::Greater),
            None => Some(own.cmp(&point.at).then(Ordering::Less)),
        }
    }

    fn to_point<'a>(self, at: TimeMs) -> Point<'a> {
        Point {
            at,
            action: if self.row.is_some() { Action::Upsert } else { Action::Delete },
            row: self.row,
            is_step: false,
            message: Some(self.received),
            forced: None,
            is_incidental: false,
        }
    }
}

/// Joins the steps with their marks. A mark without a step is a point too, because it ends a
/// version that is placed before it.
fn points<'a>(facts: &[Fact<'a>], steps: &[Step<'a>], marks: &[Mark]) -> Vec<Point<'a>> {
    let mut marks = marks.iter().peekable();
    let mut points: Vec<Point<'a>> = Vec::new();
    let mut row = None;
    for count in 0..=steps.len() {
        if let Some(Step { action, at, row: own, .. }) = steps[..count].last().copied() {
            let mark = marks.next_if(|mark| mark.steps == count && mark.is_change);
            let is_same = row.is_some_and(|row: usize| facts[row].has_body_of(&facts[own]));
            row = (action == Action::Upsert).then_some(own);
            points.push(Point {
                at,
                action,
                row,
                is_step: true,
                message: mark.and_then(|mark| mark.message),
                forced: mark.and_then(|mark| mark.forced),
                is_incidental: matches!(action, Action::MovedTo(_))
                    || (mark.is_none() && row.is_some() && is_same),
            });
        }
        while let Some(&Mark { message, forced, at, .. }) = marks.next_if(|it| it.steps == count) {
            let last = points.iter().rfind(|point| !point.is_incidental);
            // A reload does not say that the listing was unchanged until then, unless its own send
            // time or sequence number ranks it.
            let is_reload = message.is_some_and(|own| {
                own.upsert().is_some_and(|upsert| upsert.version.modified < upsert.version.sent)
                    || last.and_then(|last| last.message).is_some_and(|it| rank(&it) == rank(&own))
            });
            if !is_reload {
                let action = if row.is_some() { Action::Upsert } else { Action::Delete };
                let at = points.last().map_or(at, |last| last.at.max(at));
                let (is_step, is_incidental) = (false, false);
                points.push(Point { at, action, row, is_step, message, forced, is_incidental });
            }
        }
    }
    points
}

/// The points between which losers are inserted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Neighbours {
    before: Option<usize>,
    after: usize,
}

struct Placer<'a, 'f> {
    facts: &'f [Fact<'a>],
    points: Vec<Point<'a>>,
    /// The bodies in the history, each with its sequence number if it has one.
    known: HashSet<(i64, Option<u64>)>,
    runs: BTreeMap<Neighbours, Vec<Loser>>,
    placement: Placement,
}

/// Returns what has become of the losers and, if any has a place, all points in order.
pub(super) fn place<'a>(
    facts: &[Fact<'a>],
    steps: &[Step<'a>],
    marks: &[Mark],
    mut losers: Vec<Loser>,
) -> (Placement, Option<Vec<Point<'a>>>) {
    if losers.is_empty() {
        return (Placement::default(), None);
    }
    let points = points(facts, steps, marks);
    let body = |point: &Point<'_>| {
        Some((facts[point.row?].content, point.message.and_then(|message| message.sequence())))
    };
    let known = points.iter().filter_map(body).collect();
    let mut placer =
        Placer { facts, points, known, runs: BTreeMap::new(), placement: Placement::default() };
    losers.sort_by_key(|loser| (rank(&loser.received), loser.received));
    losers.into_iter().for_each(|loser| placer.add(loser));
    let points = (!placer.runs.is_empty()).then(|| placer.merge());
    (placer.placement, points)
}

impl<'a> Placer<'a, '_> {
    fn add(&mut self, loser: Loser) {
        let facts = self.facts;
        let (own, sequence) = (loser.fact(facts), loser.received.sequence());
        let content = own.map(|fact| fact.content).or(loser.content);
        let is_known =
            |content| [None, sequence].iter().any(|n| self.known.contains(&(content, *n)));
        if content.is_some_and(is_known) {
            return self.placement.repeats.push(loser.received);
        }
        let mut ranked = self.points.iter().enumerate().filter(|(_, point)| !point.is_incidental);
        let mut before = None;
        let after = ranked.find_map(|(index, point)| match loser.compare(point, facts) {
            Some(Ordering::Less) => Some(index),
            order => {
                before = Some((index, order));
                None
            }
        });
        let neighbours = after.map(|after| Neighbours { before: before.unzip().0, after });
        // The predecessor can be another loser.
        let (previous, order) = match neighbours.and_then(|key| self.runs.get(&key)?.last()) {
            Some(last) => {
                let point = last.to_point(last.at);
                (Some(point), loser.compare(&point, facts))
            }
            None => before.map_or((None, Some(Ordering::Greater)), |(index, order)| {
                (Some(self.points[index]), order)
            }),
        };
        let previous = previous.and_then(|point| point.row).map(|row| facts[row]);
        let both = own.zip(previous);
        // An export can have the same version with other fields, or in another spelling.
        let is_alike =
            both.is_none_or(|(own, other)| own.zip == other.zip && own.terms.is_like(other.terms));
        if order == Some(Ordering::Equal) && is_alike && (own.is_some() || content.is_none()) {
            return self.placement.repeats.push(loser.received);
        }
        let is_delete = loser.received.upsert().is_none();
        let has_rank = sequence.is_some() || loser.modified(facts).is_some();
        let is_safe = both.is_none_or(|(own, other)| !own.terms.lifts(other.terms));
        let has_place = order == Some(Ordering::Greater) && has_rank && is_safe;
        let wanted = self.wanted(&loser, before.is_some());
        let earliest = before.map_or(wanted, |(index, _)| self.points[index].at.min(wanted));
        match neighbours.filter(|_| has_place && (is_delete || own.is_some())) {
            Some(neighbours) => {
                self.known.extend(content.map(|content| (content, sequence)));
                self.runs.entry(neighbours).or_default().push(loser);
            }
            None => {
                let from = before.map_or(earliest, |(index, _)| self.points[index].at);
                let until = after.map_or(loser.at, |index| self.points[index].at);
                let span = Span { from: from.min(until), until: from.max(until) };
                self.placement.unplaced.insert(loser.received, span);
                self.placement.lacks_winner |= after.is_none();
            }
        }
        self.reach(effective_at(earliest, loser.at));
    }

    fn reach(&mut self, at: TimeMs) {
        self.placement.earliest = self.placement.earliest.into_iter().chain([at]).min();
    }

    /// Returns when a loser would begin if there were room.
    fn wanted(&self, loser: &Loser, has_predecessor: bool) -> TimeMs {
        match loser.modified(self.facts) {
            Some(at) if has_predecessor => at,
            // Nothing else would keep a wrong time from starting the statistics in 1970.
            Some(at) => effective_at(at, loser.at),
            None => loser.at,
        }
    }

    /// Inserts each run of losers between its neighbours.
    fn merge(&mut self) -> Vec<Point<'a>> {
        let facts = self.facts;
        let is_same = |one: Option<usize>, other: Option<usize>| match one.zip(other) {
            Some((one, other)) => facts[one].has_body_of(&facts[other]),
            None => one == other,
        };
        let mut merged = Vec::new();
        let mut next = 0;
        for (Neighbours { before, after }, mut run) in std::mem::take(&mut self.runs) {
            let start = before.map_or(0, |index| index + 1);
            merged.extend(&self.points[next..start]);
            next = start;
            let (previous, successor) = (before.map(|it| self.points[it]), self.points[after]);
            // A loser with the state of a neighbour would only give that neighbour a new time.
            let mut row = previous.and_then(|point| point.row);
            run.retain(|loser| !is_same(std::mem::replace(&mut row, loser.row), loser.row));
            run.pop_if(|loser| is_same(loser.row, successor.row));
            let mut times: Vec<TimeMs> =
                run.iter().map(|loser| self.wanted(loser, before.is_some())).collect();
            fit(&mut times, previous.map(|point| point.at), successor.at);
            let Some(&first) = times.first() else { continue };
            self.reach(first);
            for (loser, &at) in run.iter().zip(&times) {
                self.placement.placed.extend(loser.row.map(|row| (row, at)));
                let is_delayed = previous.is_some_and(|point| point.is_step)
                    && loser.modified(facts).is_some_and(|modified| modified < at);
                self.placement.delayed.extend(loser.row.filter(|_| is_delayed).map(|it| (it, at)));
            }
            // The moves are derived again, and a renumbering applies only to its own version.
            let kept = |point: &&Point<'_>| point.row.is_some() && point.at < first;
            merged.extend(self.points[start..after].iter().filter(kept));
            merged.extend(run.into_iter().zip(times).map(|(loser, at)| loser.to_point(at)));
            next = after;
        }
        merged.extend(&self.points[next..]);
        merged
    }
}

/// Moves times into the period between two neighbours, a millisecond apart if there is room. Those
/// without room begin with the successor, and so are never current.
fn fit(times: &mut [TimeMs], mut previous: Option<TimeMs>, successor: TimeMs) {
    let mut next = successor;
    for time in times.iter_mut().rev() {
        next = TimeMs(next.0.saturating_sub(1)).min(*time);
        *time = next;
    }
    for time in times {
        *time = previous.map_or(*time, |at| TimeMs(at.0 + 1).max(*time)).min(successor);
        previous = Some(*time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_stay_between_their_neighbours_and_as_near_as_possible() {
        for (wanted, previous, successor, expected) in [
            ([20, 30, 40], Some(10), 50, [20, 30, 40]),
            ([1, 2, 40], Some(10), 50, [11, 12, 40]),
            ([1, 90, 90], None, 50, [1, 48, 49]),
            ([90, 30, 40], Some(10), 50, [29, 30, 40]),
            ([1, 2, 3], Some(10), 12, [11, 12, 12]),
            ([1, 2, 3], Some(10), 10, [10, 10, 10]),
        ] {
            let mut times = wanted.map(TimeMs);
            fit(&mut times, previous.map(TimeMs), TimeMs(successor));
            assert_eq!(times, expected.map(TimeMs));
        }
    }
}
