//! The embedded back end: one redb database.
//!
//! Work passes through three queues: [`transitions`], [`notifications`] and the [`outbox`]. Each
//! hand-over is a single transaction, and the resume token is committed with the transitions, so a
//! crash neither loses nor duplicates queued work. Each queue has an index ordered by due time.
//!
//! Table names and the field names of the JSON values are part of the stored format.

mod accounts;
mod digests;
mod entries;
mod histories;
mod homes;
mod index;
mod notifications;
mod operations;
mod outbox;
mod profiles;
mod recipients;
pub(crate) mod records;
mod replicas;
mod roster;
pub(crate) mod searches;
#[cfg(test)]
mod stored;
mod suppressions;
mod transitions;

use std::path::Path;
use std::sync::Arc;

use platbook_server::blocking::blocking;
use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, Table, TableDefinition,
    WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::database::{Result, StateError};
use crate::model::index::{Bucket, Cursor};

pub(crate) use self::operations::Embedded;

pub(crate) const DATABASE_FILE: &str = "alerts.redb";
/// The format level that this build writes. Level 2 adds tables and optional fields, and level 3
/// the index of searches. Level 4 adds the recent homes, and indexes cities without accents.
/// Level 5 adds the entries of users, and the refinements of searches. Level 6 adds the periods of
/// digests and the histories that they read, packs the recent homes, and queues drafts. Level 7
/// adds the listings of followed homes, and records an email when it is sent.
pub(crate) const FORMAT: u32 = 7;
const CACHE_BYTES: usize = 128 << 20;

/// The metadata key that marks a file whose contents were copied to PostgreSQL.
pub(crate) const MIGRATED: &str = "migrated";

/// A JSON-encoded value.
type Json = &'static [u8];

/// The format level, the position in the change stream and the ID counters.
const METADATA: TableDefinition<'_, &str, Json> = TableDefinition::new("about");
/// Saved searches by ID.
const SEARCHES: TableDefinition<'_, u64, Json> = TableDefinition::new("searches");
/// Search IDs by user and name.
const NAMES: TableDefinition<'_, (&str, &str), u64> = TableDefinition::new("names");
/// Search IDs by link secret.
const LINKS: TableDefinition<'_, &str, u64> = TableDefinition::new("links");
/// The price and bedroom ranges of the active searches, by bucket and search ID.
const BUCKETS: TableDefinition<'_, Cursor, (u16, u16, u8, u8)> = TableDefinition::new("buckets");
/// The digests that are matched when they are due, by bucket and search ID.
const DIGEST_BUCKETS: TableDefinition<'_, Cursor, ()> = TableDefinition::new("digest_buckets");
/// Their next emails, by search ID.
const DIGESTS: TableDefinition<'_, u64, Json> = TableDefinition::new("digests");
const DIGESTS_DUE: TableDefinition<'_, (u64, u64), ()> = TableDefinition::new("digests_due");
const DIGESTS_SINCE: TableDefinition<'_, (i64, u64), ()> = TableDefinition::new("digests_since");
/// The events that digests may still need, by listing ID.
const HISTORIES: TableDefinition<'_, &str, Json> = TableDefinition::new("histories");
const HISTORY_PLACES: TableDefinition<'_, (Bucket, &str), ()> =
    TableDefinition::new("history_places");
/// Transitions awaiting evaluation, by listing ID.
const TRANSITIONS: TableDefinition<'_, &str, Json> = TableDefinition::new("steps");
const TRANSITIONS_DUE: TableDefinition<'_, (u64, &str), ()> = TableDefinition::new("steps_due");
/// Notifications awaiting an email, by search ID and listing ID.
const NOTIFICATIONS: TableDefinition<'_, (u64, &str), Json> = TableDefinition::new("news");
/// The times of the next email and of recent emails, by search ID.
const SCHEDULES: TableDefinition<'_, u64, Json> = TableDefinition::new("paces");
const SCHEDULES_DUE: TableDefinition<'_, (u64, u64), ()> = TableDefinition::new("paces_due");
/// Unsent emails by ID.
const OUTBOX: TableDefinition<'_, u64, Json> = TableDefinition::new("outbox");
const OUTBOX_DUE: TableDefinition<'_, (u64, u64), ()> = TableDefinition::new("outbox_due");
const OUTBOX_BY_USER: TableDefinition<'_, (&str, u64), ()> = TableDefinition::new("outbox_of");
/// The delivery log, by user and email ID.
const SENT: TableDefinition<'_, (&str, u64), Json> = TableDefinition::new("sent");
/// The reason for each suppressed address.
const SUPPRESSIONS: TableDefinition<'_, &str, Json> = TableDefinition::new("unreachable");
/// The revision and profile of each listing, by listing ID.
const PROFILES: TableDefinition<'_, &str, (u64, &str)> = TableDefinition::new("profiles");
/// The packed homes in the recent emails of each search, by search ID.
const RECENT_HOMES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("recent_homes");
/// The price at which an opportunity was last reported, by search ID and listing ID.
const REPORTED: TableDefinition<'_, (u64, &str), u64> = TableDefinition::new("reported");
/// The time of that report, unless it precedes format 6 or a restore.
const REPORTED_AT: TableDefinition<'_, (u64, &str), u64> = TableDefinition::new("reported_at");
/// Accounts by user.
const ACCOUNTS: TableDefinition<'_, &str, Json> = TableDefinition::new("accounts");
/// The creation time of each favourite, by user and listing ID.
const FAVOURITES: TableDefinition<'_, (&str, &str), u64> = TableDefinition::new("favourites");
/// Notes, dismissals, saved valuations and visits, by user, kind and ID.
const ENTRIES: TableDefinition<'_, (&str, &str, &str), Json> = TableDefinition::new("entries");
/// The listings of the homes that users have worked on, by listing ID.
const HOME_LISTINGS: TableDefinition<'_, &str, Json> = TableDefinition::new("home_listings");
const HOME_KEYS: TableDefinition<'_, (i64, &str), ()> = TableDefinition::new("home_keys");
/// Unused sign-in links, by user and the hash of the token.
const SIGN_IN_LINKS: TableDefinition<'_, (&str, &str), Json> = TableDefinition::new("sign_ins");

macro_rules! from_database {
    ($($error:ident),*) => {
        $(impl From<redb::$error> for StateError {
            fn from(error: redb::$error) -> StateError {
                StateError::Database(Box::new(error.into()))
            }
        })*
    };
}
from_database!(CommitError, DatabaseError, StorageError, TableError, TransactionError);

/// A shared handle to the database.
#[derive(Clone)]
pub(crate) struct State(Arc<Database>);

impl State {
    /// Opens or creates the database, and locks it against other processes.
    pub(crate) fn open(path: &Path) -> Result<State> {
        let database = Database::builder().set_cache_size(CACHE_BYTES).create(path)?;
        let write = database.begin_write()?;
        let found = get(&write.open_table(METADATA)?, "format")?.unwrap_or(0);
        if found > FORMAT {
            return Err(StateError::Format { found, supported: FORMAT });
        }
        if found < FORMAT {
            put(&mut write.open_table(METADATA)?, "format", &FORMAT)?;
            // Read transactions cannot create tables, so create them all now.
            write.open_table(SEARCHES)?;
            write.open_table(NAMES)?;
            write.open_table(LINKS)?;
            write.open_table(TRANSITIONS)?;
            write.open_table(TRANSITIONS_DUE)?;
            write.open_table(NOTIFICATIONS)?;
            write.open_table(SCHEDULES)?;
            write.open_table(SCHEDULES_DUE)?;
            write.open_table(OUTBOX)?;
            write.open_table(OUTBOX_DUE)?;
            write.open_table(OUTBOX_BY_USER)?;
            write.open_table(SENT)?;
            write.open_table(SUPPRESSIONS)?;
            write.open_table(REPORTED)?;
            write.open_table(RECENT_HOMES)?;
            write.open_table(ACCOUNTS)?;
            write.open_table(FAVOURITES)?;
            write.open_table(ENTRIES)?;
            write.open_table(SIGN_IN_LINKS)?;
            write.open_table(PROFILES)?;
            write.open_table(REPORTED_AT)?;
            write.open_table(DIGESTS)?;
            write.open_table(DIGESTS_DUE)?;
            write.open_table(DIGESTS_SINCE)?;
            write.open_table(HISTORIES)?;
            write.open_table(HISTORY_PLACES)?;
            write.open_table(HOME_LISTINGS)?;
            write.open_table(HOME_KEYS)?;
            index::build(&write)?;
        }
        write.commit()?;
        Ok(State(Arc::new(database)))
    }

    /// Starts a read transaction, for a caller that is already on a blocking thread.
    pub(crate) fn begin_read(&self) -> Result<ReadTransaction> {
        Ok(self.0.begin_read()?)
    }

    /// Runs a read transaction on the blocking thread pool.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ReadTransaction) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let database = self.0.clone();
        blocking(move || work(&database.begin_read()?)).await?
    }

    /// Runs a write transaction on the blocking thread pool, and commits it durably if `work`
    /// succeeds.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce(&WriteTransaction) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let database = self.0.clone();
        blocking(move || {
            let write = database.begin_write()?;
            let done = work(&write)?;
            write.commit()?;
            Ok(done)
        })
        .await?
    }
}

/// Returns a metadata value.
pub(crate) fn metadata<T: DeserializeOwned>(
    read: &ReadTransaction,
    key: &str,
) -> Result<Option<T>> {
    get(&read.open_table(METADATA)?, key)
}

/// Stores a JSON value as metadata, or removes the key.
pub(crate) fn set_metadata(write: &WriteTransaction, key: &str, json: Option<&str>) -> Result<()> {
    let mut table = write.open_table(METADATA)?;
    match json {
        Some(json) => table.insert(key, json.as_bytes())?,
        None => table.remove(key)?,
    };
    Ok(())
}

/// Reads and decodes the value of a string key.
fn get<T: DeserializeOwned>(
    table: &impl ReadableTable<&'static str, Json>,
    key: &str,
) -> Result<Option<T>> {
    let found = table.get(key)?;
    found.map(|value| Ok(serde_json::from_slice(value.value())?)).transpose()
}

fn put<T: Serialize>(
    table: &mut Table<'_, &'static str, Json>,
    key: &str,
    value: &T,
) -> Result<()> {
    table.insert(key, serde_json::to_vec(value)?.as_slice())?;
    Ok(())
}

/// Reads and decodes the value of a numeric key.
fn get_by_id<T: DeserializeOwned>(
    table: &impl ReadableTable<u64, Json>,
    key: u64,
) -> Result<Option<T>> {
    let found = table.get(key)?;
    found.map(|value| Ok(serde_json::from_slice(value.value())?)).transpose()
}

fn put_by_id<T: Serialize>(table: &mut Table<'_, u64, Json>, key: u64, value: &T) -> Result<()> {
    table.insert(key, serde_json::to_vec(value)?.as_slice())?;
    Ok(())
}
