//! Joins the versions of an imported archive with the live history. This module performs no I/O.
//!
//! An archive can end before the feed begins, overlap it, or be ahead of it. The store's rows are
//! [replayed](replay) alone, and the archived versions are then inserted among the resulting steps:
//!
//! - A version that both have counts once. It keeps its live time, unless the archive shows that it
//!   began before the live history did.
//! - Any other version lies between its neighbours by sequence number, by modification time, or
//!   else by its own time.
//! - A version that was published late gives way to the archived versions before it.
//! - A delete that found nothing in the store ends the archived version before it.
//! - Nothing follows the store's last step, so the present is always that of the store.
//! - A step that only follows a [restored store](super::detour) is no copy, and has no rank.
//! - A step that only gives a version a new revision does not show that the version still held.

use std::collections::{HashMap, HashSet};

use bincode::{Decode, Encode};
use platbook_protocol::TimeMs;

use super::fact::{Action, Fact};
use super::numbers::Numbers;
use super::record::Record;
use super::replay::{History, Step, replay};
use crate::changes::Reason;

impl Fact<'_> {
    /// Returns whether the row comes from an archive of dated versions, not from a snapshot.
    pub(crate) fn is_archived(&self) -> bool {
        self.is_imported() && self.has_send_time
    }

    /// Returns the best available measure of how new a version is.
    fn age(&self) -> TimeMs {
        self.modified.unwrap_or(self.at)
    }
}

/// How new a listing's archived versions are, until the store has caught up with them. Changing its
/// encoding requires a new format level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Lead {
    #[default]
    None,
    /// The highest age.
    Dated(TimeMs),
    /// The highest age, and the highest sequence number.
    Numbered(TimeMs, u64),
}

impl Lead {
    fn parts(self) -> (Option<TimeMs>, Option<u64>) {
        match self {
            Lead::None => (None, None),
            Lead::Dated(age) => (Some(age), None),
            Lead::Numbered(age, sequence) => (Some(age), Some(sequence)),
        }
    }

    /// Notes the next row, and returns whether it can be appended without a [`join`]. No earlier
    /// row takes effect after `last`, and `is_stored` tells whether any came from the store.
    pub(crate) fn advance(
        &mut self,
        row: &Fact<'_>,
        last: Option<TimeMs>,
        is_stored: bool,
    ) -> bool {
        let (age, sequence) = self.parts();
        if row.is_archived() {
            // Only its number can put a version from before the store's last one ahead of that.
            if !is_stored || last <= Some(row.at) || row.sequence.is_some() {
                let age = age.max(row.is_live().then(|| row.age())).unwrap_or(TimeMs(0));
                let sequence = sequence.max(row.sequence);
                *self = sequence.map_or(Lead::Dated(age), |it| Lead::Numbered(age, it));
            }
            return !is_stored;
        }
        let Some(age) = age.filter(|_| !row.is_imported()) else { return true };
        let follows = last < Some(row.at)
            && (!row.is_live() || row.age() >= age)
            && row.sequence.is_none_or(|own| Some(own) >= sequence);
        // The snapshot of a restored store repeats a version that can be behind the archive.
        if follows && row.is_live() && (row.has_send_time || !is_stored) {
            *self = Lead::None;
        }
        follows && !is_stored
    }
}

/// If a listing has archived rows, removes and returns its imported rows and the deletions that
/// were assumed for them.
pub(crate) fn split_archive<'a>(facts: &mut Vec<Fact<'a>>) -> Vec<Fact<'a>> {
    if !facts.iter().any(Fact::is_archived) {
        return Vec::new();
    }
    let imports = facts.iter().filter(|fact| fact.is_imported());
    let assumed: HashSet<_> = imports.map(|fact| (fact.zip, fact.revision + 1)).collect();
    let is_assumed = |fact: &Fact<'a>| {
        fact.reason == Reason::Resync && assumed.contains(&(fact.zip, fact.revision))
    };
    facts.extract_if(.., |fact| fact.is_imported() || is_assumed(fact)).collect()
}

/// Returns the history of a listing from all its rows, which it may reorder.
pub(crate) fn join<'a>(facts: &mut Vec<Fact<'a>>, record: &Record) -> History<'a> {
    let mut archive = split_archive(facts);
    let mut history = replay(facts, record);
    if archive.is_empty() {
        return history;
    }
    let stored = facts.len();
    archive.sort_by_key(|fact| (!fact.is_imported(), fact.revision));
    facts.extend(archive);
    let facts = &facts[..];
    // A move is written again wherever the joined versions have one.
    let rows = (stored..facts.len()).filter(|row| {
        facts[*row].is_imported() && !matches!(facts[*row].action, Action::MovedTo(_))
    });
    let rows: Vec<usize> = rows.collect();
    let mut live = std::mem::take(&mut history.steps);
    let follows = live.first().is_none_or(|first| {
        let own = Some(&facts[first.row]).filter(|fact| fact.is_live()).map(Fact::age);
        let is_earlier = |fact: &Fact<'_>| {
            fact.at < first.at
                && (!fact.is_live() || own.is_none_or(|own| fact.age() <= own))
                && facts[first.row].sequence.is_none_or(|own| fact.sequence <= Some(own))
        };
        rows.iter().all(|row| is_earlier(&facts[*row]))
    });
    let places = if follows {
        rows.iter().map(|row| Place { row: *row, before: 0, at: facts[*row].at }).collect()
    } else {
        let numbers = Numbers::of(facts, record, &live);
        interleave(facts, &rows, &numbers, &history.placement.placed, &mut live)
    };
    let last = places.iter().rfind(|place| place.before == 0);
    let reported = last.and_then(|last| first_delete(facts, record, last, live.first()));
    let assumed = facts[stored..].iter().filter(|fact| !fact.is_imported()).map(|fact| fact.at);
    // The store lacked the listing at the cutover. If it has it later, nothing says that it ended.
    let ending = reported.or(assumed.min().filter(|_| live.is_empty()));
    history.steps = play(facts, &places, ending, &live);
    if !follows {
        advance_delayed(facts, &mut history.steps, &history.placement.delayed);
    }
    history.is_corrected |= !follows || !matches_rows(&history.steps, facts);
    history
}

/// Returns when a delete that found nothing in the store ends the `last` archived version before
/// the `first` live step.
fn first_delete(
    facts: &[Fact<'_>],
    record: &Record,
    last: &Place,
    first: Option<&Step<'_>>,
) -> Option<TimeMs> {
    let compare = |(at, sequence): (TimeMs, Option<u64>), row: usize, start: TimeMs| {
        sequence.zip(facts[row].sequence).map_or(at.cmp(&start), |(own, other)| own.cmp(&other))
    };
    let between = record.deletes().filter(|delete| {
        compare(*delete, last.row, last.at).is_gt()
            && first.is_none_or(|first| compare(*delete, first.row, first.at).is_lt())
    });
    let (at, _) = between.min_by_key(|(at, sequence)| (*sequence, *at))?;
    Some(first.map_or(at, |first| at.min(first.at)))
}

/// The position of an archived row among the live steps.
struct Place {
    row: usize,
    /// The index of the live step that follows it.
    before: usize,
    at: TimeMs,
}

/// Places the archived `rows` that the `live` steps lack, and redates the copies of the others.
fn interleave(
    facts: &[Fact<'_>],
    rows: &[usize],
    numbers: &Numbers,
    losers: &HashSet<(usize, TimeMs)>,
    live: &mut [Step<'_>],
) -> Vec<Place> {
    // A dated body is one version. An undated one can return, so its time is part of its identity.
    let identity =
        |fact: &Fact<'_>, at: TimeMs| (fact.content, fact.modified.is_none().then_some(at));
    let mut copies = HashMap::new();
    let mut dated = Vec::new();
    let is_version = |step: &Step<'_>| step.action == Action::Upsert && !step.is_astray;
    for (index, step) in live.iter().enumerate().filter(|(_, step)| is_version(step)) {
        let fact = &facts[step.row];
        if fact.has_send_time || fact.modified.is_some() {
            copies.entry(identity(fact, step.at)).or_insert(index);
        }
        // The running maximum is sorted, even if a forced row has put an older version later.
        let newest = dated.last().map(|(time, _)| *time).max(fact.modified);
        dated.extend(newest.filter(|_| fact.modified.is_some()).map(|time| (time, index)));
    }
    let copy = |fact: &Fact<'_>| {
        let by_body = || copies.get(&identity(fact, fact.at)).filter(|_| fact.is_live()).copied();
        numbers.copy(fact).or_else(by_body)
    };
    let mut archived = vec![TimeMs(u64::MAX); live.len()];
    for fact in rows.iter().map(|row| &facts[*row]).filter(|fact| fact.is_live()) {
        if let Some(index) = copy(fact) {
            archived[index] = archived[index].min(fact.at);
        }
    }
    redate(facts, live, &archived);
    let limits = limits(live, losers);
    let mut places: Vec<Place> = Vec::new();
    let mut floor = 0;
    for (&row, fact) in rows.iter().map(|row| (row, &facts[*row])) {
        let mut place = Place { row, before: 0, at: fact.at };
        // A row keeps its time, unless a successor was sent before it.
        let start = |successor: usize| {
            fact.modified.filter(|_| limits[successor] <= fact.at).unwrap_or(fact.at)
        };
        place.before = live.partition_point(|step| step.at <= fact.at).max(floor);
        if let Some(modified) = fact.modified.filter(|_| fact.is_live()) {
            let older = dated.partition_point(|(time, _)| *time < modified);
            let newer = dated.get(dated.partition_point(|(time, _)| *time <= modified));
            place.before = place.before.max(older.checked_sub(1).map_or(0, |at| dated[at].1 + 1));
            if let Some(&(_, index)) = newer.filter(|(_, index)| *index < place.before) {
                place = Place { row, before: index, at: start(index) };
            }
        }
        if let Some(room) = fact.sequence.map(|sequence| numbers.room(sequence)) {
            if place.before > *room.end() {
                place.at = start(*room.end());
            }
            place.before = place.before.clamp(*room.start(), *room.end());
        }
        let own = copy(fact);
        // Whatever the archive has before this version also precedes it in the history.
        let bound = own.unwrap_or(place.before);
        places.iter_mut().rev().take_while(|it| it.before > bound).for_each(|it| it.before = bound);
        floor = own.map_or(place.before, |index| index + 1);
        places.extend(own.is_none().then_some(place));
    }
    avoid_splits(facts, &mut places, live);
    make_room(facts, &mut places, live, &limits);
    places
}

/// Moves the places that would separate steps which belong together, and drops those at the end.
fn avoid_splits(facts: &[Fact<'_>], places: &mut Vec<Place>, live: &[Step<'_>]) {
    // The successors of a version follow its renumberings too, unless they return to it.
    for run in places.chunk_by_mut(|a, b| a.before == b.before) {
        let Place { row, before, .. } = run[run.len() - 1];
        let count = (before..live.len()).take_while(|at| renumbers(facts, live, *at)).count();
        if count > 0 && !facts[row].has_body_of(&facts[live[before].row]) {
            run.iter_mut().for_each(|place| place.before += count);
        }
    }
    places.retain(|place| place.before < live.len());
    // Nothing comes between the halves of a move.
    for Place { before, .. } in places {
        let arrival = Action::MovedTo(live[*before].zip);
        *before -= usize::from(live[..*before].last().is_some_and(|step| step.action == arrival));
    }
}

/// Returns the latest time at which each live step can begin. That is its own, except for the
/// `losers` and their moves, which can be anywhere before the next step that was sent in order.
fn limits(live: &[Step<'_>], losers: &HashSet<(usize, TimeMs)>) -> Vec<TimeMs> {
    let mut limits: Vec<TimeMs> = live.iter().map(|step| step.at).collect();
    for (index, pair) in live.windows(2).enumerate().rev() {
        let is_loser =
            pair[0].action == Action::Upsert && losers.contains(&(pair[0].row, pair[0].at));
        let is_move = pair[0].action == Action::MovedTo(pair[1].zip) && pair[0].at == pair[1].at;
        if is_loser || is_move {
            limits[index] = limits[index + 1];
        }
    }
    limits
}

/// Delays each version that was published late until a millisecond after its archived predecessor.
fn make_room(facts: &[Fact<'_>], places: &mut [Place], live: &mut [Step<'_>], limits: &[TimeMs]) {
    let mut places = places.iter_mut().peekable();
    let mut earliest = TimeMs(0);
    for (index, (step, &limit)) in live.iter_mut().zip(limits).enumerate() {
        while let Some(place) = places.next_if(|place| place.before == index) {
            if place.at != facts[place.row].at {
                place.at = place.at.max(earliest);
            }
            if place.at < limit {
                earliest = earliest.max(TimeMs(place.at.0 + 1));
            }
        }
        if step.at < earliest {
            step.at = earliest.min(limit);
            earliest = TimeMs(step.at.0 + u64::from(step.action == Action::Upsert)).min(limit);
        }
    }
}

/// Returns whether a live step only gives the market's previous version a new revision.
fn renumbers(facts: &[Fact<'_>], live: &[Step<'_>], index: usize) -> bool {
    let [.., previous, step] = live[..=index] else { return false };
    [previous, step].iter().all(|it| it.action == Action::Upsert && !it.is_astray)
        && facts[step.row].has_body_of(&facts[previous.row])
}

/// Gives each live step the time of its `archived` copy, if the archive knows better.
fn redate(facts: &[Fact<'_>], live: &mut [Step<'_>], archived: &[TimeMs]) {
    let start = live.iter().find(|step| !facts[step.row].is_late()).map(|step| step.at);
    let mut next = TimeMs(u64::MAX);
    for (step, &archived) in live.iter_mut().zip(archived).rev() {
        let fact = &facts[step.row];
        // A late row may have been placed without its predecessor, and a snapshot's row is dated
        // only by its arrival.
        let is_better = if fact.is_late() {
            archived <= next && next < TimeMs(u64::MAX)
        } else {
            archived < step.at && (Some(archived) < start || !fact.has_send_time)
        };
        next = next.min(if is_better { archived } else { step.at });
        step.at = next;
    }
}

/// Moves the `delayed` versions towards their modification times, if the archive has shown that
/// their predecessors began earlier.
fn advance_delayed(facts: &[Fact<'_>], steps: &mut [Step<'_>], delayed: &HashSet<(usize, TimeMs)>) {
    for index in 1..steps.len() {
        let Step { action, row, at, .. } = steps[index];
        let is_delayed = action == Action::Upsert && delayed.contains(&(row, at));
        let Some(modified) = facts[row].modified.filter(|_| is_delayed) else { continue };
        // A move happens together with the version that follows it.
        let first = index - usize::from(matches!(steps[index - 1].action, Action::MovedTo(_)));
        let Some(previous) = steps[..first].last() else { continue };
        let start = modified.max(TimeMs(previous.at.0 + 1)).min(at);
        steps[first..=index].iter_mut().for_each(|step| step.at = start);
    }
}

/// Merges the archived rows and the live steps, and ends each version in its own ZIP. `ending` is
/// the time of a deletion before the first live step.
fn play<'a>(
    facts: &[Fact<'a>],
    places: &[Place],
    ending: Option<TimeMs>,
    live: &[Step<'a>],
) -> Vec<Step<'a>> {
    let mut steps = Steps(Vec::new());
    let mut places = places.iter().peekable();
    for index in 0..=live.len() {
        let next = live.get(index);
        while let Some(&Place { row, at, .. }) = places.next_if(|place| place.before == index) {
            let fact = &facts[row];
            let at = next.map_or(at, |next| at.min(next.at));
            // The feed reports the same change next, only later.
            let is_reported = index > 0
                && places.peek().is_none_or(|place| place.before > index)
                && next.filter(|next| !next.is_astray).is_some_and(|next| match next.action {
                    Action::Upsert => fact.has_body_of(&facts[next.row]),
                    action => action == fact.action,
                });
            let previous = steps.current().filter(|_| index > 0).map(|it| &facts[it.row]);
            let is_repeat = previous.is_some_and(|it| fact.has_body_of(it));
            // The store has refused such a fragment, but the import knew only its own opt-outs.
            let lifts = previous.is_some_and(|it| {
                !it.is_imported() && fact.is_live() && fact.terms.lifts(it.terms)
            });
            if !is_reported && !is_repeat && !lifts {
                steps.push(Step { zip: fact.zip, action: fact.action, at, row, is_astray: false });
            }
        }
        if let Some((at, current)) = ending.filter(|_| index == 0).zip(steps.current()) {
            steps.push(Step { action: Action::Delete, at, ..current });
        }
        let Some(&next) = next else { break };
        // The archive shows that the version had ended before it was renumbered.
        if renumbers(facts, live, index) && places.peek().is_some_and(|place| place.at < next.at) {
            continue;
        }
        // The old ZIP of a move can be erased after the new one was written.
        let is_elsewhere = steps.current().is_some_and(|current| current.zip != next.zip);
        let follows_archive = steps.current().is_some_and(|it| facts[it.row].is_imported());
        if next.action == Action::Upsert || !is_elsewhere || follows_archive {
            steps.push(next);
        }
    }
    steps.0
}

/// Steps in which each version is ended in its own ZIP.
#[derive(Default)]
pub(super) struct Steps<'a>(pub(super) Vec<Step<'a>>);

impl<'a> Steps<'a> {
    pub(super) fn current(&self) -> Option<Step<'a>> {
        self.0.last().copied().filter(|step| step.action == Action::Upsert)
    }

    pub(super) fn push(&mut self, step: Step<'a>) {
        let at = self.0.last().map_or(step.at, |last| last.at.max(step.at));
        let ending = match step.action {
            Action::Upsert => Action::MovedTo(step.zip),
            ending => ending,
        };
        let is_astray = step.is_astray;
        let has_strayed = self.0.last().is_some_and(|last| last.is_astray);
        if ending == Action::Delete && !is_astray && has_strayed && self.current().is_none() {
            // A detour has already ended the version, but without an event.
            return self.0.push(Step { at, ..step });
        }
        let left = self.current().filter(|current| ending != Action::MovedTo(current.zip));
        self.0.extend(left.map(|current| Step { action: ending, at, is_astray, ..current }));
        self.0.extend((step.action == Action::Upsert).then_some(Step { at, ..step }));
    }
}

/// Returns whether the steps are just the rows, each at its own time.
fn matches_rows(steps: &[Step<'_>], facts: &[Fact<'_>]) -> bool {
    let mut own: Vec<_> =
        steps.iter().map(|it| (it.at, it.zip, it.action == Action::Upsert)).collect();
    let mut rows: Vec<_> = facts.iter().map(|it| (it.at, it.zip, it.is_live())).collect();
    own.sort_unstable();
    rows.sort_unstable();
    own == rows
}
