//! The durable state: the listings of the blocks that this replica needs, in RocksDB.
//!
//! Rows and the resume token are committed together. A new snapshot starts a new epoch: its rows
//! replace those of earlier epochs whatever their revisions, and its end removes the remainder.
//!
//! Reads may run at any time. The caller runs one write at a time.

mod apply;
mod blocks;
mod catalog;
mod edit;
mod flags;
mod keys;
mod migration;
mod tables;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use anyhow::{Context, Result};
use platbook_runtime::verify::Version;
use platbook_valuation::BlockId;
use serde::{Deserialize, Serialize};

pub(crate) use self::apply::{Origin, Replacement};
pub(crate) use self::blocks::Directory;
pub(crate) use self::blocks::Place;
pub(crate) use self::catalog::{Catalog, Standing};
use self::edit::Edit;
pub(crate) use self::flags::StoredFlag;
use self::keys::Entry;
use self::migration::FormatFile;
use self::tables::Tables;
use crate::row::{Key, Row, Source, block_of, key};

/// Format 2 has the encoding of format 1, with other address hashes and with homes placed by ZIP.
/// Format 3 adds leases and the times of flags, and extends each row when it is next written.
/// Format 4 adds the flags themselves, their ledger and the index of places.
/// Format 5 moves everything from redb to RocksDB, and adds the catalog of blocks.
/// Format 6 adds the words of the remarks to each row and flag when it is next written.
/// Format 7 likewise adds the kinds of view and the time on the market to each row, and rows for
/// unsold listings and for offers without a living area.
/// Format 8 adds the fits, their schedules in the ledger, and the rent and origin of each offer.
const FORMAT: u32 = 8;
const PAGE_ROWS: usize = 2_000;
const PAGE_VERSIONS: usize = 20_000;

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
    /// The number of listings that this replica stores.
    pub(crate) listings: u64,
    /// Whether listings of earlier epochs remain to be removed.
    has_leftovers: bool,
    /// Whether some listings are from an earlier format, which did not record their blocks.
    pub(crate) has_unplaced: bool,
    /// Whether the snapshot of this epoch was read in a format that has the origins of offers.
    pub(crate) has_origins: bool,
}

impl Position {
    pub(crate) fn begin_snapshot(&mut self) {
        self.token = None;
        self.epoch += 1;
        self.is_complete = false;
        self.has_unplaced = false;
        self.has_origins = true;
        self.mapping = platbook_listing::mapping().fingerprint();
    }
}

/// Some rows in key order, and the key at which more follow.
pub(crate) type RowPage = (Vec<Row>, Option<Key>);

pub(crate) struct Database {
    path: PathBuf,
    /// `None` after a failed attempt to reopen them.
    tables: RwLock<Option<Tables>>,
    catalog: RwLock<Catalog>,
    /// Declared last, so that the directory stays locked until the tables are closed.
    _lock: Option<FormatFile>,
}

fn decode(bytes: &[u8]) -> Result<Row> {
    Row::decode(bytes).context("corrupt row; delete the data directory to rebuild it")
}

impl Database {
    /// Opens, converts or creates the database, and locks it against other processes.
    pub(crate) fn open(dir: &Path) -> Result<Database> {
        std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let database = Database {
            path: dir.join("comps.rocksdb"),
            tables: RwLock::default(),
            catalog: RwLock::default(),
            _lock: None,
        };
        Ok(Database { _lock: Some(FormatFile::prepare(dir, &database)?), ..database })
    }

    /// Closes and opens the tables, which accept no write after an I/O error.
    pub(crate) fn reopen(&self) -> Result<()> {
        let mut tables = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        *tables = None;
        let path = self.path.display();
        let opened = Tables::open(&self.path).with_context(|| {
            format!("cannot open {path} (if it is corrupt, delete it to rebuild)")
        })?;
        let catalog = Catalog::read(&opened)?;
        *tables = Some(opened);
        drop(tables);
        *self.catalog.write().unwrap_or_else(PoisonError::into_inner) = catalog;
        Ok(())
    }

    /// `work` must not call back into the database, because a waiting `reopen` would block it.
    fn with<T>(&self, work: impl FnOnce(&Tables) -> Result<T>) -> Result<T> {
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner);
        work(tables.as_ref().context("the database is closed")?)
    }

    pub(crate) fn catalog(&self) -> RwLockReadGuard<'_, Catalog> {
        self.catalog.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes all earlier writes survive a power failure.
    pub(crate) fn sync(&self) -> Result<()> {
        self.with(Tables::sync)
    }

    pub(crate) fn position(&self) -> Result<Position> {
        let parse = |json: &[u8]| Ok(serde_json::from_slice(json)?);
        Ok(self.with(|tables| tables.get(keys::POSITION, parse))?.unwrap_or_default())
    }

    /// Replaces all imported sales. Every replica stores all of them.
    pub(crate) fn import(&self, sales: &[Row]) -> Result<()> {
        let new: BTreeMap<Key, &Row> = sales.iter().map(|row| (key(&row.sale), row)).collect();
        let mut edit = Edit::default();
        let mut expected = new.values();
        let mut differs = false;
        self.scan(Source::Imported.all_keys(), &mut |old| {
            differs |= expected.next() != Some(&&old);
            let key = key(&old.sale);
            edit.batch.delete(&keys::of_row(keys::ROWS, key));
            edit.count_row(key, &old, -1);
        })?;
        if !differs && expected.next().is_none() {
            return Ok(());
        }
        for (key, row) in new {
            edit.see(&self.catalog(), block_of(key), Place::all_of(row));
            edit.put_row(key, row);
        }
        edit.batch.delete(keys::LEDGER);
        self.write(edit, &mut self.position()?).map(drop)
    }

    /// Visits rows in key order. It reads in pages, so that no old files are kept open for long.
    pub(crate) fn scan(&self, keys: RangeInclusive<Key>, visit: &mut dyn FnMut(Row)) -> Result<()> {
        let mut next = Some(*keys.start());
        while let Some(first) = next {
            let rows;
            (rows, next) = self.page(first..=*keys.end())?;
            rows.into_iter().for_each(&mut *visit);
        }
        Ok(())
    }

    pub(crate) fn page(&self, range: RangeInclusive<Key>) -> Result<RowPage> {
        let bounds = [*range.start(), range.end().saturating_add(1)];
        let [first, end] = bounds.map(|key| keys::of_row(keys::ROWS, key));
        let mut rows = Vec::new();
        let mut add = |_: &[u8], bytes: &[u8]| decode(bytes).map(|row| rows.push(row));
        let next = self.with(|tables| tables.scan((&first, &end), PAGE_ROWS, &mut add))?;
        Ok((rows, next.map(|key| keys::row_of(&key))))
    }

    pub(crate) fn row(&self, key: Key) -> Result<Option<Row>> {
        self.with(|tables| tables.get(&keys::of_row(keys::ROWS, key), decode))
    }

    fn entry(&self, id: &str) -> Result<Option<Entry>> {
        self.with(|tables| tables.get(&keys::listing(id), Entry::parse))
    }

    /// Visits up to `limit` entries from the ID `first`. Returns the ID of the next one.
    fn entries(
        &self,
        first: &str,
        limit: usize,
        visit: &mut dyn FnMut(&str, Entry) -> Result<()>,
    ) -> Result<Option<String>> {
        let mut read =
            |key: &[u8], value: &[u8]| visit(std::str::from_utf8(&key[1..])?, Entry::parse(value)?);
        let first = keys::listing(first);
        let end = [keys::LISTINGS + 1];
        let next = self.with(|tables| tables.scan((&first, &end), limit, &mut read))?;
        Ok(next.map(|key| String::from_utf8(key[1..].to_vec())).transpose()?)
    }

    /// Returns the version of a listing and its block, if that block is stored.
    pub(crate) fn version(&self, id: &str) -> Result<Option<(Version, BlockId)>> {
        let entry = self.entry(id)?.filter(|entry| self.catalog().has(entry.block));
        Ok(entry.map(|entry| (entry.version(), entry.block)))
    }

    /// Visits a page of versions from the ID `first`. Returns the ID at which more follow.
    pub(crate) fn versions(
        &self,
        first: &str,
        mut visit: impl FnMut(&str, Version, BlockId) -> Result<()>,
    ) -> Result<Option<String>> {
        self.entries(first, PAGE_VERSIONS, &mut |id, entry| visit(id, entry.version(), entry.block))
    }
}
