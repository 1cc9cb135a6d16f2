//! Replays the listings of a slice whose history cannot simply be continued.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::SchemaRef;
use arrow_select::interleave::interleave_record_batch;
use platbook_protocol::{SlotRange, TimeMs};
use tokio::task::spawn_blocking;

use super::fetch;
use super::partition::Rows;
use super::triage::{Known, Triage, triage};
use crate::changes::{self, CHANGED_AT};
use crate::column::{BatchBuilder, Column, Kind, Value, arrow_schema, with_column};
use crate::corrections::correction_columns;
use crate::error::WarehouseError;
use crate::history;
use crate::keys::Keys;
use crate::late::{self, Action, FACT_COLUMNS, Fact, Ledger, Record, Step};
use crate::market::{self, Life, Lives, Period};
use crate::month::Month;
use crate::ranges::{self, has_zip};
use crate::scan::ZipRange;
use crate::stored::key;
use crate::table::Table;

/// A local day can belong to another month than its instants do in UTC.
const ZONE_MARGIN_MS: u64 = 24 * 60 * 60 * 1_000;

/// The complete history of some listings, which replaces what was derived for them.
pub(super) struct Corrections {
    pub(super) listings: Arc<Keys>,
    pub(super) lives: Lives,
    /// The listings that can have old or new derived rows in each month.
    pub(super) months: BTreeMap<Month, Arc<Keys>>,
    /// The rows of `listing_corrections`.
    pub(super) summary: RecordBatch,
    /// The listings that have left a ZIP without a row that says so.
    pub(super) departed: Arc<Keys>,
}

/// The sources of a round's corrections.
pub(super) struct Corrector<'a> {
    changes: &'a Table,
    range: SlotRange,
    ledger: Ledger,
    /// The listings whose record has changed since the previous round.
    pub(super) changed: Keys,
    /// The other ranges from which listings have moved, and their files.
    foreign: Option<(Vec<SlotRange>, Table)>,
}

impl<'a> Corrector<'a> {
    pub(super) fn new(changes: &'a Table, range: SlotRange, ledger: Ledger, changed: Keys) -> Self {
        Corrector { changes, range, ledger, changed, foreign: None }
    }

    /// Divides the new `rows` of a slice into those that can be appended, and corrections.
    pub(super) async fn prepare(
        &mut self,
        zips: &ZipRange,
        rows: Rows,
        index: Vec<RecordBatch>,
        period: &Period,
    ) -> Result<(Rows, Corrections), WarehouseError> {
        let since = period.since;
        let mut known = Known { index, records: HashMap::new(), changed: Keys::default(), since };
        let add = |zip: &str, id: &str, record: Record| {
            if since.is_none() || self.changed.contains(zip, id) {
                known.changed.insert(zip, id);
            }
            known.records.entry(key(zip, id)).or_default().merge(record);
        };
        self.ledger.visit(self.range, Some(zips), add).await?;
        let mut triage = spawn_blocking(move || triage(&rows, known)).await??;
        let facts = changes::columns().filter(|column| {
            FACT_COLUMNS.contains(&column.name)
                && history::columns_of_changes().all(|other| other != *column)
        });
        let schema = arrow_schema(history::columns_of_changes().chain(facts));
        let mut stored = Vec::new();
        if !triage.seeds.is_empty() {
            self.ledger.complete(&mut triage.seeds).await?;
            stored = self.read(&triage, &schema).await?;
        }
        let appended = std::mem::take(&mut triage.appended);
        let period = period.clone();
        Ok((appended, spawn_blocking(move || replay(triage, &stored, schema, &period)).await??))
    }

    async fn read(
        &mut self,
        Triage { seeds, .. }: &Triage,
        schema: &SchemaRef,
    ) -> Result<Vec<(Month, RecordBatch)>, WarehouseError> {
        let range = self.range;
        let mut rows = fetch::rows(self.changes, seeds, schema, |zip| has_zip(range, zip)).await?;
        let open = self.foreign.as_ref().map_or(&[][..], |(slots, _)| slots);
        let mut slots = fetch::slots(self.changes, seeds);
        slots.retain(|slots| ranges::hull(*slots, range) != range && !open.contains(slots));
        if !slots.is_empty() {
            // This version may be newer. The rounds of those ranges announce their rows anyway.
            slots.extend(open);
            let table = self.changes.sibling(changes::TABLE, ranges::scope(&slots)).await?;
            self.foreign = Some((slots, table));
        }
        if let Some((_, table)) = &self.foreign {
            rows.extend(fetch::rows(table, seeds, schema, |zip| !has_zip(range, zip)).await?);
        }
        Ok(rows)
    }
}

fn replay(
    triage: Triage,
    stored: &[(Month, RecordBatch)],
    schema: SchemaRef,
    period: &Period,
) -> Result<Corrections, WarehouseError> {
    let mut steps = Steps::default();
    let mut lives = Vec::new();
    let mut astray = BTreeSet::new();
    let mut months: BTreeMap<Month, Keys> = BTreeMap::new();
    let mut corrected = BTreeMap::new();
    let mut departed = Keys::default();
    let last_month = Month::of(TimeMs(period.now.0 + ZONE_MARGIN_MS));
    for (id, mut facts) in late::facts_by_id(stored) {
        let record = &triage.seeds[id];
        let history = late::join(&mut facts, record);
        let start = steps.places.len();
        astray.extend((start..).zip(&history.steps).filter(|it| it.1.is_astray).map(|it| it.0));
        history.steps.iter().for_each(|step| steps.push(step, &facts[step.row]));
        let times = |is_wanted: &dyn Fn(&Fact<'_>) -> bool| {
            let rows = facts.iter().filter(|it| is_wanted(it)).map(|it| it.at);
            rows.chain(record.times()).chain(history.placement.earliest).min()
        };
        let first = times(&|_| true).unwrap_or(period.now);
        for zip in record.zips.iter().filter(|zip| triage.replayed.contains(zip, id)) {
            let own = facts.iter().filter(|fact| fact.zip == zip);
            let Some(revision) = own.clone().map(|fact| fact.revision).max() else { continue };
            let is_move = |action: Action<'_>| matches!(action, Action::MovedTo(_));
            let has_left = history.steps.windows(2).any(|it| it[0].zip == zip && it[1].zip != zip);
            if has_left && !own.clone().any(|fact| is_move(fact.action)) {
                departed.insert(zip, id);
            }
            if history.is_corrected {
                let from_store = own.filter(|fact| !fact.is_late()).map(|fact| fact.revision);
                corrected.insert((zip, id), from_store.max().unwrap_or(revision));
            }
            let new = triage.earliest.get(&key(zip, id)).copied();
            lives.push(Life {
                zip: zip.clone(),
                id: id.to_string(),
                steps: start..steps.places.len(),
                differs_from: times(&|fact| fact.has_send_time).into_iter().chain(new).min(),
                earliest: times(&|fact| fact.zip == zip).unwrap_or(first),
            });
            let mut month = Month::of(TimeMs(first.0.saturating_sub(ZONE_MARGIN_MS)));
            while month <= last_month {
                months.entry(month).or_default().insert(zip, id);
                month = month.next();
            }
        }
    }
    for (zip, id, month) in stored.iter().flat_map(|(_, rows)| market::stated_months(rows, period))
    {
        if month <= last_month && triage.replayed.contains(zip, id) {
            months.entry(month).or_default().insert(zip, id);
        }
    }
    let mut summary = BatchBuilder::new(correction_columns(), corrected.len());
    for ((zip, id), revision) in corrected {
        summary.extend([Value::Text(zip), Value::Text(id), Value::long(Some(revision))]);
    }
    Ok(Corrections {
        listings: Arc::new(triage.replayed),
        lives: Lives { steps: steps.finish(stored, schema)?, astray, lives },
        months: months.into_iter().map(|(month, keys)| (month, Arc::new(keys))).collect(),
        summary: summary.finish()?,
        departed: Arc::new(departed),
    })
}

/// The columns in which a step can differ from the row that it refers to.
const STEP_COLUMNS: [Column; 3] = [
    Column::new(CHANGED_AT, Kind::Time),
    Column::new("op", Kind::Text),
    Column::new("moved_to", Kind::Text),
];

/// Converts steps to the rows that prompt delivery would have written.
struct Steps {
    places: Vec<(usize, usize)>,
    columns: BatchBuilder,
}

impl Default for Steps {
    fn default() -> Steps {
        Steps { places: Vec::new(), columns: BatchBuilder::new(STEP_COLUMNS.into_iter(), 0) }
    }
}

impl Steps {
    fn push(&mut self, step: &Step<'_>, row: &Fact<'_>) {
        let (op, moved_to) = match step.action {
            Action::Upsert => ("upsert", None),
            Action::Delete => ("delete", None),
            Action::MovedTo(zip) => ("moved", Some(zip)),
        };
        self.places.push(row.place);
        self.columns.extend([Value::Time(step.at.0), Value::Text(op), Value::text(moved_to)]);
    }

    fn finish(
        self,
        stored: &[(Month, RecordBatch)],
        schema: SchemaRef,
    ) -> Result<RecordBatch, WarehouseError> {
        if self.places.is_empty() {
            return Ok(RecordBatch::new_empty(schema));
        }
        let batches: Vec<&RecordBatch> = stored.iter().map(|(_, batch)| batch).collect();
        let mut rows = interleave_record_batch(&batches, &self.places)?;
        let columns = self.columns.finish()?;
        for Column { name, .. } in STEP_COLUMNS {
            rows = with_column(&rows, name, ArrayRef::clone(&columns[name]))?;
        }
        Ok(rows)
    }
}
