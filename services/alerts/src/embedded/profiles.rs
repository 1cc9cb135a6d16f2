//! The latest known profile of each listing, and the progress of the snapshot that fills the table.

use redb::{ReadableTable, Table, WriteTransaction};

use super::{METADATA, PROFILES, get, put};
use crate::database::Result;
use crate::database::profiles::{Baseline, KEY, Retention, Stored, successor};
use crate::model::profile::Profile;

/// Discards all profiles.
pub(crate) fn reset(write: &WriteTransaction, retention: Retention) -> Result<()> {
    write.delete_table(PROFILES)?;
    write.open_table(PROFILES)?;
    let mut metadata = write.open_table(METADATA)?;
    let next = get::<Baseline>(&metadata, KEY)?.unwrap_or_default().restart(retention);
    put(&mut metadata, KEY, &next)
}

/// Adds the snapshot rows of unknown listings. Returns `false` if the snapshot was superseded.
pub(crate) fn fill(
    write: &WriteTransaction,
    rows: &[(String, u64, Profile)],
    progress: &Baseline,
) -> Result<bool> {
    let mut metadata = write.open_table(METADATA)?;
    if get::<Baseline>(&metadata, KEY)?.unwrap_or_default().epoch != progress.epoch {
        return Ok(false);
    }
    let mut table = write.open_table(PROFILES)?;
    for (id, revision, profile) in rows {
        if table.get(&id[..])?.is_none() {
            table.insert(&id[..], (*revision, &profile.0[..]))?;
        }
    }
    put(&mut metadata, KEY, progress)?;
    Ok(true)
}

pub(super) struct Profiles<'a>(Table<'a, &'static str, (u64, &'static str)>);

impl Profiles<'_> {
    pub(super) fn open(write: &WriteTransaction) -> Result<Profiles<'_>> {
        Ok(Profiles(write.open_table(PROFILES)?))
    }

    /// Stores or deletes a profile, and returns the one that it replaces with its revision. Does
    /// nothing if the same or a later revision is stored.
    pub(super) fn replace(
        &mut self,
        id: &str,
        revision: u64,
        profile: Option<&Profile>,
    ) -> Result<Option<Stored>> {
        let stored = self.0.get(id)?.map(|row| (row.value().0, Profile(row.value().1.into())));
        match successor(stored.as_ref(), revision, profile) {
            None => return Ok(None),
            Some(Some((revision, new))) => self.0.insert(id, (revision, &new.0[..]))?,
            Some(None) => self.0.remove(id)?,
        };
        Ok(stored)
    }
}
