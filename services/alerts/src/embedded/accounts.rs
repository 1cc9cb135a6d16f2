//! Accounts, their favourites and their unused sign-in links.

use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{ACCOUNTS, ENTRIES, FAVOURITES, SIGN_IN_LINKS, get, put, suppressions};
use crate::database::Result;
use crate::database::accounts::{
    Account, FAVOURITES_MAX, Favourite, SignInLink, random_secret, token_hash,
};

/// Returns the first string after `user`, which ends the range of that user's keys.
pub(super) fn successor(user: &str) -> String {
    format!("{user}\0")
}

pub(crate) fn find(read: &ReadTransaction, user: &str) -> Result<Option<Account>> {
    get(&read.open_table(ACCOUNTS)?, user)
}

/// Creates the account if necessary, and sets its address.
pub(crate) fn upsert(
    write: &WriteTransaction,
    user: &str,
    email: Option<String>,
    now: u64,
) -> Result<Account> {
    let mut table = write.open_table(ACCOUNTS)?;
    let account = match get(&table, user)? {
        Some(known) => Account { email, ..known },
        None => Account { user: user.into(), email, generation: random_secret(), created: now },
    };
    put(&mut table, user, &account)?;
    Ok(account)
}

pub(crate) fn revoke_sessions(write: &WriteTransaction, user: &str) -> Result<()> {
    let mut table = write.open_table(ACCOUNTS)?;
    let Some(account) = get(&table, user)? else { return Ok(()) };
    put(&mut table, user, &Account { generation: random_secret(), ..account })
}

/// Deletes a user's account, favourites, entries and sign-in links.
pub(super) fn delete(write: &WriteTransaction, user: &str) -> Result<()> {
    let mut accounts = write.open_table(ACCOUNTS)?;
    if let Some(Account { email: Some(email), .. }) = get(&accounts, user)? {
        suppressions::lift(write, &email)?;
    }
    accounts.remove(user)?;
    let end = successor(user);
    write.open_table(ENTRIES)?.retain_in((user, "", "")..(&end[..], "", ""), |_, _| false)?;
    write.open_table(FAVOURITES)?.retain_in((user, "")..(&end[..], ""), |_, _| false)?;
    write.open_table(SIGN_IN_LINKS)?.retain_in((user, "")..(&end[..], ""), |_, _| false)?;
    Ok(())
}

/// Stores a link under the hash of its token.
pub(crate) fn add_link(
    write: &WriteTransaction,
    user: &str,
    token: &str,
    link: &SignInLink,
) -> Result<()> {
    let hash = token_hash(token);
    let link = serde_json::to_vec(link)?;
    write.open_table(SIGN_IN_LINKS)?.insert((user, hash.as_str()), link.as_slice())?;
    Ok(())
}

/// Returns whether a link is stored. Unlike [`take_link`], this does not block writers.
pub(crate) fn has_link(read: &ReadTransaction, user: &str, token: &str) -> Result<bool> {
    let hash = token_hash(token);
    Ok(read.open_table(SIGN_IN_LINKS)?.get((user, hash.as_str()))?.is_some())
}

/// Removes a link, and returns it unless it has expired.
pub(crate) fn take_link(
    write: &WriteTransaction,
    user: &str,
    token: &str,
    now: u64,
) -> Result<Option<SignInLink>> {
    let hash = token_hash(token);
    let mut table = write.open_table(SIGN_IN_LINKS)?;
    let Some(row) = table.remove((user, hash.as_str()))? else { return Ok(None) };
    let link: SignInLink = serde_json::from_slice(row.value())?;
    Ok((now < link.expires).then_some(link))
}

pub(crate) fn prune_links(write: &WriteTransaction, now: u64) -> Result<()> {
    Ok(write.open_table(SIGN_IN_LINKS)?.retain(|_, row| {
        serde_json::from_slice::<SignInLink>(row).is_ok_and(|link| now < link.expires)
    })?)
}

/// Returns a user's favourites, newest first.
pub(crate) fn favourites(read: &ReadTransaction, user: &str) -> Result<Vec<Favourite>> {
    let end = successor(user);
    let mut found = Vec::new();
    for row in read.open_table(FAVOURITES)?.range((user, "")..(&end[..], ""))? {
        let (key, created) = row?;
        found.push(Favourite { id: key.value().1.to_string(), created: created.value() });
    }
    found.sort_by_key(|favourite| std::cmp::Reverse(favourite.created));
    Ok(found)
}

/// Returns `false` if the user has reached [`FAVOURITES_MAX`].
pub(crate) fn add_favourite(
    write: &WriteTransaction,
    user: &str,
    id: &str,
    now: u64,
) -> Result<bool> {
    let mut table = write.open_table(FAVOURITES)?;
    if table.get((user, id))?.is_none() {
        if table.range((user, "")..(&successor(user)[..], ""))?.count() >= FAVOURITES_MAX {
            return Ok(false);
        }
        table.insert((user, id), now)?;
    }
    Ok(true)
}

pub(crate) fn remove_favourite(write: &WriteTransaction, user: &str, id: &str) -> Result<()> {
    write.open_table(FAVOURITES)?.remove((user, id))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::embedded::State;

    #[test]
    fn links_expire_and_favourites_are_limited() -> Result<()> {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(&dir.path().join("state"))?;
        let write = state.0.begin_write()?;
        for (now, is_valid) in [(8, true), (9, false)] {
            let link = SignInLink { email: "a@b.c".into(), next: None, expires: 9 };
            add_link(&write, "ada", "token", &link)?;
            prune_links(&write, 8)?;
            assert!(take_link(&write, "bob", "token", now)?.is_none());
            assert_eq!(take_link(&write, "ada", "token", now)?.is_some(), is_valid);
        }
        for id in 0..FAVOURITES_MAX {
            write.open_table(FAVOURITES)?.insert(("ada", id.to_string().as_str()), 1)?;
        }
        assert!(!add_favourite(&write, "ada", "new", 2)?);
        assert!(add_favourite(&write, "ada", "7", 2)? && add_favourite(&write, "ad", "new", 2)?);
        Ok(())
    }
}
