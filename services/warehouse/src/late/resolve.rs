//! Decides what the reports about one listing add to its rows and to its record. This module
//! performs no I/O.
//!
//! A late row gets a revision below those of all later steps. Every late version is followed by a
//! row in its own ZIP, if necessary a late deletion or move, so it never has the highest revision.

use std::collections::{BTreeSet, HashSet};

use platbook_protocol::late::{Origin, Received};
use platbook_protocol::register::Message;
use platbook_protocol::{Revision, TimeMs};

use super::fact::{Action, Fact, Terms};
use super::record::{Delivery, Record, Report};
use super::replay::{Step, replay};
use super::unplaced::Span;
use crate::changes::{Op, Reason, Row, digest};
use crate::listing::Interpreter;
use crate::month::Month;
use crate::origin::effective_at;

/// How long reports wait for a write that the store has decided but not completed.
const WAIT_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// The distance below its successor at which a late row is placed, which leaves room for more.
const REVISION_GAP: u64 = 1 << 10;
/// The store counts up from the start of a millisecond. Late rows use the upper half of the
/// counter, so they do not collide with a row that has yet to arrive.
const UPPER_HALF: u64 = 1 << 15;

#[derive(Debug)]
pub(crate) struct Resolution<'a> {
    pub(crate) rows: Vec<Row<'a>>,
    /// The new record, unless the reports have only repeated what was known.
    pub(crate) record: Option<Record>,
    pub(crate) changes_history: bool,
    /// The periods of the versions that have turned out to have no known place.
    pub(crate) unplaced: Vec<Span>,
}

/// Returns `None` if the reports must wait for rows. `known` must have the ZIPs of the reports,
/// and `stored` every change that the store had at `caught_up_at`.
pub(crate) fn resolve<'a>(
    stored: &[Fact<'a>],
    known: &Record,
    reports: &'a [Report],
    caught_up_at: TimeMs,
    interpreter: &Interpreter,
) -> Option<Resolution<'a>> {
    let reported = reports.iter().map(|report| report.messages.revision.0).max()?;
    let read_at = reports.iter().map(|report| report.read_at).max()?;
    let arrived = reports.iter().map(|report| report.at).max()?;
    let from_store = stored.iter().filter(|fact| !fact.is_late() && fact.reason != Reason::Import);
    let revisions = from_store.clone().map(|fact| fact.revision);
    // A restored tombstone has no revision. All its rows come from the replaced cluster.
    let reached =
        if reported == 0 { revisions.max() } else { revisions.filter(|at| *at >= reported).min() };
    // A report can overtake rows, and would then store their versions a second time. The rows of
    // one ZIP arrive in order, so the latest one vouches for the others.
    if read_at > caught_up_at && (reached.is_none() || known.zips.len() > 1) {
        return None;
    }
    let origins: HashSet<Received> = from_store.filter_map(|f| Some(f.origin?.received)).collect();
    let mut record = known.clone();
    record.through = record.through.max(Some(reached.unwrap_or(reported)));
    let mut facts = stored.to_vec();
    let mut bodies = Vec::new();
    for report in reports {
        let content = report.body.as_deref().map(digest);
        let withheld = report.messages.withheld.iter().map(|message| (*message, None));
        for (message, content) in withheld.chain(report.messages.late.map(|late| (late, content))) {
            if !origins.contains(&message) {
                record.add(message, Delivery { at: report.at, rule: report.rule, content });
            }
        }
        if let Some((fact, body)) = candidate(report, interpreter) {
            facts.push(fact);
            bodies.push(body);
        }
    }
    let mut history = replay(&facts, &record);
    let lacks_row = history.is_incomplete && reached.is_none();
    if lacks_row && reported != 0 && read_at.0 + WAIT_MS_MAX > caught_up_at.0 {
        return None;
    }
    let before = replay(stored, known);
    let placement = std::mem::take(&mut history.placement);
    let unplaced =
        placement.unplaced.iter().filter(|(one, _)| !before.placement.unplaced.contains_key(one));
    let mut unplaced: Vec<Span> = unplaced.map(|(_, span)| *span).collect();
    // No write is to come. The versions have lost to a restored tombstone, whose time is unknown.
    if lacks_row && reported == 0 {
        let start = |fact: &Fact<'_>| effective_at(fact.modified.unwrap_or(fact.at), arrived);
        let starts = history.steps.iter().map(|step| start(&facts[step.row]).min(step.at));
        unplaced.extend(starts.min().map(|from| Span { from, until: arrived }));
    }
    // A loser never wins a later replay. If its body is dropped, the record does not need it
    // either, and must not grow with each load of an old export.
    let count = record.messages.len();
    for message in placement.repeats.iter().chain(placement.unplaced.keys()) {
        let had_body = record.messages.get(message).is_some_and(|one| one.content.is_some());
        if had_body && !known.messages.contains_key(message) {
            record.messages.remove(message);
        }
    }
    if record.messages.len() < count {
        history = replay(&facts, &record);
    }
    let changes_history = !before.steps.iter().map(outline).eq(history.steps.iter().map(outline));
    let rows = missing_rows(&facts, &bodies, &history.steps, arrived);
    record.begin_by(Some(Month::of(arrived).start()));
    let is_news = changes_history || reached.is_none() || record.messages != known.messages;
    Some(Resolution { rows, record: is_news.then_some(record), changes_history, unplaced })
}

/// Drops the row of a step that has no version.
fn outline<'a>(step: &Step<'a>) -> Step<'a> {
    Step { row: if step.action == Action::Upsert { step.row } else { 0 }, ..*step }
}

/// Describes the row that a report's body would become.
fn candidate<'a>(report: &'a Report, interpreter: &Interpreter) -> Option<(Fact<'a>, &'a [u8])> {
    let body = report.body.as_deref()?;
    let received = report.messages.late.as_ref()?;
    let Message::Upsert(upsert) = &received.message else { return None };
    let fact = Fact {
        place: (0, 0),
        zip: upsert.zip.as_str(),
        id: &report.id,
        // The replay prefers the lowest revision, and so any stored row with this body.
        revision: u64::MAX,
        month: Month::of(report.at),
        action: Action::Upsert,
        reason: Reason::Late,
        at: report.at,
        has_send_time: true,
        origin: Some(Origin { received: *received, rule: report.rule }),
        sequence: received.sequence(),
        is_restored: false,
        content: digest(body),
        modified: interpreter.modified_at(body),
        terms: Terms::of(body),
    };
    Some((fact, body))
}

/// Returns the revision of the stored row that represents each step, if there is one.
fn stored_revisions(stored: &[Fact<'_>], steps: &[Step<'_>]) -> Vec<Option<u64>> {
    let version = |step: &Step<'_>| stored.get(step.row).filter(|_| step.action == Action::Upsert);
    let mut revisions: Vec<_> = steps.iter().map(|step| Some(version(step)?.revision)).collect();
    let mut endings: Vec<&Fact<'_>> = stored.iter().filter(|fact| !fact.is_live()).collect();
    // A deletion that has only got a new time keeps its row. An assumed one does not, because its
    // revision leaves no room for versions after the import.
    for is_exact in [true, false] {
        for (step, revision) in steps.iter().zip(&mut revisions).filter(|(_, it)| it.is_none()) {
            let found = endings.iter().position(|fact| {
                (fact.zip, fact.action) == (step.zip, step.action)
                    && (fact.at == step.at || (!is_exact && fact.assumed_since(stored).is_none()))
            });
            *revision = found.map(|index| endings.remove(index).revision);
        }
    }
    revisions
}

/// Returns a row for each step that has none. The last of the `facts` describe the new `bodies`.
fn missing_rows<'a>(
    facts: &[Fact<'a>],
    bodies: &[&'a [u8]],
    steps: &[Step<'a>],
    arrived: TimeMs,
) -> Vec<Row<'a>> {
    let stored = &facts[..facts.len() - bodies.len()];
    let revisions = stored_revisions(stored, steps);
    let mut taken: BTreeSet<u64> = stored.iter().map(|fact| fact.revision).collect();
    let mut placed = BTreeSet::new();
    // The store's future decisions have higher revisions than this.
    let mut ceiling = Revision::at(arrived).0;
    let mut rows = Vec::new();
    for (index, step) in steps.iter().enumerate().rev() {
        if let Some(revision) = revisions[index] {
            ceiling = ceiling.min(revision);
            continue;
        }
        let fact = &facts[step.row];
        let (op, origin) = match step.action {
            Action::Upsert if !placed.insert(step.row) => continue,
            Action::Upsert => (Op::Upsert(bodies[step.row - stored.len()]), fact.origin),
            Action::Delete => (Op::Delete, None),
            Action::MovedTo(zip) => (Op::MovedTo(zip), None),
        };
        ceiling = free_revision(ceiling, &taken);
        taken.insert(ceiling);
        rows.push(Row {
            zip: step.zip,
            id: fact.id,
            revision: ceiling,
            changed_at: arrived,
            op,
            reason: Reason::Late,
            shard: None,
            seq: None,
            before: None,
            effective_at: Some(step.at.min(arrived)),
            origin,
        });
    }
    rows
}

/// Returns an unused revision below `ceiling`, and if possible above all others that are below it.
fn free_revision(ceiling: u64, taken: &BTreeSet<u64>) -> u64 {
    let floor = taken.range(..ceiling).next_back().copied().unwrap_or(0);
    let wanted = ceiling.saturating_sub(((ceiling - floor) / 2).clamp(1, REVISION_GAP));
    (0..=wanted).rev().find(|at| at & UPPER_HALF != 0 && !taken.contains(at)).unwrap_or(0)
}
