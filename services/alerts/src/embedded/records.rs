//! Exports and imports the data that cannot be rebuilt from the store, and lists all rows for a
//! migration.

use redb::{
    Key, ReadTransaction, ReadableTable, ReadableTableMetadata, TableDefinition, Value,
    WriteTransaction,
};

use super::{
    ACCOUNTS, DIGESTS, ENTRIES, FAVOURITES, HISTORIES, HOME_KEYS, METADATA, NOTIFICATIONS, OUTBOX,
    PROFILES, REPORTED, SCHEDULES, SEARCHES, SENT, SIGN_IN_LINKS, SUPPRESSIONS, TRANSITIONS,
    accounts, entries, get_by_id, homes, searches, suppressions, transitions,
};
use crate::database::Result;
use crate::database::accounts::Account;
use crate::database::records::{Record, Row};

pub(crate) fn export(
    read: &ReadTransaction,
    mut emit: impl FnMut(Record) -> Result<()>,
) -> Result<()> {
    let reported = read.open_table(REPORTED)?;
    searches::for_each(read, |search, saved| {
        emit(Record::Search(Box::new(saved)))?;
        for row in reported.range((search, "")..(search + 1, ""))? {
            let (key, price) = row?;
            emit(Record::Reported { id: key.value().1.into(), price: price.value() })?;
        }
        Ok(())
    })?;
    for row in read.open_table(ACCOUNTS)?.iter()? {
        let Account { user, email, created, .. } = serde_json::from_slice(row?.1.value())?;
        emit(Record::Account { user, email, created })?;
    }
    for row in read.open_table(FAVOURITES)?.iter()? {
        let (key, created) = row?;
        let (user, id) = key.value();
        emit(Record::Favourite { user: user.into(), id: id.into(), created: created.value() })?;
    }
    entries::for_each(read, |user, entry| emit(Record::Entry { user: user.into(), entry }))?;
    homes::for_each(read, |listing| emit(Record::Home(listing)))?;
    // Suppressions come last, because importing a search lifts the one on its address.
    for row in read.open_table(SUPPRESSIONS)?.iter()? {
        let (address, reason) = row?;
        let reason = serde_json::from_slice(reason.value())?;
        emit(Record::Suppression { address: address.value().into(), reason })?;
    }
    Ok(())
}

/// Hashes the tables that [`export`] reads, without decoding their JSON.
pub(crate) fn fingerprint(read: &ReadTransaction) -> Result<blake3::Hash> {
    let mut hasher = blake3::Hasher::new();
    hash_table(read, SEARCHES, &mut hasher)?;
    hash_table(read, REPORTED, &mut hasher)?;
    hash_table(read, ACCOUNTS, &mut hasher)?;
    hash_table(read, FAVOURITES, &mut hasher)?;
    hash_table(read, ENTRIES, &mut hasher)?;
    // A restore reads the listings that still exist again, so only their identities matter.
    hash_table(read, HOME_KEYS, &mut hasher)?;
    hash_table(read, SUPPRESSIONS, &mut hasher)?;
    Ok(hasher.finalize())
}

fn hash_table<K: Key + 'static, V: Value + 'static>(
    read: &ReadTransaction,
    table: TableDefinition<'_, K, V>,
    hasher: &mut blake3::Hasher,
) -> Result<()> {
    let table = read.open_table(table)?;
    hasher.update(&table.len()?.to_le_bytes());
    for row in table.iter()? {
        let (key, value) = row?;
        for bytes in [K::as_bytes(&key.value()).as_ref(), V::as_bytes(&value.value()).as_ref()] {
            hasher.update(&bytes.len().to_le_bytes()).update(bytes);
        }
    }
    Ok(())
}

/// Visits the complete contents of the database, except for derived indexes.
pub(crate) fn rows(
    read: &ReadTransaction,
    emit: &mut dyn FnMut(Row<'_>) -> Result<()>,
) -> Result<()> {
    let schedules = read.open_table(SCHEDULES)?;
    let digests = read.open_table(DIGESTS)?;
    searches::for_each(read, |id, saved| {
        let schedule = get_by_id(&schedules, id)?.unwrap_or_default();
        emit(Row::Search { id, saved: &saved, schedule, digest: get_by_id(&digests, id)? })
    })?;
    for row in read.open_table(HISTORIES)?.iter()? {
        let (listing, json) = row?;
        emit(Row::History {
            listing: listing.value(),
            history: serde_json::from_slice(json.value())?,
        })?;
    }
    for row in read.open_table(REPORTED)?.iter()? {
        let (key, price) = row?;
        let (search, listing) = key.value();
        emit(Row::Reported { search, listing, price: price.value() })?;
    }
    for row in read.open_table(SUPPRESSIONS)?.iter()? {
        let (address, reason) = row?;
        let reason: String = serde_json::from_slice(reason.value())?;
        emit(Row::Suppression { address: address.value(), reason: &reason })?;
    }
    for row in read.open_table(ACCOUNTS)?.iter()? {
        emit(Row::Account(serde_json::from_slice(row?.1.value())?))?;
    }
    for row in read.open_table(FAVOURITES)?.iter()? {
        let (key, created) = row?;
        let (user, listing) = key.value();
        emit(Row::Favourite { user, listing, created: created.value() })?;
    }
    for row in read.open_table(SIGN_IN_LINKS)?.iter()? {
        let (key, link) = row?;
        let (user, hash) = key.value();
        emit(Row::SignInLink { user, hash, link: serde_json::from_slice(link.value())? })?;
    }
    entries::for_each(read, |user, entry| emit(Row::Entry { user, entry }))?;
    homes::for_each(read, |listing| emit(Row::Home(listing)))?;
    pipeline_rows(read, emit)
}

/// Visits the stream position, the profiles, the queues and the delivery log.
fn pipeline_rows(
    read: &ReadTransaction,
    emit: &mut dyn FnMut(Row<'_>) -> Result<()>,
) -> Result<()> {
    for row in read.open_table(METADATA)?.iter()? {
        let (key, json) = row?;
        emit(Row::Metadata { key: key.value(), json: &String::from_utf8_lossy(json.value()) })?;
    }
    for row in read.open_table(PROFILES)?.iter()? {
        let (listing, stored) = row?;
        let (revision, profile) = stored.value();
        emit(Row::Profile { listing: listing.value(), revision, profile })?;
    }
    for row in read.open_table(TRANSITIONS)?.iter()? {
        let (listing, entry) = row?;
        let transitions::Entry { due, transition, .. } = serde_json::from_slice(entry.value())?;
        emit(Row::Transition { listing: listing.value(), due, transition })?;
    }
    for row in read.open_table(NOTIFICATIONS)?.iter()? {
        let (key, json) = row?;
        let (search, listing) = key.value();
        emit(Row::Notification { search, listing, json: &String::from_utf8_lossy(json.value()) })?;
    }
    for row in read.open_table(OUTBOX)?.iter()? {
        let (id, email) = row?;
        emit(Row::Email { id: id.value(), email: serde_json::from_slice(email.value())? })?;
    }
    for row in read.open_table(SENT)?.iter()? {
        let (key, json) = row?;
        let (user, id) = key.value();
        let entry: serde_json::Value = serde_json::from_slice(json.value())?;
        let at = entry["at"].as_u64().unwrap_or(0);
        emit(Row::Delivery { user, id, at, json: &String::from_utf8_lossy(json.value()) })?;
    }
    Ok(())
}

pub(crate) fn has_users(read: &ReadTransaction) -> Result<bool> {
    Ok(!read.open_table(SEARCHES)?.is_empty()?
        || !read.open_table(ACCOUNTS)?.is_empty()?
        || !read.open_table(ENTRIES)?.is_empty()?
        || !read.open_table(FAVOURITES)?.is_empty()?)
}

/// Stores a record. `search` holds the ID of the last imported search.
pub(crate) fn import(
    write: &WriteTransaction,
    record: Record,
    search: &mut Option<u64>,
) -> Result<()> {
    match record {
        Record::Search(saved) => *search = searches::save(write, *saved)?.map(|(id, _)| id),
        Record::Reported { id, price } => {
            if let Some(search) = *search {
                write.open_table(REPORTED)?.insert((search, &id[..]), price)?;
            }
        }
        Record::Account { user, email, created } => {
            accounts::upsert(write, &user, email, created)?;
        }
        Record::Favourite { user, id, created } => {
            write.open_table(FAVOURITES)?.insert((&user[..], &id[..]), created)?;
        }
        Record::Entry { user, entry } => entries::insert(write, &user, &entry)?,
        Record::Home(listing) => homes::store(write, &listing)?,
        Record::Suppression { address, reason } => suppressions::add(write, &address, &reason)?,
    }
    Ok(())
}
