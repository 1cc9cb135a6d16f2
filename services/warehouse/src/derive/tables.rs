//! The state table and the public tables that it describes.

use std::collections::BTreeMap;

use arrow_schema::SchemaRef;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStoreExt;
use platbook_delta::action::{Action, Add, Domain};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::SlotRange;

use super::watermark::{WATERMARK, Watermark};
use crate::column::{Column, arrow_schema};
use crate::compact::removed;
use crate::corrections::{CORRECTIONS_TABLE, correction_columns};
use crate::error::WarehouseError;
use crate::fold::SOURCE;
use crate::table::{Committed, Table};
use crate::{by_zip, history, market, ranges};

/// The directory of the state table. The last component is its format level.
pub const STATE_TABLE: &str = "_derivation/1";
/// The partition value that holds a file's [`Role`] in the state table.
pub(super) const ROLE: &str = "role";
/// The number of files whose existence is checked concurrently.
const CHECKS_MAX: usize = 16;

/// A class of files that are updated in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// The state of the unsettled listings. Each file is one part.
    Listings,
    /// The state of the daily statistics.
    Cells,
    OpenIntervals,
    ClosedIntervals,
    RevisableEvents,
    ImmutableEvents,
    MarketDays,
    ZipDays,
    /// The [index](super::index).
    Index,
    /// The listings that have moved out of a ZIP.
    Departures,
    Corrections,
    /// The rows of [settled](super::settling) listings, which `Listings`, `OpenIntervals` and
    /// `Index` lack.
    SettledListings,
    SettledIntervals,
    SettledIndex,
    /// The listings that have been deleted in a ZIP, and may [return](super::returns) in another.
    Deletions,
}

/// The stored name of each role, and the index of its public table. Two settled roles differ from
/// their partners only in the names of their files.
const ROLES: [(Role, &str, Option<usize>); 15] = [
    (Role::Listings, "listings", None),
    (Role::Cells, "cells", None),
    (Role::OpenIntervals, "open", Some(0)),
    (Role::ClosedIntervals, "closed", Some(0)),
    (Role::RevisableEvents, "revisable", Some(1)),
    (Role::ImmutableEvents, "immutable", Some(1)),
    (Role::MarketDays, "market-days", Some(2)),
    (Role::ZipDays, "zip-days", Some(3)),
    (Role::Index, "index", None),
    (Role::Departures, "departures", None),
    (Role::Corrections, "corrections", Some(4)),
    (Role::SettledListings, "settled", None),
    (Role::SettledIntervals, "open", Some(0)),
    (Role::SettledIndex, "index", None),
    (Role::Deletions, "deletions", None),
];
/// The order of publication. A correction is listed only once the history has it.
const PUBLIC: [&str; 5] = [
    history::TABLE,
    market::EVENTS_TABLE,
    market::ALL_MARKETS_TABLE,
    market::TABLE,
    CORRECTIONS_TABLE,
];

fn columns(table: usize) -> Vec<Column> {
    match PUBLIC[table] {
        history::TABLE => history::columns().collect(),
        market::EVENTS_TABLE => market::event_columns().collect(),
        market::ALL_MARKETS_TABLE => market::all_markets_columns().collect(),
        CORRECTIONS_TABLE => correction_columns().collect(),
        _ => market::columns().collect(),
    }
}

impl Role {
    /// Returns the role of a file that the state table lists.
    pub(crate) fn of(file: &Add) -> Option<Role> {
        let name = file.partition_values.get(ROLE)?;
        let role = ROLES.iter().find(|role| role.1 == name)?.0;
        Some(if ranges::is_clustered(&file.path) { role.settled() } else { role })
    }

    /// Returns whether a file that the state table lists has records of the index.
    pub(crate) fn is_index(file: &Add) -> bool {
        matches!(Role::of(file), Some(Role::Index | Role::SettledIndex))
    }

    /// Returns the role that has this one's rows of settled listings.
    pub(super) fn settled(self) -> Role {
        match self {
            Role::Listings => Role::SettledListings,
            Role::OpenIntervals => Role::SettledIntervals,
            Role::Index => Role::SettledIndex,
            role => role,
        }
    }

    pub(super) fn is_settled(self) -> bool {
        matches!(self, Role::SettledListings | Role::SettledIntervals | Role::SettledIndex)
    }

    pub(super) fn name(self) -> &'static str {
        ROLES[self as usize].1
    }

    fn table(self) -> Option<usize> {
        ROLES[self as usize].2
    }

    pub(super) fn is_public(self) -> bool {
        self.table().is_some()
    }

    pub(crate) fn schema(self) -> SchemaRef {
        if self == Role::SettledListings {
            return market::settled::schema();
        }
        self.table().map_or_else(market::state_schema, |table| arrow_schema(columns(table)))
    }
}

/// The tables, with only the files of one range.
#[derive(Clone, Debug)]
pub(super) struct Tables {
    pub(super) range: SlotRange,
    pub(super) state: Table,
    public: Vec<Table>,
}

impl Tables {
    /// Opens or creates the tables next to `changes`.
    pub(super) async fn open(changes: &Table, range: SlotRange) -> Result<Tables, WarehouseError> {
        let open = |name: &'static str, columns: Vec<Column>| {
            let storage = changes.storage().clone();
            Table::open_or_create(
                storage,
                name,
                changes.clock().clone(),
                columns.into_iter(),
                ranges::scope(&[range]),
            )
        };
        let mut public = Vec::new();
        for (index, name) in PUBLIC.into_iter().enumerate() {
            public.push(open(name, columns(index)).await?);
        }
        Ok(Tables { range, state: open(STATE_TABLE, Vec::new()).await?, public })
    }

    /// Returns `false` if the range has been divided.
    pub(super) fn has_range(&self) -> bool {
        Watermark::ranges(&self.state).contains(&self.range)
    }

    /// Returns whether the range has had a round since the state was read.
    pub(super) async fn has_later_round(&mut self) -> Result<bool, WarehouseError> {
        let before = Watermark::of(&self.state, self.range);
        self.state.refresh().await?;
        Ok(Watermark::of(&self.state, self.range) != before)
    }

    /// Returns the table in whose directory the files of a role are.
    pub(super) fn of(&self, role: Role) -> &Table {
        role.table().map_or(&self.state, |index| &self.public[index])
    }

    /// Makes each public table list the files that the state table assigns to it. This also reverts
    /// the changes of other engines.
    ///
    /// # Errors
    ///
    /// Fails before changing a table if one of its files no longer exists.
    pub(super) async fn publish(&mut self) -> Result<(), WarehouseError> {
        self.state.refresh().await?;
        let Some(watermark) = Watermark::of(&self.state, self.range) else { return Ok(()) };
        let mut wider = self.publish_own().await?;
        while let Some(range) = wider {
            wider = Tables::open(&self.state, range).await?.publish_own().await?;
        }
        by_zip::update(&self.public, self.range, watermark.time()).await;
        Ok(())
    }

    /// Publishes this range. If a file also has rows of others, as after a division or another
    /// engine's compaction, it instead returns the range that must be published in one commit.
    async fn publish_own(&mut self) -> Result<Option<SlotRange>, WarehouseError> {
        let range = self.range;
        for (index, table) in self.public.iter_mut().enumerate() {
            loop {
                // The state is read after the table, so an older round never replaces a newer one.
                table.refresh().await?;
                self.state.refresh().await?;
                let state = self.state.snapshot();
                let paths = table.snapshot().files.keys().chain(state.files.keys());
                let hull = paths.map(|path| ranges::of(path)).fold(range, ranges::hull);
                if hull != range {
                    return Ok(Some(hull));
                }
                let mut files = state.files.clone();
                files.retain(|_, file| Role::of(file).and_then(Role::table) == Some(index));
                for file in files.values_mut() {
                    file.partition_values.remove(ROLE);
                }
                let mut domains = domains_of(state, range);
                domains.retain(|key, _| match table.name() {
                    history::TABLE => key.starts_with(SOURCE),
                    CORRECTIONS_TABLE => key.starts_with(WATERMARK),
                    _ => false,
                });
                check_existence(table, &files).await?;
                if commit_contents(table, range, &files, &domains).await? == Committed::Done {
                    break;
                }
            }
        }
        Ok(None)
    }
}

/// Returns Platbook's domains that concern a range.
fn domains_of(table: &Snapshot, range: SlotRange) -> BTreeMap<String, String> {
    let own = table
        .domains
        .iter()
        .filter(|(key, _)| key.starts_with("platbook.") && ranges::touches(key, &[range]));
    own.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Fails unless all `files` that the table does not list yet are in the storage.
async fn check_existence(
    table: &Table,
    files: &BTreeMap<String, Add>,
) -> Result<(), WarehouseError> {
    let added = files.values().filter(|file| !table.snapshot().files.contains_key(&file.path));
    let paths: Vec<_> = added.map(|file| table.path_of(file)).collect();
    let checks = stream::iter(paths).map(|path| async move { table.storage().head(&path).await });
    let mut checks = checks.buffer_unordered(CHECKS_MAX);
    while checks.try_next().await?.is_some() {}
    Ok(())
}

/// Sets the files and domains of a range, unless they have changed since they were read. The table
/// must list only that range's files.
pub(super) async fn commit_contents(
    table: &mut Table,
    range: SlotRange,
    files: &BTreeMap<String, Add>,
    domains: &BTreeMap<String, String>,
) -> Result<Committed, WarehouseError> {
    let now = table.clock().wall().0 as i64;
    let before = table.snapshot();
    let old = before.files.values().filter(|file| !files.contains_key(&file.path));
    let mut actions: Vec<Action> = old.map(|file| removed(file, now, true)).collect();
    let new = files.values().filter(|file| !before.files.contains_key(&file.path));
    actions.extend(new.cloned().map(Action::Add));
    let own = domains_of(before, range);
    for key in own.keys().filter(|key| !domains.contains_key(*key)).chain(domains.keys()) {
        let value = domains.get(key);
        if value != before.domains.get(key) {
            actions.push(Action::DomainMetadata(Domain {
                domain: key.clone(),
                configuration: value.cloned().unwrap_or_default(),
                removed: value.is_none(),
            }));
        }
    }
    if actions.is_empty() {
        return Ok(Committed::Done);
    }
    let paths: Vec<String> = before.files.keys().cloned().collect();
    let is_same = |now: &Snapshot| now.files.keys().eq(&paths) && domains_of(now, range) == own;
    table.commit("WRITE", &actions, is_same).await
}
