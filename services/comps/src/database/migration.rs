//! `comps.redb`, which held all state up to format 4 and now holds only the format.
//!
//! The file locks the data directory, and makes an earlier release refuse it. A migration copies
//! its tables and then replaces it in one rename. Until then it is unchanged and remains the
//! database, so an interrupted migration starts again.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use platbook_protocol::codec;
use platbook_server::durable;
use redb::{ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError};

use super::blocks::Place;
use super::edit::Edit;
use super::flags::Record;
use super::keys::{self, Entry, UNPLACED};
use super::{Database, FORMAT, Position, decode};
use crate::row::{Key, block_of};

const FILE: &str = "comps.redb";
/// The first format whose tables are in RocksDB. Later formats read them unchanged.
const ROCKSDB_FORMAT: u32 = 5;
const CACHE_BYTES: usize = 16 << 20;
const BATCH_RECORDS: usize = 10_000;
const PROGRESS_RECORDS: usize = 1_000_000;

const POSITION: TableDefinition<'_, (), &[u8]> = TableDefinition::new("position");
/// The epoch, revision, liveness and row key (or 0) of each listing.
const LISTINGS: TableDefinition<'_, &str, (u32, u64, bool, Key)> = TableDefinition::new("listings");
const ROWS: TableDefinition<'_, Key, &[u8]> = TableDefinition::new("rows");
const TIMES: TableDefinition<'_, Key, u64> = TableDefinition::new("flags");
const SCORES: TableDefinition<'_, Key, &[u8]> = TableDefinition::new("scores");
const LEDGER: TableDefinition<'_, (), &[u8]> = TableDefinition::new("ledger");

/// The open and locked file.
pub(super) struct FormatFile(redb::Database);

/// Accepts the absence of a table, which a later format has added.
fn optional<T>(table: Result<T, TableError>) -> Result<Option<T>> {
    match table {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        other => Ok(Some(other?)),
    }
}

fn single(
    read: &ReadTransaction,
    table: TableDefinition<'_, (), &[u8]>,
) -> Result<Option<Vec<u8>>> {
    let Some(table) = optional(read.open_table(table))? else { return Ok(None) };
    Ok(table.get(())?.map(|bytes| bytes.value().to_vec()))
}

fn ignore_missing(result: std::io::Result<()>) -> std::io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

impl FormatFile {
    fn open(path: &Path) -> Result<FormatFile> {
        let opened = redb::Database::builder().set_cache_size(CACHE_BYTES).create(path);
        let remedy = match opened {
            Err(redb::DatabaseError::DatabaseAlreadyOpen) => "each replica needs its own --data",
            _ => "if it is corrupt, delete it to rebuild",
        };
        opened.map(FormatFile).with_context(|| format!("cannot open {} ({remedy})", path.display()))
    }

    fn position(&self) -> Result<Position> {
        let json = single(&self.0.begin_read()?, POSITION)?;
        Ok(json.map(|json| serde_json::from_slice(&json)).transpose()?.unwrap_or_default())
    }

    /// Locks the directory, and opens the tables of `database` in the current format.
    pub(super) fn prepare(dir: &Path, database: &Database) -> Result<FormatFile> {
        let path = dir.join(FILE);
        let file = FormatFile::open(&path)?;
        let position = file.position()?;
        let found = position.format;
        ensure!(
            found <= FORMAT,
            "{} has the newer format {found}; upgrade Platbook, or delete it to rebuild",
            path.display()
        );
        if found == FORMAT {
            return database.reopen().map(|()| file);
        }
        if found < ROCKSDB_FORMAT {
            // Any tables are from an interrupted migration, or from before the file was deleted.
            ignore_missing(std::fs::remove_dir_all(&database.path))
                .with_context(|| format!("cannot remove {}", database.path.display()))?;
        }
        database.reopen()?;
        // Without a format, the file has had no commit.
        if (1..ROCKSDB_FORMAT).contains(&found) {
            tracing::info!(format = found, listings = position.listings, "converting the database");
            file.copy(position, database).with_context(|| {
                format!("cannot convert {}, which is unchanged", path.display())
            })?;
        }
        database.sync()?;
        FormatFile::replace(dir).with_context(|| format!("cannot replace {}", path.display()))
    }

    fn replace(dir: &Path) -> Result<FormatFile> {
        let temporary = dir.join(format!("{FILE}.new"));
        ignore_missing(std::fs::remove_file(&temporary))?;
        let file = FormatFile::open(&temporary)?;
        let json = serde_json::to_vec(&Position { format: FORMAT, ..Position::default() })?;
        let write = file.0.begin_write()?;
        write.open_table(POSITION)?.insert((), json.as_slice())?;
        write.commit()?;
        // The tables' directory must be durable before the file that it supersedes is gone.
        durable::sync_parent(&temporary)?;
        durable::publish(&temporary, &dir.join(FILE))?;
        Ok(file)
    }

    fn copy(&self, position: Position, database: &Database) -> Result<()> {
        let read = self.0.begin_read()?;
        let position = Position { listings: 0, ..position };
        let mut to = Writer { database, position, edit: Edit::default(), records: 0 };
        for record in read.open_table(LISTINGS)?.iter()? {
            let (id, value) = record?;
            let (epoch, revision, is_live, key) = value.value();
            let row = (key != 0).then_some(key);
            let block = row.map_or(UNPLACED, block_of);
            to.position.has_unplaced |= is_live && row.is_none();
            to.next()?.put_entry(id.value(), &Entry { epoch, revision, is_live, block, row });
        }
        for record in read.open_table(ROWS)?.iter()? {
            let (key, bytes) = record?;
            let row = decode(bytes.value())?;
            let listed = (!row.sale.is_imported).then_some(Place::Listings(row.zip));
            let edit = to.next()?;
            edit.see(&database.catalog(), block_of(key.value()), Place::all_of(&row).chain(listed));
            edit.put_row(key.value(), &row);
        }
        if let Some(times) = optional(read.open_table(TIMES))? {
            let scores = optional(read.open_table(SCORES))?;
            for record in times.iter()? {
                let (key, at) = record.map(|(key, at)| (key.value(), at.value()))?;
                let score = scores.as_ref().map(|scores| scores.get(key)).transpose()?.flatten();
                let flag: Record = (at, score.map(|it| codec::decode(it.value())).transpose()?);
                to.next()?.batch.put(&keys::of_row(keys::FLAGS, key), &keys::value(&flag));
            }
        }
        if let Some(ledger) = single(&read, LEDGER)? {
            to.next()?.batch.put(keys::LEDGER, &ledger);
        }
        to.flush()
    }
}

/// Writes records in batches of bounded size.
struct Writer<'a> {
    database: &'a Database,
    position: Position,
    edit: Edit,
    records: usize,
}

impl Writer<'_> {
    fn next(&mut self) -> Result<&mut Edit> {
        self.records += 1;
        if self.records.is_multiple_of(BATCH_RECORDS) {
            self.flush()?;
        }
        if self.records.is_multiple_of(PROGRESS_RECORDS) {
            tracing::info!(records = self.records, "converting the database");
        }
        Ok(&mut self.edit)
    }

    fn flush(&mut self) -> Result<()> {
        self.database.write(std::mem::take(&mut self.edit), &mut self.position).map(drop)
    }
}
