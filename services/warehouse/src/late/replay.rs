//! Computes the history of one listing from its rows and its record. This module performs no I/O.
//!
//! A row without an origin, such as that of a snapshot or a conditional write, is *forced*: it
//! takes effect when it arrived, whatever the register's rule would say. Forced rows divide the
//! history into segments, and the messages of each segment are replayed in send order. The
//! versions that lose are then [placed](place) among the others.

use std::collections::{BTreeMap, HashMap, HashSet};

use platbook_protocol::late::{Origin, Received, Replay, Rule};
use platbook_protocol::register::{Message, Upsert};
use platbook_protocol::{Digest, TimeMs};

use super::detour::Route;
use super::fact::{Action, Fact};
use super::misdated::overturns;
use super::place::{Loser, Mark, Placement, place};
use super::record::{Delivery, Record};
use crate::changes::Reason;
use crate::origin::effective_at;

/// A change that prompt, ordered delivery would have caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step<'a> {
    pub(crate) zip: &'a str,
    pub(crate) action: Action<'a>,
    pub(crate) at: TimeMs,
    /// The index of the row with the version. A deletion or a move refers to any row of its ZIP.
    pub(crate) row: usize,
    /// Whether it only follows a [restored store](super::detour), and is no change of the market.
    pub(crate) is_astray: bool,
}

/// The steps of a listing in all its ZIPs.
#[derive(Debug, Default)]
pub(crate) struct History<'a> {
    pub(crate) steps: Vec<Step<'a>>,
    /// Whether the steps may differ from the store's rows at their own times.
    pub(crate) is_corrected: bool,
    /// Whether the messages did not lead to the store's state, because a row or report is missing.
    pub(super) is_incomplete: bool,
    pub(crate) placement: Placement,
}

/// Returns the history. The store's rows in `facts` must be sorted by ZIP and [`Fact::order`].
pub(crate) fn replay<'a>(facts: &[Fact<'a>], record: &Record) -> History<'a> {
    let rows = in_store_order(facts);
    let Some(route) = Route::find(facts, &rows, record) else {
        return replay_rows(facts, rows, record, Ending::Stored);
    };
    route.finish(replay_rows(&route.facts, route.rows.clone(), &route.record, Ending::Free))
}

/// The state in which a replay ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// That of the last row.
    Stored,
    /// Whichever the messages lead to.
    Free,
}

fn replay_rows<'a>(
    facts: &[Fact<'a>],
    rows: Vec<usize>,
    record: &Record,
    ending: Ending,
) -> History<'a> {
    let (refuted, rows): (Vec<usize>, Vec<usize>) =
        rows.into_iter().partition(|row| facts[*row].is_refuted(facts, record));
    let is_replayed = |row: &usize| {
        let fact = &facts[*row];
        // Only the store's own revisions can be compared with that of a report.
        record.through.is_some_and(|last| fact.revision <= last || era(fact, facts) < Era::Store)
    };
    let (replayed, later) =
        rows.split_at(rows.iter().rposition(is_replayed).map_or(0, |at| at + 1));
    let mut builder = Builder::new(facts, record.through);
    builder.history.is_corrected = record.through.is_some() || !refuted.is_empty();
    if record.through.is_some() {
        segments(facts, replayed, record).into_iter().for_each(|segment| builder.play(segment));
        let last = replayed.last().map(|row| present(facts, replayed, *row));
        // If all messages were late, the store still lacks the listing, as the cutover has found.
        let stored = last.filter(|row| !facts[*row].is_imported());
        if ending == Ending::Stored {
            builder.end_in(stored.or(refuted.last().copied()).or(last));
        }
        builder.place_losers();
    }
    later.iter().for_each(|row| builder.append(*row));
    builder.history
}

/// The sources of rows, in the order in which they apply.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Era {
    Import,
    Cutover,
    Store,
}

fn era(fact: &Fact<'_>, facts: &[Fact<'_>]) -> Era {
    match fact.assumed_since(facts) {
        Some(_) => Era::Cutover,
        None if fact.is_imported() => Era::Import,
        None => Era::Store,
    }
}

/// Merges the store's rows of all ZIPs. A move precedes the upsert with the same revision.
fn in_store_order(facts: &[Fact<'_>]) -> Vec<usize> {
    let rows: Vec<usize> = (0..facts.len()).filter(|row| !facts[*row].is_late()).collect();
    let mut zips: Vec<&[usize]> = rows.chunk_by(|a, b| facts[*a].zip == facts[*b].zip).collect();
    let key = |fact: &Fact<'_>| (era(fact, facts), fact.revision, fact.is_live());
    let mut merged = Vec::with_capacity(rows.len());
    while let Some(next) =
        zips.iter_mut().filter(|rows| !rows.is_empty()).min_by_key(|rows| key(&facts[rows[0]]))
    {
        merged.extend(next.split_off_first());
    }
    merged
}

/// Returns the row that describes the store's state after `rows`, of which `last` is the last. The
/// old ZIP of a move can be erased under a higher revision than the new one was written with.
fn present(facts: &[Fact<'_>], rows: &[usize], last: usize) -> usize {
    let Action::MovedTo(zip) = facts[last].action else { return last };
    let target = rows.iter().copied().rfind(|row| facts[*row].zip == zip);
    target.filter(|row| facts[*row].is_live()).unwrap_or(last)
}

/// Returns whether a row only gives the previous version a new revision, as a restore does.
fn is_renumbering(fact: &Fact<'_>, previous: &Fact<'_>) -> bool {
    fact.origin.is_none() && fact.has_body_of(previous) && previous.reason != Reason::Import
}

#[derive(Clone, Copy)]
struct Entry {
    at: TimeMs,
    rule: Rule,
    content: Option<i64>,
}

#[derive(Default)]
struct Segment {
    forced: Option<usize>,
    messages: BTreeMap<Received, Entry>,
    renumberings: Vec<usize>,
    /// The messages that were sent after the forced row, and that it outranks.
    defeated: Vec<(Received, Entry)>,
}

fn segments(facts: &[Fact<'_>], rows: &[usize], record: &Record) -> Vec<Segment> {
    let mut segments = vec![Segment::default()];
    let mut known = HashSet::new();
    let mut previous = None;
    for &row in rows {
        let fact = &facts[row];
        let segment = segments.last_mut().expect("there is a first segment");
        let is_new = fact.origin.is_some_and(|origin| known.insert(origin.received));
        if is_new && previous.is_some_and(|previous| overturns(fact, previous, record)) {
            segments.push(Segment { forced: Some(row), ..Segment::default() });
        } else if let Some(Origin { received, rule }) = fact.origin {
            segment.messages.entry(received).or_insert(Entry { at: fact.at, rule, content: None });
        } else if previous.is_some_and(|previous| is_renumbering(fact, previous)) {
            segment.renumberings.push(row);
        } else {
            segments.push(Segment { forced: Some(row), ..Segment::default() });
        }
        // The old ZIP of a move can be erased after the new one was written.
        if previous.is_none_or(|previous: &Fact<'_>| fact.action != Action::MovedTo(previous.zip)) {
            previous = Some(fact);
        }
    }
    let numbers: HashSet<u64> =
        known.iter().chain(record.messages.keys()).filter_map(Received::sequence).collect();
    for (message, delivery) in record.messages.iter().filter(|(one, _)| !known.contains(*one)) {
        let at = effective_at(message.sent, delivery.at);
        // A restored store reports its own message with the sequence number as the send time. That
        // is a plausible time if the provider takes its numbers from a clock.
        let is_number = at != message.sent || numbers.contains(&message.sent.0);
        if !numbers.is_empty() && message.sequence().is_none() && is_number {
            continue;
        }
        let entry = Entry { at, rule: delivery.rule, content: delivery.content };
        if let Some(index) = defeated_in(facts, &segments, record, message, delivery) {
            segments[index].defeated.push((*message, entry));
        } else if let Some(index) = segment_of(facts, &segments, message, entry) {
            segments[index].messages.insert(*message, entry);
        }
    }
    segments
}

/// Returns a message's modification time, if it can be compared with that in a row.
pub(crate) fn modified(message: &Received) -> Option<TimeMs> {
    let version = message.upsert()?.version;
    (!version.zoneless && message.sequence().is_none()).then_some(version.modified)
}

/// Returns the segment in which a reported message was sent, if its forced row outranks it.
fn defeated_in(
    facts: &[Fact<'_>],
    segments: &[Segment],
    record: &Record,
    message: &Received,
    delivery: &Delivery,
) -> Option<usize> {
    let forced = |segment: &Segment| segment.forced.map(|row| &facts[row]);
    let index =
        segments.iter().rposition(|it| forced(it).is_some_and(|it| message.sent > it.at))?;
    let row = forced(&segments[index])?;
    let stated = || facts.iter().find(|it| it.is_live() && Some(it.content) == delivery.content);
    let times = modified(message).or_else(|| stated()?.modified).zip(row.modified);
    if let Some((own, other)) = times.filter(|(own, other)| own != other) {
        return (own < other).then_some(index);
    }
    // A forced row has no sequence number. However, the store has rejected the message, and the row
    // is the cause if the store had nothing else at that time.
    let may_have_lost = |message: &Received, content: Option<i64>| match message.upsert() {
        Some(_) => content.is_some_and(|content| !row.is_live() || content != row.content),
        None => message.sequence().is_some() && row.is_live(),
    };
    let own = segments[index].messages.iter().filter(|(it, _)| !record.messages.contains_key(it));
    let reported = record
        .messages
        .iter()
        .filter(|(other, known)| other.sent > row.at && !may_have_lost(other, known.content));
    let mut rivals = (own.map(|(_, entry)| entry.at))
        .chain(reported.map(|(_, known)| known.at))
        .chain(segments[index + 1..].iter().filter_map(forced).map(|later| later.at));
    let is_alone = era(row, facts) == Era::Store && rivals.all(|at| at > delivery.at);
    (is_alone && may_have_lost(message, delivery.content)).then_some(index)
}

/// Places a reported message among the forced rows, unless one of them repeats it.
fn segment_of(
    facts: &[Fact<'_>],
    segments: &[Segment],
    message: &Received,
    entry: Entry,
) -> Option<usize> {
    for (index, segment) in segments.iter().enumerate().rev() {
        let Some(forced) = segment.forced.map(|row| &facts[row]) else { break };
        let times = modified(message).zip(forced.modified);
        if message.sent > forced.at {
            return Some(index);
        }
        if forced.is_live() && entry.content == Some(forced.content) {
            return None;
        }
        // A snapshot during a backlog has versions that are older than the waiting messages.
        let has_sequel = segment.messages.keys().next_back().is_some_and(|last| last > message);
        let has_prequel = segment.messages.keys().next().is_some_and(|first| first < message);
        if has_prequel || (has_sequel && times.is_some_and(|(own, other)| own > other)) {
            return Some(index);
        }
    }
    Some(0)
}

struct Builder<'a, 'f> {
    facts: &'f [Fact<'a>],
    through: Option<u64>,
    /// The rows that have the body of a message.
    bodies: HashMap<Digest, Vec<usize>>,
    marks: Vec<Mark>,
    losers: Vec<Loser>,
    history: History<'a>,
}

impl<'a, 'f> Builder<'a, 'f> {
    fn new(facts: &'f [Fact<'a>], through: Option<u64>) -> Builder<'a, 'f> {
        let mut bodies: HashMap<Digest, Vec<usize>> = HashMap::new();
        for (row, fact) in facts.iter().enumerate().filter(|(_, fact)| fact.is_live()) {
            if let Some(upsert) = fact.origin.and_then(|origin| origin.received.upsert()) {
                bodies.entry(upsert.version.digest).or_default().push(row);
            }
        }
        Builder {
            facts,
            through,
            bodies,
            marks: vec![],
            losers: vec![],
            history: History::default(),
        }
    }

    fn current(&self) -> Option<Step<'a>> {
        self.history.steps.last().copied().filter(|step| step.action == Action::Upsert)
    }

    fn has_body_of(&self, row: usize) -> bool {
        self.current().is_some_and(|step| self.facts[step.row].has_body_of(&self.facts[row]))
    }

    fn not_before_last(&self, at: TimeMs) -> TimeMs {
        self.history.steps.last().map_or(at, |last| last.at.max(at))
    }

    fn begin(&mut self, row: usize, at: TimeMs) {
        let zip = self.facts[row].zip;
        if self.current().is_some_and(|current| current.zip != zip) {
            self.end(Action::MovedTo(zip), at);
        }
        let at = self.not_before_last(at);
        self.history.steps.push(Step { zip, action: Action::Upsert, at, row, is_astray: false });
    }

    fn end(&mut self, action: Action<'a>, at: TimeMs) {
        let at = self.not_before_last(at);
        self.history.steps.extend(self.current().map(|step| Step { action, at, ..step }));
    }

    fn play(&mut self, Segment { forced, mut messages, renumberings, defeated }: Segment) {
        let facts = self.facts;
        defeated.into_iter().for_each(|(message, entry)| self.lose(message, entry, forced));
        if let Some((row, fact)) = forced.map(|row| (row, &facts[row])) {
            let steps = self.history.steps.len();
            if fact.is_live() {
                self.begin(row, fact.at);
            } else if self.current().is_some_and(|current| current.zip == fact.zip) {
                self.end(fact.action, fact.at);
            }
            if fact.is_live() || (fact.action == Action::Delete && self.current().is_none()) {
                self.mark(None, forced, fact.at, steps);
            }
        }
        // A message with an unusable send time is dated by its arrival. It must not delay those
        // that were sent after it.
        let mut next = TimeMs(u64::MAX);
        for entry in messages.values_mut().rev() {
            next = next.min(entry.at);
            entry.at = next;
        }
        let mut renumberings = renumberings.into_iter().peekable();
        let mut register = Replay::default();
        for (received, entry) in messages {
            while let Some(row) = renumberings.next_if(|row| facts[*row].at <= entry.at) {
                self.renumber(row);
            }
            let (origin, steps) = (Origin { received, rule: entry.rule }, self.history.steps.len());
            let is_changed = register.apply(origin);
            // The register does not know the forced version, which a delete also ends.
            let is_delete = matches!(received.message, Message::Delete { .. });
            match register.current() {
                Some(upsert) if is_changed => match self.body(&received, upsert, entry, forced) {
                    Some(row) if self.current().is_some_and(|step| step.row == row) => {}
                    Some(row) => self.begin(row, entry.at),
                    None => {
                        self.history.is_incomplete = true;
                        continue;
                    }
                },
                None if is_changed || is_delete => self.end(Action::Delete, entry.at),
                Some(_) | None => {}
            }
            match register.is_led_by(origin) {
                true => self.mark(Some(received), None, entry.at, steps),
                false => self.lose(received, entry, None),
            }
        }
        renumberings.for_each(|row| self.renumber(row));
    }

    /// Notes what has determined the state since there were `before` steps.
    fn mark(
        &mut self,
        message: Option<Received>,
        forced: Option<usize>,
        at: TimeMs,
        before: usize,
    ) {
        let steps = self.history.steps.len();
        self.marks.push(Mark { message, forced, at, steps, is_change: steps > before });
    }

    fn lose(&mut self, received: Received, entry: Entry, lost_to: Option<usize>) {
        let row = received.upsert().and_then(|upsert| self.body(&received, upsert, entry, None));
        self.losers.push(Loser { received, at: entry.at, content: entry.content, row, lost_to });
    }

    fn place_losers(&mut self) {
        let losers = std::mem::take(&mut self.losers);
        let (placement, points) = place(self.facts, &self.history.steps, &self.marks, losers);
        self.history.is_incomplete |= placement.lacks_winner;
        self.history.placement = placement;
        let Some(points) = points else { return };
        self.history.steps.clear();
        for point in points {
            match point.row {
                Some(row) if point.is_step || !self.has_body_of(row) => self.begin(row, point.at),
                Some(_) => {}
                None => self.end(point.action, point.at),
            }
        }
    }

    fn renumber(&mut self, row: usize) {
        if self.has_body_of(row) {
            self.begin(row, self.facts[row].at);
        }
    }

    /// Finds a row with a message's body. A new late row is the last resort.
    fn body(
        &self,
        message: &Received,
        upsert: Upsert,
        entry: Entry,
        forced: Option<usize>,
    ) -> Option<usize> {
        let facts = self.facts;
        let is_here = |row: &usize| facts[*row].is_live() && facts[*row].zip == upsert.zip.as_str();
        let forced = forced.filter(is_here);
        if let Some(row) = forced.filter(|row| entry.content == Some(facts[*row].content)) {
            return Some(row);
        }
        let copies = self.bodies.get(&upsert.version.digest).into_iter().flatten().copied();
        // The best row is the message's own, or that of the repeat that overtook it. A row that is
        // appended later must not change the choice, because it causes no replay.
        let replayed = copies
            .clone()
            .filter(|row| !facts[*row].is_late() && Some(facts[*row].revision) <= self.through);
        let best = replayed.min_by_key(|row| {
            let sent = facts[*row].origin.map(|origin| origin.received);
            (sent < Some(*message), sent)
        });
        let best = best.or(copies.min_by_key(|row| facts[*row].revision));
        // The store omits only bodies that it has had, and a forced row does not name its message.
        best.or(forced.filter(|row| {
            let times = modified(message).zip(facts[*row].modified);
            entry.content.is_none() && times.is_none_or(|(own, other)| own == other)
        }))
    }

    /// Makes the history end in the store's state, whatever the messages have led to.
    fn end_in(&mut self, present: Option<usize>) {
        let facts = self.facts;
        let at = present.map_or(TimeMs(0), |row| facts[row].at);
        match present.filter(|row| facts[*row].is_live()) {
            Some(row) if self.has_body_of(row) => {
                self.history.steps.last_mut().expect("a version is current").row = row;
            }
            Some(row) => {
                self.history.is_incomplete = true;
                self.begin(row, at);
            }
            None => {
                self.history.is_incomplete |= self.current().is_some();
                let zip = self.current().map(|step| step.zip);
                let own = present.map(|row| &facts[row]).filter(|fact| Some(fact.zip) == zip);
                self.end(own.map_or(Action::Delete, |fact| fact.action), at);
            }
        }
    }

    /// Ends an imported version if the store's first version is in another ZIP. The store has not
    /// seen the import, so it reports no move.
    fn leave_import(&mut self, next: Fact<'a>) {
        if !next.is_live() || next.is_imported() {
            return;
        }
        let steps = &self.history.steps;
        let Some(index) = steps.iter().rposition(|step| step.action == Action::Upsert) else {
            return;
        };
        let step = steps[index];
        let is_open = steps[index + 1..].iter().all(|later| later.zip != step.zip);
        if is_open && step.zip != next.zip && self.facts[step.row].is_imported() {
            let action = Action::MovedTo(next.zip);
            self.history.steps.push(Step { action, at: step.at.max(next.at), ..step });
            self.history.is_corrected = true;
        }
    }

    /// Appends a row that arrived in order. Its send time can still precede a forced row.
    fn append(&mut self, row: usize) {
        self.leave_import(self.facts[row]);
        let Fact { zip, action, mut at, has_send_time, .. } = self.facts[row];
        if has_send_time {
            // The backlog of an outage is older than the restore that ended the outage.
            while let [.., previous, last] = self.history.steps[..]
                && last.at > at
                && [previous.action, last.action] == [Action::Upsert; 2]
                && is_renumbering(&self.facts[last.row], &self.facts[previous.row])
            {
                self.history.steps.pop();
                self.history.is_corrected = true;
            }
            let steps = self.history.steps.iter();
            let earlier = steps.filter(|one| one.zip == zip || one.action == Action::MovedTo(zip));
            at = earlier.map(|step| step.at).fold(at, TimeMs::max);
            self.history.is_corrected |= at != self.facts[row].at;
        }
        self.history.steps.push(Step { zip, action, at, row, is_astray: false });
    }
}
