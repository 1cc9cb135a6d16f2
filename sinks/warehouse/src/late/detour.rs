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
//! A detour that stays or is still open belongs to the history and the inventory, so the present
//! follows the store. Its steps are *astray*, and cause no events.

use std::collections::{BTreeSet, HashSet};

use platbook_protocol::internal::Received;
use platbook_protocol::{Revision, TimeMs};

use super::fact::{Action, Fact};
use super::record::{Delivery, Record};
use super::replay::History;
use crate::changes::Reason;

/// The input of a replay without the detours that are dropped.
pub(super) struct Route<'a> {
    /// The listing's rows, followed by copies that take effect when they arrived.
    pub(super) facts: Vec<Fact<'a>>,
    /// The indices of the facts to replay, in order.
    pub(super) rows: Vec<usize>,
    pub(super) record: Record,
    /// The original of each copy.
    originals: Vec<usize>,
    /// The copies that belong to a detour.
    astray: BTreeSet<usize>,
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

    fn last(&self) -> Option<&Fact<'a>> {
        self.ending.as_ref().or(self.version.as_ref())
    }

    fn is_level(&self, fact: &Fact<'_>) -> bool {
        self.last()
            .is_some_and(|last| last.has_body_of(fact) || !(last.is_live() || fact.is_live()))
    }

    /// Returns whether a row shows that the store has lost writes. A snapshot omits a listing that
    /// a replay changes meanwhile, and one that was created and deleted after the backup.
    fn reveals_loss(&self, fact: &Fact<'_>) -> bool {
        let Some(own) = received(fact).filter(|_| fact.is_live()) else { return fact.is_restored };
        let delete = self.ending.as_ref().and_then(received).filter(|it| it.upsert().is_none());
        self.messages.contains(&own)
            || delete.is_some_and(|delete| own.message.sent() < delete.message.sent())
    }

    fn direction(&self, fact: &Fact<'_>) -> Direction {
        let Some((version, last)) = self.version.as_ref().zip(self.last()) else {
            return Direction::Onward;
        };
        if self.is_level(fact) {
            return Direction::Level;
        }
        let was_sent_before = match sequence(fact).zip(sequence(last)) {
            Some((own, other)) => own < other,
            None => fact.has_send_time && fact.at < last.at,
        };
        let is_back = if fact.is_live() {
            let times = fact.modified.zip(version.modified).filter(|_| sequence(fact).is_none());
            self.bodies.contains(&(fact.zip, fact.content))
                || times.is_some_and(|(own, other)| own < other)
                || (was_sent_before && (!last.is_live() || times.is_none_or(|(a, b)| a == b)))
        } else {
            fact.is_restored || was_sent_before
        };
        if is_back { Direction::Back } else { Direction::Onward }
    }

    /// Returns whether a row of a detour has a message that the past lacks.
    fn lacks(&self, fact: &Fact<'_>) -> bool {
        let is_new = fact.is_live() && !self.bodies.contains(&(fact.zip, fact.content));
        received(fact).is_some_and(|own| !self.messages.contains(&own))
            && (is_new || self.last().is_some_and(|last| fact.at < last.at))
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

impl<'a> Route<'a> {
    /// Returns `None` if the listing has had no detour. `rows` are the store's, in its order.
    pub(super) fn find(facts: &[Fact<'a>], rows: &[usize], record: &Record) -> Option<Route<'a>> {
        let mut market = Market::default();
        let mut route: Option<Route<'a>> = None;
        let mut detour: Vec<usize> = Vec::new();
        for (place, &row) in rows.iter().enumerate() {
            let fact = &facts[row];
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
                let route = route.get_or_insert_with(|| Route::new(facts, &rows[..place], record));
                if detour.is_empty() {
                    route.rows.pop_if(|last| is_half_of_move(facts, *last, fact));
                }
                if let Some(origin) = fact.origin.filter(|_| market.lacks(fact)) {
                    // With the hash of its body, the message would pass for a repeat of the copy.
                    let delivery = Delivery { at: arrival(fact), rule: origin.rule, content: None };
                    route.record.add(origin.received, delivery);
                }
                market.bodies.extend(fact.is_live().then_some((fact.zip, fact.content)));
                detour.push(route.copy(row, market.last()));
            } else if let Some(route) = route.as_mut().filter(|_| !detour.is_empty()) {
                route.rejoin(&std::mem::take(&mut detour), row, direction, &mut market);
            } else {
                route.iter_mut().for_each(|route| route.rows.push(row));
                // An import can be newer than the store's rows, which are then no step back.
                if !fact.is_imported() {
                    market.advance(fact);
                }
            }
        }
        route.iter_mut().for_each(|route| route.keep(&detour));
        route
    }

    fn new(facts: &[Fact<'a>], rows: &[usize], record: &Record) -> Route<'a> {
        Route {
            facts: facts.to_vec(),
            rows: rows.to_vec(),
            // Only the replay of the messages adds the moves that a dropped row has made.
            record: Record { through: Some(u64::MAX), ..record.clone() },
            originals: Vec::new(),
            astray: BTreeSet::new(),
        }
    }

    /// Adds a copy of a row that takes effect on arrival, and returns its index.
    fn copy(&mut self, row: usize, last: Option<&Fact<'_>>) -> usize {
        let fact = self.facts[row];
        let at = last.map_or(arrival(&fact), |last| last.at.max(arrival(&fact)));
        let reason = Reason::State;
        self.facts.push(Fact { at, reason, has_send_time: false, origin: None, ..fact });
        self.originals.push(row);
        self.facts.len() - 1
    }

    fn keep(&mut self, detour: &[usize]) {
        self.rows.extend(detour);
        self.astray.extend(detour);
    }

    /// Ends a detour with a row.
    fn rejoin(&mut self, detour: &[usize], row: usize, to: Direction, market: &mut Market<'a>) {
        let fact = self.facts[row];
        if to == Direction::Level {
            // The version continues under the store's revision.
            if fact.is_live() {
                let copy = self.copy(row, market.last());
                self.rows.push(copy);
            }
            return;
        }
        if self.facts[detour[0]].at < fact.at {
            self.keep(detour);
        }
        self.rows.push(row);
        // The store deletes the listing where the detour has left it.
        let zip = market.version.filter(|_| !fact.is_live()).map_or(fact.zip, |last| last.zip);
        market.advance(&Fact { zip, ..fact });
    }

    /// Marks the steps that are astray, and makes all steps refer to the original rows.
    pub(super) fn finish(&self, mut history: History<'a>) -> History<'a> {
        let copies = self.astray.iter().map(|copy| &self.facts[*copy]);
        let deletions: HashSet<TimeMs> =
            copies.filter(|it| !it.is_live()).map(|it| it.at).collect();
        let mut is_next_astray = false;
        for step in history.steps.iter_mut().rev() {
            step.is_astray = match step.action {
                Action::Upsert => self.astray.contains(&step.row),
                Action::MovedTo(_) => is_next_astray,
                Action::Delete => deletions.contains(&step.at),
            };
            is_next_astray = step.is_astray;
        }
        let first_copy = self.facts.len() - self.originals.len();
        for step in history.steps.iter_mut().filter(|step| step.row >= first_copy) {
            step.row = self.originals[step.row - first_copy];
        }
        history
    }
}

/// Returns whether `row` removes a listing from its old ZIP for the sake of `upsert`.
fn is_half_of_move(facts: &[Fact<'_>], row: usize, upsert: &Fact<'_>) -> bool {
    facts.get(row).is_some_and(|fact| {
        (fact.action, fact.revision) == (Action::MovedTo(upsert.zip), upsert.revision)
    })
}
