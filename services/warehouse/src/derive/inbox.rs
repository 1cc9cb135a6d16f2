//! Turns the late reports of a range into rows and records.
//!
//! | If the process dies after | Then |
//! |---|---|
//! | committing the rows | no record uses them yet, and the next attempt finds and reuses them |
//! | committing the records | the same commit has removed the reports |

use std::collections::{BTreeMap, HashSet};

use platbook_delta::action::{Action, Add, Domain};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::{Slot, SlotRange, TimeMs};
use platbook_storage::Forgotten;
use tokio::task::spawn_blocking;

use super::{fetch, orphans};
use crate::changes::{self, Row, encode};
use crate::column::arrow_schema;
use crate::error::WarehouseError;
use crate::file::Encoded;
use crate::late::{self, FACT_COLUMNS, Fact, Ledger, Records, Report, Resolution, Span};
use crate::listing::Interpreter;
use crate::month::Month;
use crate::pending::ROW_BYTES;
use crate::ranges::{self, Layout};
use crate::table::{Committed, Table};

/// Domain key of `listing_changes` whose value changes whenever a range gets late rows.
const FENCE: &str = "platbook.late";
/// The size at which no more reports are added to those that are resolved together.
const BATCH_BYTES: usize = 128 << 20;

/// Reports by listing ID.
type Reports = BTreeMap<String, Vec<Report>>;

/// Returns an action that makes concurrent attempts to add late rows to a range start again.
pub(crate) fn fence(range: SlotRange) -> Action {
    Action::DomainMetadata(Domain {
        domain: ranges::domain(FENCE, range),
        configuration: format!("{:016x}", rand::random::<u64>()),
        removed: false,
    })
}

pub(crate) fn fences(table: &Snapshot, slots: &[SlotRange]) -> Vec<String> {
    let all = table.domains.iter().filter(|(key, _)| key.starts_with(FENCE));
    all.filter(|(key, _)| ranges::touches(key, slots)).map(|(_, value)| value.clone()).collect()
}

/// Resolves the reports in the files that start in `slots`, as far as their rows have arrived.
pub(super) async fn resolve(header: &Table, slots: SlotRange) -> Result<(), WarehouseError> {
    let mut ledger = Ledger::open(header).await?;
    let mut inbox = ledger.inbox(slots);
    while !inbox.is_empty() {
        let mut reports = Vec::new();
        let mut bytes = 0;
        let mut count = 0;
        while count < inbox.len() && bytes < BATCH_BYTES {
            for report in ledger.reports(&inbox[count]).await? {
                bytes += ROW_BYTES + report.body.as_ref().map_or(0, Vec::len);
                reports.push(report);
            }
            count += 1;
        }
        if attempt(header, &mut ledger, &inbox[..count], reports).await? == Committed::Done {
            inbox.drain(..count);
        }
        ledger.table.refresh().await?;
        inbox.retain(|file| ledger.table.snapshot().files.contains_key(&file.path));
    }
    orphans::link(header, &mut ledger, slots).await?;
    ledger.compact(slots).await
}

async fn attempt(
    header: &Table,
    ledger: &mut Ledger,
    files: &[Add],
    mut all: Vec<Report>,
) -> Result<Committed, WarehouseError> {
    let count = all.len();
    orphans::locate(header, ledger, &mut all).await?;
    let mut known = Records::new();
    for report in &all {
        known.entry(report.id.clone()).or_default().zips.extend(report.zips());
    }
    ledger.complete(&mut known).await?;
    // Opened after the ledger, so that it has the rows up to the time at which that is caught up.
    let slots = fetch::slots(header, &known);
    let mut changes = header.sibling(changes::TABLE, ranges::scope(&slots)).await?;
    // Read after the fences, which `forget` changes once it has saved its record.
    let mut forgotten = Forgotten::default();
    forgotten.load(&**header.storage()).await?;
    let interpreter = Interpreter::of(&changes)?;
    let mut reports = Reports::new();
    for report in all.into_iter().filter_map(|one| one.without_forgotten(&forgotten, &interpreter))
    {
        reports.entry(report.id.clone()).or_default().push(report);
    }
    fetch::locate(&changes, &mut known).await?;
    let schema = arrow_schema(changes::columns().filter(|one| FACT_COLUMNS.contains(&one.name)));
    let rows = fetch::rows(&changes, &known, &schema, |_| true).await?;
    let layout = Layout::of(&changes);
    let batch = Batch {
        reports,
        known,
        caught_up_at: ledger.caught_up_at().unwrap_or(TimeMs(0)),
        interpreter,
        forgotten,
        layout: layout.clone(),
    };
    let outcome = spawn_blocking(move || batch.decide(late::facts_by_id(&rows))).await??;
    if outcome.waiting.len() == count {
        return Ok(Committed::Done);
    }
    let first = slots.iter().copied().min_by_key(|range| range.first);
    let unplaced =
        first.and_then(|range| late::record_unplaced(changes.snapshot(), range, &outcome.unplaced));
    if !outcome.files.is_empty() || unplaced.is_some() {
        let mut actions: Vec<Action> = slots.iter().copied().map(fence).chain(unplaced).collect();
        for (month, range, file) in outcome.files {
            actions.push(Action::Add(changes.write_in(month, range, false, file).await?));
        }
        let before = fences(changes.snapshot(), &slots);
        let is_alone = |table: &Snapshot| fences(table, &slots) == before;
        if changes.commit("WRITE", &actions, is_alone).await? == Committed::Outdated {
            return Ok(Committed::Outdated);
        }
    }
    let mut new = ledger.write_reports(&outcome.waiting, &layout).await?;
    new.extend(ledger.write_records(&outcome.corrected, &layout, true).await?);
    new.extend(ledger.write_records(&outcome.unaffected, &layout, false).await?);
    ledger.replace(files, new).await
}

struct Batch {
    reports: Reports,
    known: Records,
    caught_up_at: TimeMs,
    interpreter: Interpreter,
    forgotten: Forgotten,
    layout: Layout,
}

#[derive(Default)]
struct Outcome {
    files: Vec<(Month, SlotRange, Encoded)>,
    corrected: Records,
    /// Records with messages that change nothing now, but may after a further late one.
    unaffected: Records,
    waiting: Vec<Report>,
    unplaced: Vec<Span>,
}

impl Batch {
    fn decide(
        mut self,
        mut facts: BTreeMap<&str, Vec<Fact<'_>>>,
    ) -> Result<Outcome, WarehouseError> {
        let archived = facts
            .iter_mut()
            .filter_map(|(id, facts)| (!late::split_archive(facts).is_empty()).then_some(*id));
        let archived: HashSet<&str> = archived.collect();
        let facts_of = |id: &str| facts.get(id).map_or(&[][..], Vec::as_slice);
        for (id, reports) in &mut self.reports {
            if self.forgotten.get(id).is_some() {
                reports
                    .iter_mut()
                    .for_each(|one| one.drop_undated(facts_of(id), &self.interpreter));
                reports.retain(|one| !one.is_empty());
            }
            reports.sort_by_key(|one| one.read_at);
        }
        let mut outcome = Outcome::default();
        let mut files: BTreeMap<(Month, Slot), Vec<Row<'_>>> = BTreeMap::new();
        for (id, reports) in &self.reports {
            let facts = facts_of(id);
            // A steady stream of new reports must not hold back the older ones.
            let settled = reports.partition_point(|report| report.read_at <= self.caught_up_at);
            let resolved = [reports.len(), settled].into_iter().find_map(|count| {
                let (known, reports) = (&self.known[id], &reports[..count]);
                Some((
                    count,
                    late::resolve(facts, known, reports, self.caught_up_at, &self.interpreter)?,
                ))
            });
            let (count, resolution) = resolved.unzip();
            outcome.waiting.extend_from_slice(&reports[count.unwrap_or(0)..]);
            let Some(Resolution { rows, record, changes_history, unplaced }) = resolution else {
                continue;
            };
            // An old export can have millions of them, so only the first is named.
            if outcome.unplaced.is_empty() && !unplaced.is_empty() {
                tracing::warn!(
                    id,
                    "a version has no known place in the history; see warehouse_gaps"
                );
            }
            outcome.unplaced.extend(unplaced);
            // A message that changes nothing in the store can still end an archived version.
            let changes_history = changes_history || archived.contains(id.as_str());
            let records =
                if changes_history { &mut outcome.corrected } else { &mut outcome.unaffected };
            records.extend(record.map(|record| (id.clone(), record)));
            for row in rows {
                let range = self.layout.range_of(Slot::of(row.zip.as_bytes()));
                files.entry((Month::of(row.changed_at), range.first)).or_default().push(row);
            }
        }
        for ((month, slot), rows) in files {
            let file = encode(rows, &self.interpreter)?;
            outcome.files.push((month, self.layout.range_of(slot), file));
        }
        Ok(outcome)
    }
}
