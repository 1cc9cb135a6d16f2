//! The durable state: one redb file that can always be rebuilt from the store.
//!
//! Rows and the resume token are committed together. A new snapshot starts a new epoch: its rows
//! replace those of earlier epochs whatever their revisions, and its end removes the remainder.

mod flags;
mod places;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

use anyhow::{Context, Result, ensure};
use platbook_protocol::Revision;
use platbook_runtime::verify::Version;
use platbook_valuation::BlockId;
use redb::{ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};

pub(crate) use self::flags::StoredFlag;
use self::places::Counts;
use crate::row::{Key, Row, Source, Update, key, write_hash};

/// Format 2 has the encoding of format 1, with other address hashes and with homes placed by ZIP.
/// Format 3 adds leases and the times of flags, and extends each row when it is next written.
/// Format 4 adds the flags themselves, their ledger and the index of places.
const FORMAT: u32 = 4;
const CACHE_BYTES: usize = 16 << 20;

/// The epoch, revision, liveness and row key (or 0) of a listing. Deletes are kept, because changes
/// from different shards arrive in any order.
type Entry = (u32, u64, bool, Key);

const POSITION: TableDefinition<'_, (), &[u8]> = TableDefinition::new("position");
const LISTINGS: TableDefinition<'_, &str, Entry> = TableDefinition::new("listings");
const ROWS: TableDefinition<'_, Key, &[u8]> = TableDefinition::new("rows");

/// The position in the change stream, stored as JSON.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Position {
    format: u32,
    pub(crate) token: Option<String>,
    pub(crate) epoch: u32,
    /// The number of commits that changed rows.
    pub(crate) edits: u64,
    /// Whether the snapshot of this epoch has ended.
    pub(crate) is_complete: bool,
    /// The fingerprint of the field mapping with which the rows were read.
    pub(crate) mapping: u64,
    pub(crate) listings: u64,
}

impl Position {
    pub(crate) fn begin_snapshot(&mut self) {
        self.token = None;
        self.epoch += 1;
        self.is_complete = false;
        self.mapping = platbook_listing::mapping().fingerprint();
    }
}

/// A committed version of one listing, whose row may be unchanged.
pub(crate) struct Replacement {
    /// The [`write_hash`] of an upsert.
    pub(crate) write: Option<u64>,
    pub(crate) old: Option<Row>,
    pub(crate) new: Option<Row>,
    /// The time of the write, in Unix milliseconds.
    pub(crate) at: u64,
}

pub(crate) struct Database {
    path: PathBuf,
    /// `None` after a failed attempt to reopen the file.
    file: RwLock<Option<redb::Database>>,
}

fn decode(bytes: &[u8]) -> Result<Row> {
    Row::decode(bytes).context("corrupt row; delete the data directory to rebuild it")
}

fn version((_, revision, is_live, _): Entry) -> Version {
    Version { revision: Revision(revision), is_live }
}

fn position(table: &impl ReadableTable<(), &'static [u8]>) -> Result<Position> {
    let Some(stored) = table.get(())? else { return Ok(Position::default()) };
    Ok(serde_json::from_slice(stored.value())?)
}

impl Database {
    /// Opens or creates the database and locks it against other processes.
    pub(crate) fn open(dir: &Path) -> Result<Database> {
        std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let database = Database { path: dir.join("comps.redb"), file: RwLock::default() };
        database.reopen()?;
        database.write(|write| {
            let mut positions = write.open_table(POSITION)?;
            let stored = position(&positions)?;
            let found = stored.format;
            ensure!(
                found <= FORMAT,
                "{} has the newer format {found}; upgrade Platbook, or delete it to rebuild",
                database.path.display()
            );
            write.open_table(LISTINGS)?;
            write.open_table(ROWS)?;
            flags::create(write)?;
            if found < FORMAT {
                places::build(write)?;
            }
            // Imported sales are written in the new format before the first commit.
            let upgraded = serde_json::to_vec(&Position { format: FORMAT, ..stored })?;
            positions.insert((), upgraded.as_slice())?;
            Ok(())
        })?;
        Ok(database)
    }

    /// Closes and opens the file, which redb requires after an I/O error.
    pub(crate) fn reopen(&self) -> Result<()> {
        let mut file = self.file.write().unwrap_or_else(PoisonError::into_inner);
        *file = None;
        let opened = redb::Database::builder().set_cache_size(CACHE_BYTES).create(&self.path);
        let remedy = match opened {
            Err(redb::DatabaseError::DatabaseAlreadyOpen) => "each replica needs its own --data",
            _ => "if it is corrupt, delete it to rebuild",
        };
        *file = Some(
            opened.with_context(|| format!("cannot open {} ({remedy})", self.path.display()))?,
        );
        Ok(())
    }

    fn read<T>(&self, work: impl FnOnce(&redb::ReadTransaction) -> Result<T>) -> Result<T> {
        let file = self.file.read().unwrap_or_else(PoisonError::into_inner);
        work(&file.as_ref().context("the database is closed")?.begin_read()?)
    }

    fn write<T>(&self, work: impl FnOnce(&WriteTransaction) -> Result<T>) -> Result<T> {
        let file = self.file.read().unwrap_or_else(PoisonError::into_inner);
        let mut write = file.as_ref().context("the database is closed")?.begin_write()?;
        // Otherwise the start after a crash would read the whole file.
        write.set_quick_repair(true);
        let result = work(&write)?;
        write.commit()?;
        Ok(result)
    }

    pub(crate) fn position(&self) -> Result<Position> {
        self.read(|read| position(&read.open_table(POSITION)?))
    }

    /// Applies the updates that are newer than the stored versions, and updates `to.listings`.
    pub(crate) fn commit(
        &self,
        updates: Vec<Update>,
        to: &mut Position,
    ) -> Result<Vec<Replacement>> {
        self.write(|write| {
            let mut positions = write.open_table(POSITION)?;
            let from = position(&positions)?;
            to.format = FORMAT;
            to.listings = from.listings;
            let replaced = apply(write, updates, to)?;
            to.edits = from.edits + u64::from(replaced.iter().any(|one| one.old != one.new));
            if to.is_complete && to.epoch > 1 && (from.epoch, from.is_complete) != (to.epoch, true)
            {
                remove_earlier_epochs(write, to)?;
            }
            positions.insert((), serde_json::to_vec(to)?.as_slice())?;
            Ok(replaced)
        })
    }

    /// Replaces all imported sales.
    pub(crate) fn import(&self, sales: &[Row]) -> Result<()> {
        self.write(|write| {
            let mut rows = write.open_table(ROWS)?;
            let new: BTreeMap<Key, &Row> = sales.iter().map(|row| (key(&row.sale), row)).collect();
            let mut counts = Counts::default();
            let mut expected = new.values();
            let mut differs = false;
            for entry in rows.range(Source::Imported.all_keys())? {
                let old = decode(entry?.1.value())?;
                differs |= expected.next() != Some(&&old);
                counts.add(&old, -1);
            }
            if !differs && expected.next().is_none() {
                return Ok(());
            }
            rows.retain_in(Source::Imported.all_keys(), |_, _| false)?;
            for (key, row) in new {
                rows.insert(key, row.encode().as_slice())?;
                counts.add(row, 1);
            }
            flags::forget_ledger(write)?;
            counts.store(write)
        })
    }

    /// Visits rows in key order. It reads in batches, because a long transaction would prevent the
    /// reuse of pages.
    pub(crate) fn scan(
        &self,
        mut keys: RangeInclusive<Key>,
        visit: &mut dyn FnMut(Row),
    ) -> Result<()> {
        const BATCH_ROWS: usize = 1_000;
        while !keys.is_empty() {
            let rows = self.first_rows(keys.clone(), BATCH_ROWS)?;
            let last = rows.get(BATCH_ROWS - 1).map_or(*keys.end(), |row| key(&row.sale));
            keys = last + 1..=*keys.end();
            rows.into_iter().for_each(&mut *visit);
        }
        Ok(())
    }

    fn first_rows(&self, keys: RangeInclusive<Key>, count: usize) -> Result<Vec<Row>> {
        self.read(|read| {
            let rows = read.open_table(ROWS)?;
            rows.range(keys)?.take(count).map(|entry| decode(entry?.1.value())).collect()
        })
    }

    pub(crate) fn row(&self, key: Key) -> Result<Option<Row>> {
        Ok(self.first_rows(key..=key, 1)?.pop())
    }

    /// Returns the blocks that have rows, once for each source.
    pub(crate) fn blocks(&self) -> Result<Vec<BlockId>> {
        let mut blocks = Vec::new();
        let mut next = 0;
        while let Some(Row { sale, .. }) = self.first_rows(next..=Key::MAX, 1)?.pop() {
            let block = BlockId::of(&sale.home);
            next = Source::of(&sale).keys(block).end() + 1;
            blocks.push(block);
        }
        Ok(blocks)
    }

    pub(crate) fn version(&self, id: &str) -> Result<Option<Version>> {
        self.read(|read| {
            Ok(read.open_table(LISTINGS)?.get(id)?.map(|entry| version(entry.value())))
        })
    }

    pub(crate) fn versions(
        &self,
        mut visit: impl FnMut(&str, Version) -> Result<()>,
    ) -> Result<()> {
        self.read(|read| {
            for entry in read.open_table(LISTINGS)?.iter()? {
                let (id, entry) = entry?;
                visit(id.value(), version(entry.value()))?;
            }
            Ok(())
        })
    }
}

fn apply(
    write: &WriteTransaction,
    updates: Vec<Update>,
    position: &mut Position,
) -> Result<Vec<Replacement>> {
    let mut listings = write.open_table(LISTINGS)?;
    let mut rows = write.open_table(ROWS)?;
    let mut counts = Counts::default();
    let mut replaced = Vec::with_capacity(updates.len());
    for Update { id, version: new, mut row } in updates {
        let stored = listings.get(id.as_str())?.map(|entry| entry.value());
        if stored.is_some_and(|entry| entry.0 == position.epoch && version(entry) >= new) {
            continue;
        }
        let (_, _, was_live, old_key) = stored.unwrap_or_default();
        let new_key = row.as_ref().map_or(0, |row| key(&row.sale));
        listings.insert(id.as_str(), (position.epoch, new.revision.0, new.is_live, new_key))?;
        position.listings = position.listings + u64::from(new.is_live) - u64::from(was_live);
        let old =
            if old_key == 0 { None } else { rows.get(old_key)? }.map(|bytes| decode(bytes.value()));
        let old = old.transpose()?;
        if let Some((new, old)) = row.as_mut().zip(old.as_ref()) {
            new.inherit(old);
        }
        if old != row {
            if old.is_some() && old_key != new_key {
                rows.remove(old_key)?;
            }
            if let Some(row) = &row {
                rows.insert(new_key, row.encode().as_slice())?;
                counts.add(row, 1);
            }
            old.iter().for_each(|old| counts.add(old, -1));
        }
        let write = new.is_live.then(|| write_hash(&id, new.revision));
        replaced.push(Replacement { write, old, new: row, at: new.revision.time().0 });
    }
    counts.store(write).map(|()| replaced)
}

fn remove_earlier_epochs(write: &WriteTransaction, position: &mut Position) -> Result<()> {
    let mut listings = write.open_table(LISTINGS)?;
    let mut rows = write.open_table(ROWS)?;
    let epoch = position.epoch;
    let mut counts = Counts::default();
    for entry in listings.extract_if(.., |_, entry| entry.0 != epoch)? {
        let (_, _, was_live, key) = entry?.1.value();
        position.listings -= u64::from(was_live);
        if let Some(old) = rows.remove(key)? {
            counts.add(&decode(old.value())?, -1);
        }
    }
    counts.store(write)
}
