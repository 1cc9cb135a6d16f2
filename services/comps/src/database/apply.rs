//! Applies versions of listings to the blocks that this replica stores.
//!
//! A change to a listing that is neither stored nor in a stored block writes nothing. If an older
//! version from another shard arrives after it, that version is stored, but only until its own
//! shard delivers the move that ended it.

use std::collections::HashMap;

use anyhow::Result;
use platbook_runtime::verify::Version;
use platbook_valuation::BlockId;

use super::blocks::Place;
use super::catalog::{Catalog, Standing};
use super::edit::Edit;
use super::keys::{self, Entry, UNPLACED};
use super::{Database, Position};
use crate::row::{Row, Update, key, write_hash};

/// The reader that supplies updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The stream of all changes, which the position refers to.
    Stream,
    /// The snapshot of a ZIP, for the blocks that are loading.
    Load,
    /// The changes after such a snapshot. They only remove listings that the snapshot may have
    /// stored after the stream had passed their removal.
    Recheck,
}

/// A committed version of one listing, whose row may be unchanged.
pub(crate) struct Replacement {
    /// The [`write_hash`] of an upsert, if the rows are all there is to know about it.
    pub(crate) write: Option<u64>,
    pub(crate) old: Option<Row>,
    pub(crate) new: Option<Row>,
    /// The time of the write, in Unix milliseconds.
    pub(crate) at: u64,
}

pub(crate) struct Committed {
    pub(crate) replaced: Vec<Replacement>,
    /// The blocks that have had their first listing.
    pub(crate) discovered: Vec<BlockId>,
}

/// Decides what an update does to the entry of its listing.
struct Rules<'a> {
    catalog: &'a Catalog,
    has_everything: bool,
    origin: Origin,
    epoch: u32,
}

impl Rules<'_> {
    /// Returns the new entry, or `None` if the update is to be ignored.
    fn entry(&self, update: &Update, old: Option<Entry>) -> Option<Entry> {
        let standing = update.version.is_live.then(|| self.catalog.standing(update.block));
        let is_live = matches!(standing, Some(Standing::Stored | Standing::Loading));
        let was_loading =
            old.is_some_and(|it| self.catalog.standing(it.block) == Standing::Loading);
        let is_relevant = match self.origin {
            Origin::Stream => {
                let is_delete = !update.version.is_live;
                is_live
                    || old.map_or(is_delete && self.has_everything, |it| it.is_live || is_delete)
            }
            Origin::Load => was_loading || standing == Some(Standing::Loading),
            Origin::Recheck => was_loading && !is_live,
        };
        let version = Version { is_live, ..update.version };
        let is_newer = old.is_none_or(|old| old.epoch != self.epoch || old.version() < version);
        (is_relevant && is_newer).then(|| Entry {
            epoch: self.epoch,
            revision: version.revision.0,
            is_live,
            block: if is_live { update.block } else { old.map_or(UNPLACED, |old| old.block) },
            row: update.row.as_ref().filter(|_| is_live).map(|row| key(&row.sale)),
        })
    }
}

impl Database {
    /// Applies the updates that are newer than the stored versions, and updates the counts in `to`.
    pub(crate) fn commit(
        &self,
        updates: Vec<Update>,
        origin: Origin,
        to: &mut Position,
    ) -> Result<Committed> {
        let from = self.position()?;
        let mut edit = Edit::default();
        let replaced = self.apply(&mut edit, updates, origin, to.epoch)?;
        to.listings = from.listings;
        to.edits = from.edits + u64::from(replaced.iter().any(|one| one.old != one.new));
        let was_clean = from.epoch == to.epoch && from.is_complete && !from.has_leftovers;
        to.has_leftovers = to.is_complete && to.epoch > 1 && !was_clean;
        let discovered = self.write(edit, to)?;
        if to.has_leftovers {
            self.remove_earlier_epochs(to)?;
        }
        Ok(Committed { replaced, discovered })
    }

    fn apply(
        &self,
        edit: &mut Edit,
        updates: Vec<Update>,
        origin: Origin,
        epoch: u32,
    ) -> Result<Vec<Replacement>> {
        let catalog = &*self.catalog();
        let rules = Rules { catalog, has_everything: catalog.has_everything(), origin, epoch };
        let mut replaced: Vec<Replacement> = Vec::new();
        // Reads do not see the batch, so a repeated listing finds its entry and its row here.
        let mut written: HashMap<String, (Entry, usize)> = HashMap::new();
        for update in updates {
            if update.version.is_live {
                let places = update.row.iter().flat_map(Place::all_of);
                edit.see(catalog, update.block, places.chain([Place::Listings(update.zip)]));
            }
            let repeated = written.get(&update.id).copied();
            let stored = match repeated {
                Some((entry, _)) => Some(entry),
                None => self.entry(&update.id)?,
            };
            let Some(entry) = rules.entry(&update, stored) else { continue };
            let old_key = stored.and_then(|entry| entry.row);
            let old = match repeated {
                Some((_, at)) => replaced[at].new.clone(),
                None => old_key.map_or(Ok(None), |key| self.row(key))?,
            };
            let mut new = update.row.filter(|_| entry.is_live);
            if let Some((new, old)) = new.as_mut().zip(old.as_ref()) {
                new.inherit(old);
            }
            stored.iter().for_each(|stored| edit.count_entry(stored, -1));
            edit.put_entry(&update.id, &entry);
            if old != new {
                if let Some((key, old)) = old_key.zip(old.as_ref()) {
                    edit.count_row(key, old, -1);
                    if old_key != entry.row {
                        edit.batch.delete(&keys::of_row(keys::ROWS, key));
                    }
                }
                entry.row.iter().zip(&new).for_each(|(key, new)| edit.put_row(*key, new));
            }
            // A listing that arrives from another replica's block may have been flagged there.
            let is_past_known =
                update.is_new || rules.has_everything || stored.is_some_and(|it| it.is_live);
            let revision = update.version.revision;
            let write = (entry.is_live && is_past_known).then(|| write_hash(&update.id, revision));
            written.insert(update.id, (entry, replaced.len()));
            replaced.push(Replacement { write, old, new, at: revision.time().0 });
        }
        Ok(replaced)
    }
}
