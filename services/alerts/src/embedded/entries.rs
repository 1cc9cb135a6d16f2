//! Stores the notes, dismissals, saved valuations and visits of users.

use std::ops::Range;

use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::ENTRIES;
use super::accounts::successor;
use crate::database::Result;
use crate::users::entry::{ENTRIES_MAX, Entry, EntryKind};

/// `end` is the [`successor`] of the kind's name.
fn keys<'a>(user: &'a str, kind: EntryKind, end: &'a str) -> Range<(&'a str, &'a str, &'a str)> {
    (user, kind.name(), "")..(user, end, "")
}

pub(super) fn list(read: &ReadTransaction, user: &str, kind: EntryKind) -> Result<Vec<Entry>> {
    let table = read.open_table(ENTRIES)?;
    let rows = table.range(keys(user, kind, &successor(kind.name())))?;
    rows.map(|row| Ok(serde_json::from_slice(row?.1.value())?)).collect()
}

pub(super) fn for_each(
    read: &ReadTransaction,
    mut visit: impl FnMut(&str, Entry) -> Result<()>,
) -> Result<()> {
    for row in read.open_table(ENTRIES)?.iter()? {
        let (key, json) = row?;
        visit(key.value().0, serde_json::from_slice(json.value())?)?;
    }
    Ok(())
}

/// Returns `false` if the user has reached [`ENTRIES_MAX`].
pub(super) fn save(write: &WriteTransaction, user: &str, entry: &Entry) -> Result<bool> {
    let fits = {
        let table = write.open_table(ENTRIES)?;
        let end = successor(entry.kind.name());
        table.get((user, entry.kind.name(), entry.id.as_str()))?.is_some()
            || table.range(keys(user, entry.kind, &end))?.count() < ENTRIES_MAX
    };
    if fits {
        insert(write, user, entry)?;
    }
    Ok(fits)
}

pub(super) fn insert(write: &WriteTransaction, user: &str, entry: &Entry) -> Result<()> {
    let key = (user, entry.kind.name(), entry.id.as_str());
    write.open_table(ENTRIES)?.insert(key, serde_json::to_vec(entry)?.as_slice())?;
    Ok(())
}

pub(super) fn remove(
    write: &WriteTransaction,
    user: &str,
    kind: EntryKind,
    id: &str,
) -> Result<()> {
    write.open_table(ENTRIES)?.remove((user, kind.name(), id))?;
    Ok(())
}
