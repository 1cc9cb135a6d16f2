//! Stores saved searches, indexed by user and name and by link secret.

use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{
    DIGESTS, FAVOURITES, LINKS, METADATA, NAMES, SCHEDULES, SEARCHES, SENT, accounts, digests, get,
    get_by_id, index, notifications, outbox, put, put_by_id, suppressions,
};
use crate::database::Result;
use crate::database::digests::Digest;
use crate::database::notifications::Schedule;
use crate::database::searches::{PER_USER_MAX, UserSearch};
use crate::users::saved::SavedSearch;

/// Visits all saved searches with their IDs.
pub(crate) fn for_each(
    read: &ReadTransaction,
    mut visit: impl FnMut(u64, SavedSearch) -> Result<()>,
) -> Result<()> {
    for row in read.open_table(SEARCHES)?.iter()? {
        let (id, saved) = row?;
        visit(id.value(), serde_json::from_slice(saved.value())?)?;
    }
    Ok(())
}

/// Returns a user's searches by name.
pub(crate) fn by_user(read: &ReadTransaction, user: &str) -> Result<Vec<UserSearch>> {
    let schedules = read.open_table(SCHEDULES)?;
    let names = read.open_table(NAMES)?;
    let searches = read.open_table(SEARCHES)?;
    let mut found = Vec::new();
    for row in names.range((user, "")..)? {
        let (name, id) = row?;
        if name.value().0 != user {
            break;
        }
        if let Some(saved) = get_by_id::<SavedSearch>(&searches, id.value())? {
            let suppression = suppressions::reason(read, &saved.email)?;
            let mut schedule: Schedule = get_by_id(&schedules, id.value())?.unwrap_or_default();
            let digest = get_by_id::<Digest>(&read.open_table(DIGESTS)?, id.value())?;
            schedule.due = schedule.due.into_iter().chain(digest.map(|digest| digest.due)).min();
            found.push(UserSearch { saved, suppression, schedule });
        }
    }
    Ok(found)
}

/// Returns the search that has this link secret.
pub(crate) fn by_link(read: &ReadTransaction, link: &str) -> Result<Option<(u64, SavedSearch)>> {
    let Some(id) = read.open_table(LINKS)?.get(link)?.map(|id| id.value()) else {
        return Ok(None);
    };
    let saved = get_by_id(&read.open_table(SEARCHES)?, id)?;
    Ok(saved.map(|saved| (id, saved)))
}

/// Creates or replaces a search. Returns `None` if the user has reached [`PER_USER_MAX`].
pub(crate) fn save(
    write: &WriteTransaction,
    mut saved: SavedSearch,
) -> Result<Option<(u64, SavedSearch)>> {
    let mut names = write.open_table(NAMES)?;
    let mut searches = write.open_table(SEARCHES)?;
    let known = names.get((&saved.user[..], &saved.name[..]))?.map(|id| id.value());
    let id = match known {
        Some(id) => {
            if let Some(old) = get_by_id::<SavedSearch>(&searches, id)? {
                write.open_table(LINKS)?.remove(&old.link[..])?;
                index::update(write, id, Some(&old), None)?;
                saved.inherit(&old);
                if saved.reschedules(&old) {
                    digests::reschedule(write, id, &saved)?;
                }
                if saved.cancels_emails_of(&old) {
                    outbox::cancel(write, &old.user, Some(&old.name))?;
                }
            }
            id
        }
        None => {
            let mut count = 0;
            for row in names.range((&saved.user[..], "")..)? {
                if row?.0.value().0 != saved.user || count == PER_USER_MAX {
                    break;
                }
                count += 1;
            }
            if count == PER_USER_MAX {
                return Ok(None);
            }
            // IDs are never reused, because an email may still be rendering for a deleted search.
            let mut metadata = write.open_table(METADATA)?;
            let id = get(&metadata, "last")?.unwrap_or(0) + 1;
            put(&mut metadata, "last", &id)?;
            id
        }
    };
    names.insert((&saved.user[..], &saved.name[..]), id)?;
    write.open_table(LINKS)?.insert(&saved.link[..], id)?;
    // Saving a search asserts that its address is valid.
    suppressions::lift(write, &saved.email)?;
    put_by_id(&mut searches, id, &saved)?;
    index::update(write, id, None, Some(&saved))?;
    Ok(Some((id, saved)))
}

/// Copies a user's favourites into the searches that are limited to them.
pub(super) fn follow_favourites(write: &WriteTransaction, user: &str) -> Result<()> {
    let end = accounts::successor(user);
    let keys = || (user, "")..(&end[..], "");
    let mut searches = write.open_table(SEARCHES)?;
    let favourites = write.open_table(FAVOURITES)?;
    for row in write.open_table(NAMES)?.range(keys())? {
        let id = row?.1.value();
        let old = get_by_id::<SavedSearch>(&searches, id)?;
        let Some(old) = old.filter(|old| old.refinements.favourites) else { continue };
        let listings = favourites.range(keys())?.map(|row| Ok(row?.0.value().1.to_string()));
        let new = SavedSearch { listings: listings.collect::<Result<_>>()?, ..old.clone() };
        index::update(write, id, Some(&old), Some(&new))?;
        put_by_id(&mut searches, id, &new)?;
    }
    Ok(())
}

/// Returns a search by user and name.
pub(crate) fn by_name(
    write: &WriteTransaction,
    user: &str,
    name: &str,
) -> Result<Option<SavedSearch>> {
    let Some(id) = write.open_table(NAMES)?.get((user, name))?.map(|id| id.value()) else {
        return Ok(None);
    };
    get_by_id(&write.open_table(SEARCHES)?, id)
}

/// Confirms or unsubscribes the search that has this link secret, and returns it.
pub(crate) fn set_subscribed(
    write: &WriteTransaction,
    link: &str,
    is_subscribed: bool,
) -> Result<Option<(u64, SavedSearch)>> {
    let Some(id) = write.open_table(LINKS)?.get(link)?.map(|id| id.value()) else {
        return Ok(None);
    };
    let mut searches = write.open_table(SEARCHES)?;
    let Some(mut saved) = get_by_id::<SavedSearch>(&searches, id)? else { return Ok(None) };
    let old = saved.clone();
    saved.set_subscribed(is_subscribed);
    index::update(write, id, Some(&old), Some(&saved))?;
    put_by_id(&mut searches, id, &saved)?;
    if !is_subscribed {
        outbox::cancel(write, &saved.user, Some(&saved.name))?;
    }
    Ok(Some((id, saved)))
}

/// Deletes one search, or without a name all of the user's data. Returns the search IDs.
pub(crate) fn delete(write: &WriteTransaction, user: &str, name: Option<&str>) -> Result<Vec<u64>> {
    let mut names = write.open_table(NAMES)?;
    let mut deleted = Vec::new();
    for row in names.range((user, "")..)? {
        let (key, id) = row?;
        let (owner, search_name) = key.value();
        if owner != user {
            break;
        }
        if name.is_none_or(|name| name == search_name) {
            deleted.push((search_name.to_string(), id.value()));
        }
    }
    let mut searches = write.open_table(SEARCHES)?;
    for (search_name, id) in &deleted {
        names.remove((user, &search_name[..]))?;
        if let Some(saved) = get_by_id::<SavedSearch>(&searches, *id)? {
            write.open_table(LINKS)?.remove(&saved.link[..])?;
            index::update(write, *id, Some(&saved), None)?;
            if name.is_none() {
                suppressions::lift(write, &saved.email)?;
            }
        }
        searches.remove(id)?;
        notifications::remove(write, *id)?;
    }
    outbox::cancel(write, user, name)?;
    if name.is_none() {
        accounts::delete(write, user)?;
        write.open_table(SENT)?.retain_in((user, 0)..=(user, u64::MAX), |_, _| false)?;
    }
    Ok(deleted.into_iter().map(|(_, id)| id).collect())
}
