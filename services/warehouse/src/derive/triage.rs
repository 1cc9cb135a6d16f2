//! Separates the rows that continue their listing's history from the listings that must be
//! replayed. This module performs no I/O.

use std::collections::{BTreeMap, HashMap};

use arrow_array::{RecordBatch, TimestampMicrosecondArray, UInt32Array};
use arrow_select::take::take_record_batch;
use arrow_select::zip::zip;
use platbook_protocol::TimeMs;

use super::index::Entry;
use super::partition::Rows;
use crate::changes::{CHANGED_AT, Reason};
use crate::column::{Kind, with_column};
use crate::error::WarehouseError;
use crate::keys::Keys;
use crate::late::{Fact, Record, Records, facts};
use crate::market::state::records;
use crate::month::Month;
use crate::stored::key;

/// What is known about the listings of a slice before a round.
pub(super) struct Known {
    pub(super) index: Vec<RecordBatch>,
    pub(super) records: HashMap<u128, Record>,
    /// The listings whose record has changed.
    pub(super) changed: Keys,
    /// The time of the previous round.
    pub(super) since: Option<TimeMs>,
}

pub(super) struct Triage {
    /// The rows that can be appended, by the month in which they take effect. Their `changed_at`
    /// is that time.
    pub(super) appended: Rows,
    pub(super) replayed: Keys,
    /// The ZIPs and the first partition of those listings, as far as this slice knows them.
    pub(super) seeds: Records,
    /// The earliest time of a new row of each of them.
    pub(super) earliest: HashMap<u128, TimeMs>,
}

pub(super) fn triage(rows: &Rows, known: Known) -> Result<Triage, WarehouseError> {
    let batches: Vec<(Month, &RecordBatch)> =
        rows.iter().flat_map(|(month, all)| all.iter().map(|batch| (*month, batch))).collect();
    let all = batches.iter().enumerate().flat_map(|(at, (month, rows))| facts(at, *month, rows));
    let mut all: Vec<Fact<'_>> = all.collect();
    all.sort_by_key(|fact| (fact.zip, fact.id, fact.order()));
    let mut index = records(&known.index).peekable();
    let mut triage = Triage {
        appended: Rows::new(),
        replayed: known.changed,
        seeds: Records::new(),
        earliest: HashMap::new(),
    };
    let mut kept: BTreeMap<(Month, usize), Vec<&Fact<'_>>> = BTreeMap::new();
    for facts in all.chunk_by(|a, b| (a.zip, a.id) == (b.zip, b.id)) {
        let Fact { zip, id, month, .. } = facts[0];
        while index.next_if(|row| (row.0, row.1) < (zip, id)).is_some() {}
        let stored = index.next_if(|row| (row.0, row.1) == (zip, id));
        let entry = stored.map(|(.., value)| Entry::decode(value)).transpose()?;
        // An entry from before 0.4.0 lacks the time, but is not dated after the previous round.
        let last = entry.as_ref().and_then(|entry| entry.dated.or(known.since));
        let record = known.records.get(&key(zip, id));
        let is_appended = continues(facts, last, record)
            && needs_no_join(facts, entry.as_ref())
            && !is_revived(facts, entry.as_ref(), last);
        if triage.replayed.contains(zip, id) || !is_appended {
            triage.replayed.insert(zip, id);
            let seed = triage.seeds.entry(id.to_string()).or_default();
            seed.begin_by(entry.map(|entry| entry.first_partition()));
            seed.begin_by(Some(month.start()));
            triage.earliest.extend(facts.iter().map(|f| f.at).min().map(|at| (key(zip, id), at)));
            continue;
        }
        // A late row has no effect until a record refers to it.
        for fact in facts.iter().filter(|fact| !fact.is_late()) {
            let month = if fact.has_send_time { Month::of(fact.at) } else { fact.month };
            kept.entry((month, fact.place.0)).or_default().push(fact);
        }
    }
    for (zip, id) in triage.replayed.iter() {
        triage.seeds.entry(id.to_string()).or_default().zips.insert(zip.to_string());
    }
    for ((month, batch), facts) in kept {
        triage.appended.entry(month).or_default().push(dated(batches[batch].1, &facts)?);
    }
    Ok(triage)
}

/// Returns whether a replay would merely append the `new` rows, each at its own time. No earlier
/// row takes effect after `last`.
fn continues(new: &[Fact<'_>], mut last: Option<TimeMs>, record: Option<&Record>) -> bool {
    if let Some(record) = record {
        // The record's messages can refute a deletion that was only inferred.
        let needs_record = |fact: &Fact<'_>| fact.is_late() || fact.reason == Reason::Resync;
        if new.iter().any(|fact| needs_record(fact) || Some(fact.revision) <= record.through) {
            return false;
        }
        last = last.max(record.times().max());
    }
    new.iter().filter(|fact| !fact.is_late()).all(|fact| {
        last = last.max(Some(fact.at));
        !fact.has_send_time || last == Some(fact.at)
    })
}

/// Returns whether the store's rows begin only after those of an archive.
fn needs_no_join(new: &[Fact<'_>], entry: Option<&Entry>) -> bool {
    let mut lead = entry.map(|entry| entry.lead).unwrap_or_default();
    let mut last = entry.and_then(|entry| entry.dated);
    let mut is_stored = entry.is_some_and(|entry| entry.latest.is_some());
    new.iter().filter(|fact| !fact.is_late()).all(|fact| {
        let follows = lead.advance(fact, last, is_stored);
        last = last.max(Some(fact.at));
        is_stored |= fact.reason != Reason::Import;
        follows
    })
}

/// Returns whether a restored store may have taken back a version from before a deletion. Its
/// snapshot says nothing about a listing that was created and deleted after the backup.
fn is_revived(new: &[Fact<'_>], entry: Option<&Entry>, mut last: Option<TimeMs>) -> bool {
    let mut is_gone = entry.is_some_and(Entry::is_gone);
    entry.is_some_and(|entry| entry.is_revived)
        || new.iter().filter(|fact| !fact.is_late() && fact.reason != Reason::Import).any(|fact| {
            let is_revival = is_gone && fact.may_precede(last);
            (is_gone, last) = (!fact.is_live(), last.max(Some(fact.at)));
            is_revival
        })
}

/// Selects rows, and replaces the arrival of those that have a send time.
fn dated(batch: &RecordBatch, facts: &[&Fact<'_>]) -> Result<RecordBatch, WarehouseError> {
    let indices = UInt32Array::from_iter_values(facts.iter().map(|fact| fact.place.1 as u32));
    let is_whole = facts.len() == batch.num_rows() && indices.values().is_sorted();
    let rows = if is_whole { batch.clone() } else { take_record_batch(batch, &indices)? };
    let times = facts.iter().map(|fact| fact.at.0 as i64 * 1_000);
    let times = TimestampMicrosecondArray::from_iter_values(times);
    let mask: Vec<bool> = facts.iter().map(|fact| fact.has_send_time).collect();
    let times = zip(&mask.into(), &times.with_data_type(Kind::Time.arrow()), &rows[CHANGED_AT])?;
    Ok(with_column(&rows, CHANGED_AT, times)?)
}
