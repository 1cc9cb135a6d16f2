//! The listings of the homes that users have worked on.

use std::collections::BTreeSet;

use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::accounts::successor;
use super::{ENTRIES, Embedded, FAVOURITES, HOME_KEYS, HOME_LISTINGS, get, put, set_metadata};
use crate::database::Result;
use crate::database::homes::{PAGE_ROWS, SWEEP, WorkPage};
use crate::model::home::{HomeKey, HomeListing, PER_KEY_MAX};
use crate::users::entry::EntryKind;

impl Embedded {
    pub(crate) async fn home_listings(
        &self,
        mut ids: Vec<String>,
        keys: Vec<HomeKey>,
    ) -> Result<Vec<HomeListing>> {
        let load = move |read: &ReadTransaction| {
            let by_key = read.open_table(HOME_KEYS)?;
            for key in keys {
                for row in by_key.range((key, "")..(key + 1, ""))?.take(PER_KEY_MAX) {
                    ids.push(row?.0.value().1.to_string());
                }
            }
            let table = read.open_table(HOME_LISTINGS)?;
            ids.iter().filter_map(|id| get(&table, id).transpose()).collect()
        };
        self.state.read(load).await
    }

    pub(crate) async fn store_home_listings(&self, listings: Vec<HomeListing>) -> Result<()> {
        self.state.write(move |write| listings.iter().try_for_each(|it| store(write, it))).await
    }

    pub(crate) async fn work_page(&self, after: String) -> Result<WorkPage> {
        self.state.read(move |read| work_page(read, &after)).await
    }

    pub(crate) async fn record_sweep(&self, json: String) -> Result<()> {
        self.state.write(move |write| set_metadata(write, SWEEP, Some(&json))).await
    }
}

pub(super) fn store(write: &WriteTransaction, listing: &HomeListing) -> Result<()> {
    let mut table = write.open_table(HOME_LISTINGS)?;
    let mut by_key = write.open_table(HOME_KEYS)?;
    let id = listing.id.as_str();
    let old: HomeListing = get(&table, id)?.unwrap_or_default();
    if old.revision > listing.revision {
        return Ok(());
    }
    for key in old.keys().into_iter().flatten() {
        by_key.remove((key, id))?;
    }
    for key in listing.keys().into_iter().flatten() {
        by_key.insert((key, id), ())?;
    }
    put(&mut table, id, listing)
}

pub(super) fn for_each(
    read: &ReadTransaction,
    mut visit: impl FnMut(HomeListing) -> Result<()>,
) -> Result<()> {
    for row in read.open_table(HOME_LISTINGS)?.iter()? {
        visit(serde_json::from_slice(row?.1.value())?)?;
    }
    Ok(())
}

fn work_page(read: &ReadTransaction, after: &str) -> Result<WorkPage> {
    let first = successor(after);
    let entries = read.open_table(ENTRIES)?;
    let entries = || entries.range((&first[..], "", "")..);
    let favourites = read.open_table(FAVOURITES)?;
    let favourites = || favourites.range((&first[..], "")..);
    let ends = [
        entries()?.nth(PAGE_ROWS).transpose()?.map(|(key, _)| key.value().0.to_string()),
        favourites()?.nth(PAGE_ROWS).transpose()?.map(|(key, _)| key.value().0.to_string()),
    ];
    let last_user = ends.into_iter().flatten().min();
    let is_beyond = |user: &str| last_user.as_deref().is_some_and(|last| user > last);
    let mut listings = BTreeSet::new();
    for row in entries()? {
        let key = row?.0;
        let (user, kind, id) = key.value();
        if is_beyond(user) {
            break;
        }
        if EntryKind::ABOUT_HOMES.map(EntryKind::name).contains(&kind) {
            listings.insert(id.to_string());
        }
    }
    for row in favourites()? {
        let key = row?.0;
        let (user, id) = key.value();
        if is_beyond(user) {
            break;
        }
        listings.insert(id.to_string());
    }
    Ok(WorkPage { listings, last_user })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::embedded::State;

    #[test]
    fn pages_end_between_users_and_cover_all_work_on_homes() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let state = State::open(&dir.path().join("state"))?;
        let write = state.0.begin_write()?;
        let mut entries = write.open_table(ENTRIES)?;
        for id in 0..PAGE_ROWS + 5 {
            entries.insert(("ada", "notes", id.to_string().as_str()), &b""[..])?;
        }
        entries.insert(("bob", "visits", "page"), &b""[..])?;
        drop(entries);
        write.open_table(FAVOURITES)?.insert(("bob", "last"), 1)?;
        write.commit()?;
        let first = work_page(&state.begin_read()?, "")?;
        assert_eq!((first.listings.len(), first.last_user), (PAGE_ROWS + 5, Some("ada".into())));
        let second = work_page(&state.begin_read()?, "ada")?;
        assert_eq!((second.listings, second.last_user), (["last".to_string()].into(), None));
        Ok(())
    }
}
