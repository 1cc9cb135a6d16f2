//! Reads the queued and sent emails of a user, which decide what a recipient has heard of.

use redb::{ReadTransaction, ReadableTable};

use super::{
    NAMES, OUTBOX, OUTBOX_BY_USER, RECENT_HOMES, SEARCHES, SENT, accounts, get_by_id, notifications,
};
use crate::database::Result;
use crate::database::recipients::{LOGGED_MAX, Logged, QUEUED_MAX, UserMail};

/// Returns a user's queued emails and searches, and the log entries from `since` on.
pub(super) fn mail(read: &ReadTransaction, user: &str, since: u64) -> Result<UserMail> {
    let mut mail = UserMail::default();
    let emails = || (user, 0)..=(user, u64::MAX);
    let outbox = read.open_table(OUTBOX)?;
    for row in read.open_table(OUTBOX_BY_USER)?.range(emails())?.take(QUEUED_MAX) {
        let (_, id) = row?.0.value();
        mail.queued.extend(get_by_id(&outbox, id)?.map(|email| (id, email)));
    }
    for row in read.open_table(SENT)?.range(emails())?.rev().take(LOGGED_MAX) {
        let entry: Logged = serde_json::from_slice(row?.1.value())?;
        // Emails with lower IDs were queued before this one was sent, so their events are older.
        if entry.at < since {
            break;
        }
        mail.logged.push(entry);
    }
    let searches = read.open_table(SEARCHES)?;
    let homes = read.open_table(RECENT_HOMES)?;
    let end = accounts::successor(user);
    for row in read.open_table(NAMES)?.range((user, "")..(&end[..], ""))? {
        let search = row?.1.value();
        let Some(json) = searches.get(search)? else { continue };
        if let Some(homes) = notifications::homes(&homes, search)? {
            mail.homes.push((serde_json::from_slice(json.value())?, homes));
        }
        // Few searches report opportunities, and a list of favourites is slow to parse.
        if String::from_utf8_lossy(json.value()).contains("\"opportunity\"") {
            mail.searches.push(serde_json::from_slice(json.value())?);
        }
    }
    Ok(mail)
}
