//! Separates the market's versions from those that only a restored store has had. This module
//! performs no I/O.
//!
//! Suppose that a price was cut from 500 to 490 after the last backup. The restored store has 500
//! again, and is then given 490 by a replay of the queue or by a reconciliation. These rows form a
//! *detour*. It begins with a step back, and takes in every row that repeats or precedes what the
//! history already has. It ends in one of three ways:
//!
//! | The store gets | Then |
//! |---|---|
//! | the market's last version again | that version has held all along, and the detour is dropped |
//! | a new one that was sent before the detour | the same holds until that time |
//! | any other new one | the detour stays, because the restore may have undone a mistake |
//!
//! The market is replayed without the detours, but with any message that only they have. A detour
//! that stays or is still open is then inserted, so the present follows the store. Its steps are
//! *astray*: they belong to the history and the inventory, and cause no events.

use std::collections::HashSet;

use platbook_protocol::late::{Origin, Received, Replay};
use platbook_protocol::{Revision, TimeMs};

use super::fact::{Action, Fact};
use super::join::Steps;
use super::record::{Delivery, Record};
use super::replay::{History, Step, modified};
use crate::changes::Reason;

/// The input of the market's replay, and the detours to insert afterwards.
pub(super) struct Route<'a> {
    /// The listing's rows, followed by amended copies of some.
    pub(super) facts: Vec<Fact<'a>>,
    /// The indices of the facts to replay, in order.
    pub(super) rows: Vec<usize>,
    pub(super) record: Record,
    /// The original of each copy.
    originals: Vec<usize>,
    /// The rows of each detour that stays or is still open, as steps.
    detours: Vec<Vec<Step<'a>>>,
    /// The store's present state.
    present: Step<'a>,
}

/// How a row relates to the market's last known state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Back,
    Level,
    Onward,
}

/// The market's last known state, and what has led to it.
#[derive(Default)]
struct Market<'a> {
    version: Option<Fact<'a>>,
    /// The deletion of that version.
    ending: Option<Fact<'a>>,
    bodies: HashSet<(&'a str, i64)>,
    /// The messages that have written a version.
    messages: HashSet<Received>,
}

impl<'a> Market<'a> {
    fn advance(&mut self, fact: &Fact<'a>) {
        if fact.is_live() {
            self.bodies.insert((fact.zip, fact.content));
            self.messages.extend(received(fact));
            if fact.origin.is_some() || !self.is_level(fact) {
                self.version = Some(*fact);
                self.ending = None;
            }
        } else if fact.action == Action::Delete && self.version.is_some_and(|it| it.zip == fact.zip)
        {
            self.ending.get_or_insert(*fact);
        }
    }

    /// Advances to a version that arrived after its own deletion, if the store would have rejected
    /// `fact` had it kept that tombstone. Only `late` rows and the record have the two messages.
    fn recall(&mut self, late: &[&Fact<'a>], record: &Record, fact: &Fact<'a>) -> Option<()> {
        if !fact.is_live() || self.last().is_some_and(Fact::is_live) {
            return None;
        }
        let [.., version, ending] = late[..late.partition_point(|it| it.revision < fact.revision)]
        else {
            return None;
        };
        let is_new = self.last().is_none_or(|known| known.at <= version.at);
        if !is_new || !version.is_live() || ending.action != Action::Delete {
            return None;
        }
        let deletes = record.messages.iter().filter(|(message, delivery)| {
            message.upsert().is_none() && delivery.at < Revision(fact.revision).time()
        });
        let deletes = deletes.map(|(&received, it)| Origin { received, rule: it.rule });
        let delete = deletes.max_by_key(|origin| origin.received.message.sent())?;
        let ending = Some(Fact { origin: Some(delete), ..*ending });
        let lost = Market { version: Some(*version), ending, ..Market::default() };
        lost.outranks(fact).then(|| {
            self.advance(version);
            self.ending = ending;
        })
    }

    fn last(&self) -> Option<&Fact<'a>> {
        self.ending.as_ref().or(self.version.as_ref())
    }

    fn is_level(&self, fact: &Fact<'_>) -> bool {
        self.last()
            .is_some_and(|last| last.has_body_of(fact) || !(last.is_live() || fact.is_live()))
    }

    /// Returns whether a store that had lost nothing would have rejected the message of a row.
    fn outranks(&self, fact: &Fact<'_>) -> bool {
        let mut register = Replay::default();
        let known = self.version.iter().chain(&self.ending).chain([fact]);
        // A new cluster can have the other kind of ordering.
        let known = known.filter(|other| sequence(other).is_some() == sequence(fact).is_some());
        for origin in known.filter_map(|fact| fact.origin) {
            register.apply(origin);
        }
        fact.origin.is_some_and(|origin| !register.is_led_by(origin))
    }

    /// Returns whether a row shows that the store has lost writes. A snapshot omits a listing that
    /// a replay changes meanwhile, and one that was created and deleted after the backup.
    fn reveals_loss(&self, fact: &Fact<'_>) -> bool {
        let Some(own) = received(fact).filter(|_| fact.is_live()) else { return fact.is_restored };
        let delete = self.ending.as_ref().and_then(received).filter(|it| it.upsert().is_none());
        self.messages.contains(&own) || (delete.is_some() && self.outranks(fact))
    }

    fn direction(&self, fact: &Fact<'_>) -> Direction {
        let Some((version, last)) = self.version.as_ref().zip(self.last()) else {
            return Direction::Onward;
        };
        if self.is_level(fact) {
            return Direction::Level;
        }
        let was_sent_before = fact.has_send_time && fact.at < last.at;
        let is_back = if let Some((own, other)) = sequence(fact).zip(sequence(last)) {
            own < other
        } else if fact.is_live() {
            let times = fact.modified.zip(version.modified);
            // A restore adds a later opt-out to an old version, whose body then looks new.
            let is_amended = fact.is_restored
                && times.is_none()
                && fact.terms.is_restricted()
                && version.terms.is_restricted();
            self.bodies.contains(&(fact.zip, fact.content))
                || is_amended
                || self.outranks(fact)
                || times.is_some_and(|(own, other)| own < other)
                || (was_sent_before && (!last.is_live() || times.is_none_or(|(a, b)| a == b)))
        } else {
            fact.is_restored || was_sent_before
        };
        if is_back { Direction::Back } else { Direction::Onward }
    }

    /// Returns whether a row has an old version that only a new send time would make the latest.
    fn is_resent(&self, fact: &Fact<'_>) -> bool {
        sequence(fact).is_none()
            && self.bodies.contains(&(fact.zip, fact.content))
            && self.last().is_some_and(|last| fact.at >= last.at)
    }

    /// Returns when a row enters the history as part of a detour.
    fn time_of(&self, fact: &Fact<'_>) -> TimeMs {
        self.last().map_or(arrival(fact), |last| last.at.max(arrival(fact)))
    }
}

impl Fact<'_> {
    /// Returns whether this can be a version from before a deletion, which only a store that has
    /// lost that deletion accepts.
    pub(crate) fn may_precede(&self, deleted_at: Option<TimeMs>) -> bool {
        let is_older = |own| modified(&own).is_none_or(|at| Some(at) < deleted_at);
        self.is_live() && received(self).is_some_and(is_older)
    }
}

fn received(fact: &Fact<'_>) -> Option<Received> {
    Some(fact.origin?.received)
}

fn sequence(fact: &Fact<'_>) -> Option<u64> {
    received(fact)?.sequence()
}

/// Returns when the store made a change. A revision starts with that time.
fn arrival(fact: &Fact<'_>) -> TimeMs {
    if fact.has_send_time { Revision(fact.revision).time().max(fact.at) } else { fact.at }
}

fn astray<'a>(fact: &Fact<'a>, row: usize, at: TimeMs) -> Step<'a> {
    let action = if fact.is_live() { Action::Upsert } else { Action::Delete };
    Step { zip: fact.zip, action, at, row, is_astray: true }
}

/// Returns the row that describes the store's state after `rows`, which must not be empty.
fn present(facts: &[Fact<'_>], rows: &[usize]) -> usize {
    let last = rows[rows.len() - 1];
    if facts[last].action == Action::Delete && !facts[last].is_restored {
        return last;
    }
    // A move or a restore can erase one ZIP under a higher revision than it has written in another.
    let mut zips = HashSet::new();
    let mut stored = rows.iter().copied().rev().filter(|row| !facts[*row].is_imported());
    stored.find(|row| zips.insert(facts[*row].zip) && facts[*row].is_live()).unwrap_or(last)
}

impl<'a> Route<'a> {
    /// Returns `None` if the listing has had no detour. `rows` are the store's, in its order.
    pub(super) fn find(facts: &[Fact<'a>], rows: &[usize], record: &Record) -> Option<Route<'a>> {
        let mut market = Market::default();
        let mut route: Option<Route<'a>> = None;
        let mut detour: Vec<Step<'a>> = Vec::new();
        let mut late: Vec<&Fact<'a>> = facts.iter().filter(|fact| fact.is_late()).collect();
        late.sort_by_key(|fact| fact.revision);
        for (place, &row) in rows.iter().enumerate() {
            let fact = &facts[row];
            if detour.is_empty() {
                market.recall(&late, record, fact);
            }
            let is_move = matches!(fact.action, Action::MovedTo(_));
            let mut direction = Direction::Onward;
            if !detour.is_empty() || (!fact.is_imported() && market.reveals_loss(fact)) {
                // The other half of a move tells where the listing goes.
                if is_move {
                    continue;
                }
                direction = market.direction(fact);
            }
            if direction == Direction::Back {
                let route = route.get_or_insert_with(|| Route::new(facts, rows, place, record));
                if detour.is_empty() {
                    route.rows.pop_if(|last| is_half_of_move(facts, *last, fact));
                }
                if !market.is_resent(fact) {
                    route.add_message(fact);
                }
                market.bodies.extend(fact.is_live().then_some((fact.zip, fact.content)));
                detour.push(astray(fact, row, market.time_of(fact)));
            } else if let Some(route) = route.as_mut().filter(|_| !detour.is_empty()) {
                route.rejoin(std::mem::take(&mut detour), row, direction, &mut market);
            } else {
                route.iter_mut().for_each(|route| route.rows.push(row));
                // An import can be newer than the store's rows, which are then no step back.
                if !fact.is_imported() {
                    market.advance(fact);
                }
            }
        }
        let mut route = route?;
        route.detours.extend((!detour.is_empty()).then_some(detour));
        Some(route)
    }

    /// Begins a route whose first detour follows `count` of the `rows`.
    fn new(facts: &[Fact<'a>], rows: &[usize], count: usize, record: &Record) -> Route<'a> {
        let last = present(facts, rows);
        Route {
            facts: facts.to_vec(),
            rows: rows[..count].to_vec(),
            // Only the replay of the messages adds the moves that a dropped row has made.
            record: Record { through: Some(u64::MAX), ..record.clone() },
            originals: Vec::new(),
            detours: Vec::new(),
            present: astray(&facts[last], last, arrival(&facts[last])),
        }
    }

    /// Treats the message of a row as a late one, because the past may lack it.
    fn add_message(&mut self, fact: &Fact<'_>) {
        let Some(origin) = fact.origin else { return };
        let content = fact.is_live().then_some(fact.content);
        self.record
            .add(origin.received, Delivery { at: arrival(fact), rule: origin.rule, content });
    }

    /// Replays `copy` in place of a row.
    fn add_copy(&mut self, row: usize, copy: Fact<'a>) {
        self.rows.push(self.facts.len());
        self.facts.push(copy);
        self.originals.push(row);
    }

    /// Ends a detour with a row.
    fn rejoin(
        &mut self,
        detour: Vec<Step<'a>>,
        row: usize,
        to: Direction,
        market: &mut Market<'a>,
    ) {
        let fact = self.facts[row];
        if to == Direction::Level {
            self.add_message(&fact);
            // The version continues under the store's revision.
            if fact.is_live() {
                let (at, reason) = (market.time_of(&fact), Reason::State);
                self.add_copy(row, Fact { at, reason, has_send_time: false, origin: None, ..fact });
            }
            return;
        }
        if detour[0].at < fact.at {
            self.detours.push(detour);
        }
        // The store deletes the listing where the detour has left it.
        let zip = market.version.filter(|_| !fact.is_live()).map_or(fact.zip, |last| last.zip);
        self.add_copy(row, Fact { zip, ..fact });
        market.advance(&Fact { zip, ..fact });
    }

    /// Inserts the detours into the market's history, and makes it end in the store's state. All
    /// steps then refer to the original rows.
    pub(super) fn finish(&self, history: History<'a>) -> History<'a> {
        let first_copy = self.facts.len() - self.originals.len();
        let mut steps = Steps::default();
        let mut detours = self.detours.iter().peekable();
        for next in history.steps.iter().map(Some).chain([None]) {
            // The market's next change ends a detour, even if the store learns of it only later.
            let is_earlier = |step: &&Step<'_>| next.is_none_or(|next| step.at < next.at);
            while let Some(detour) = detours.next_if(|detour| is_earlier(&&detour[0])) {
                for step in detour.iter().take_while(is_earlier) {
                    let is_here = steps.current().is_some_and(|current| current.zip == step.zip);
                    if step.action == Action::Upsert || is_here {
                        steps.push(*step);
                    }
                }
            }
            let Some(&next) = next else { break };
            let row = next.row.checked_sub(first_copy).map_or(next.row, |at| self.originals[at]);
            steps.push(Step { row, ..next });
        }
        let present = &self.facts[self.present.row];
        match steps.current().filter(|current| self.facts[current.row].has_body_of(present)) {
            Some(_) => steps.0.last_mut().expect("a version is current").row = self.present.row,
            None => steps.push(self.present),
        }
        History { steps: steps.0, ..history }
    }
}

/// Returns whether `row` removes a listing from its old ZIP for the sake of `upsert`.
fn is_half_of_move(facts: &[Fact<'_>], row: usize, upsert: &Fact<'_>) -> bool {
    facts.get(row).is_some_and(|fact| {
        (fact.action, fact.revision) == (Action::MovedTo(upsert.zip), upsert.revision)
    })
}
