//! Writes the data files for some buckets of a merge.
//!
//! The entries are sorted by ID, so that each listing can be [placed](super::place), and its bodies
//! follow the descriptions of all its versions. Only those descriptions must fit in memory. The new
//! rows are then sorted into the order of the table.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use anyhow::Context;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use object_store::path::Path;
use platbook_delta::action::Add;
use platbook_delta::scope::Scope;
use platbook_protocol::{Revision, TimeMs, codec};
use platbook_storage::Forgotten;
use serde::Serialize;

use super::Pace;
use super::area::{Area, Plan, may_have};
use super::place::{NewOp, NewRow, Placement, place};
use super::read::is_forgotten;
use super::sort::{Sorted, Sorter};
use super::staged::{self, Entry, Item, Message, Packed, StoredOp, Writer};
use super::ties::Directions;
use super::write::{Body, Output};
use crate::archive_state::Buckets;
use crate::changes::{self, BODY};
use crate::column::arrow_schema;
use crate::keys::Keys;
use crate::late::{self, Ledger, Records, Span};
use crate::month::Month;
use crate::ranges::Layout;
use crate::scan;
use crate::table::Table;

/// What follows the ID in a sort key. No ID contains these control characters.
const ITEM: u8 = 0;
const BODY_OF_ITEM: u8 = 1;
/// The number of moved listings at which their records are committed.
const MOVED_MAX: usize = 100_000;
/// The number of rows at which their bodies are read from the table.
const REPEATS_MAX: usize = 10_000;
/// The number of unordered periods at which they are joined.
const SPANS_MAX: usize = 10_000;

/// The counts of what the history does not show as the archive has it.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Doubts {
    pub(super) unordered_ties: usize,
    pub(super) ahead_of_store: usize,
}

impl Doubts {
    pub(super) fn warn(self) {
        if self.unordered_ties > 0 {
            tracing::warn!(
                count = self.unordered_ties,
                "guessed the order of versions that have the same time, because they are in \
                 different files or in an unsorted one; see warehouse_gaps"
            );
        }
        if self.ahead_of_store > 0 {
            tracing::warn!(
                count = self.ahead_of_store,
                "versions are newer than the store's latest; the history omits them until the \
                 store has them or a later one"
            );
        }
    }
}

/// What a pass has found, to be committed with its files.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) doubts: Doubts,
    /// The periods in which the order of versions is a guess.
    pub(super) unordered: Vec<Span>,
    /// The first and the last send time of the new records.
    pub(super) sent: Option<Span>,
}

pub(super) async fn run(
    changes: &Table,
    area: &Area,
    plan: &Plan,
    buckets: &Buckets,
    forgotten: &Forgotten,
) -> anyhow::Result<(Vec<Add>, Findings)> {
    let mut entries = sort_by_id(area, plan, buckets, forgotten).await?;
    let mut pass = Pass {
        changes,
        output: Output::new(Layout::of(changes)),
        kept: area.kept_writer(buckets),
        moved: Records::new(),
        repeats: Vec::new(),
        fragments: 0,
        directions: plan.staged.iter().flat_map(|it| it.directions.iter().copied()).collect(),
        now: changes.clock().wall(),
        findings: Findings::default(),
    };
    let mut listing = Listing::default();
    let mut pace = Pace::new();
    while let Some((key, value)) = entries.try_next()? {
        let (kind, id) = key.split_last().context("a sort key is empty")?;
        if id != listing.id.as_bytes() {
            let next = Listing { id: String::from_utf8(id.to_vec())?, ..Listing::default() };
            pass.finish(std::mem::replace(&mut listing, next)).await?;
        }
        if *kind == ITEM {
            listing.items.push(codec::decode_borrowed(value)?);
        } else {
            pass.place(&mut listing).await?;
            let (digest, body): (i64, Body<'_>) = codec::decode_borrowed(value)?;
            for row in listing.upserts.remove(&digest).unwrap_or_default() {
                pass.output.push(&listing.id, &row, body)?;
            }
        }
        if pace.step().await {
            tracing::info!(id = listing.id, "putting the versions in order");
        }
    }
    drop(entries);
    pass.finish(listing).await?;
    pass.read_repeats().await?;
    pass.link_moves().await?;
    pass.kept.finish().await?;
    if pass.fragments > 0 {
        tracing::warn!(count = pass.fragments, "left out fragments that would end an opt-out");
    }
    Ok((pass.output.write(changes, &plan.staged).await?, pass.findings))
}

async fn sort_by_id(
    area: &Area,
    plan: &Plan,
    buckets: &Buckets,
    forgotten: &Forgotten,
) -> anyhow::Result<Sorted> {
    let staged = (0..).zip(&plan.staged).flat_map(|(at, all)| all.paths().map(move |it| (at, it)));
    let kept = plan.kept.iter().filter(|path| may_have(path, buckets));
    let objects = staged.chain(kept.map(|path| (0, Path::from(path.as_str()))));
    let mut sorter = Sorter::default();
    let add = |source: u32, Entry { id, item, body }: Entry<'_>| {
        let is_erased = match &item {
            Item::Read(message, _) | Item::Kept(message, _) => is_forgotten(forgotten, id, message),
            Item::Row(row) => forgotten.covers(id, row.at.0),
        };
        if is_erased {
            return Ok(());
        }
        sorter.push(&[id.as_bytes(), &[ITEM]], |bytes| codec::encode_into(&item, bytes))?;
        if let Item::Read(message, _) = &item
            && let Some(content) = &message.content
        {
            let value = (content.digest, Body { source, packed: body });
            let key = [id.as_bytes(), &[BODY_OF_ITEM]];
            sorter.push(&key, |bytes| codec::encode_into(&value, bytes))?;
        }
        Ok(())
    };
    staged::visit(&*area.storage, objects, buckets, add)
        .await
        .context("cannot read the staged versions")?;
    sorter.finish()
}

#[derive(Default)]
struct Listing {
    id: String,
    items: Vec<Item>,
    is_placed: bool,
    /// The new rows that wait for their body, by its digest.
    upserts: HashMap<i64, Vec<NewRow>>,
}

/// A version that an earlier archive has repeated, and that has now become a change.
struct Repeat {
    id: String,
    row: NewRow,
    /// The partition of a row with the same body.
    month: Month,
}

struct Pass<'a> {
    changes: &'a Table,
    output: Output,
    kept: Writer,
    moved: Records,
    repeats: Vec<Repeat>,
    fragments: usize,
    directions: Directions,
    now: TimeMs,
    findings: Findings,
}

impl Pass<'_> {
    /// Decides the rows of a listing, once all its items are known.
    async fn place(&mut self, listing: &mut Listing) -> anyhow::Result<()> {
        if std::mem::replace(&mut listing.is_placed, true)
            || !listing.items.iter().any(|item| matches!(item, Item::Read(..)))
        {
            return Ok(());
        }
        let id = &listing.id;
        let Placement { rows, kept, fragments, unordered, ahead } =
            place(&listing.items, &self.directions, self.now);
        self.fragments += fragments;
        let findings = &mut self.findings;
        findings.doubts.unordered_ties += unordered.len();
        findings.doubts.ahead_of_store += ahead;
        findings.unordered.extend(unordered);
        if findings.unordered.len() >= SPANS_MAX {
            findings.unordered = late::joined(std::mem::take(&mut findings.unordered));
        }
        for item in &listing.items {
            if let Item::Read(Message { sent, .. }, _) = *item {
                let span = findings.sent.get_or_insert(Span { from: sent, until: sent });
                *span = Span { from: span.from.min(sent), until: span.until.max(sent) };
            }
        }
        for item in kept {
            self.kept.push(&Entry { id, item, body: Packed::default() }).await?;
        }
        // No row mentions a return in another ZIP. Linking all ZIPs here spares each range a search
        // of the whole archive.
        let zips = stored(&listing.items).map(|row| &row.zip);
        let zips: BTreeSet<&String> = zips.chain(rows.iter().map(|row| &row.zip)).collect();
        if let Some(first) = rows.first().filter(|_| zips.len() > 1) {
            let record = self.moved.entry(id.clone()).or_default();
            record.zips.extend(zips.into_iter().cloned());
            record.begin_by(Some(Month::of(Revision(first.revision).time()).start()));
            record.begin_by(stored(&listing.items).map(|row| row.month).min());
        }
        for row in rows {
            match row.op {
                NewOp::Upsert(digest) => listing.upserts.entry(digest).or_default().push(row),
                NewOp::Delete | NewOp::MovedTo(_) => self.output.push(id, &row, Body::default())?,
            }
        }
        Ok(())
    }

    async fn finish(&mut self, mut listing: Listing) -> anyhow::Result<()> {
        self.place(&mut listing).await?;
        for (digest, rows) in listing.upserts {
            // Without such a row, the version has been forgotten.
            let original = stored(&listing.items).find(|row| row.op == StoredOp::Upsert(digest));
            let Some(month) = original.map(|row| Month::of(row.month)) else { continue };
            let id = &listing.id;
            self.repeats.extend(rows.into_iter().map(|row| Repeat { id: id.clone(), row, month }));
        }
        if self.repeats.len() >= REPEATS_MAX {
            self.read_repeats().await?;
        }
        if self.moved.len() >= MOVED_MAX {
            self.link_moves().await?;
        }
        Ok(())
    }

    /// Adds the rows whose bodies only the table has.
    async fn read_repeats(&mut self) -> anyhow::Result<()> {
        if self.repeats.is_empty() {
            return Ok(());
        }
        let mut months: BTreeMap<Month, Keys> = BTreeMap::new();
        let mut wanted: HashMap<(String, i64), Vec<NewRow>> = HashMap::new();
        for Repeat { id, row, month } in self.repeats.drain(..) {
            months.entry(month).or_default().insert(&row.zip, &id);
            if let NewOp::Upsert(digest) = row.op {
                wanted.entry((id, digest)).or_default().push(row);
            }
        }
        let months: BTreeMap<_, _> =
            months.into_iter().map(|(at, it)| (at, Arc::new(it))).collect();
        let table = self.changes.sibling(changes::TABLE, Scope::files(|_| true)).await?;
        let columns = changes::columns().filter(|it| ["id", "digest", BODY].contains(&it.name));
        let schema = arrow_schema(columns);
        for (month, file) in table.files() {
            let Some(keys) = months.get(&month.unwrap_or(Month::of(TimeMs(0)))) else { continue };
            for batch in scan::listings(&table, file, schema.clone(), keys).await? {
                let [ids, bodies] = ["id", BODY].map(|name| batch[name].as_string::<i32>());
                for (at, digest) in batch["digest"].as_primitive::<Int64Type>().iter().enumerate() {
                    let id = ids.value(at);
                    let bytes = bodies.value(at).as_bytes();
                    let packed = Packed { length: bytes.len() as u32, bytes };
                    let rows = digest.and_then(|digest| wanted.remove(&(id.to_string(), digest)));
                    for row in rows.unwrap_or_default() {
                        self.output.push(id, &row, Body { source: 0, packed })?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Links the ZIPs of each listing, so that their ranges can be derived in any order.
    async fn link_moves(&mut self) -> anyhow::Result<()> {
        let moved = std::mem::take(&mut self.moved);
        if !moved.is_empty() {
            let mut ledger = Ledger::open(self.changes).await?;
            let files = ledger.write_records(&moved, &Layout::of(self.changes), true).await?;
            ledger.replace(&[], files).await?;
        }
        Ok(())
    }
}

fn stored(items: &[Item]) -> impl Iterator<Item = &staged::Stored> {
    items.iter().filter_map(Item::row)
}
