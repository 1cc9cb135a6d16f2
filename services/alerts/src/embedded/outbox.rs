//! The queue of emails, and the log of finished deliveries.
//!
//! An email is durably marked as claimed before it is sent, and stays in the outbox until its
//! outcome is recorded. A claim found after a restart means that the email may have been delivered.

use std::collections::HashSet;

use redb::{ReadTransaction, ReadableTable, ReadableTableMetadata, WriteTransaction};
use serde_json::Value;

use super::{
    METADATA, NAMES, OUTBOX, OUTBOX_BY_USER, OUTBOX_DUE, SCHEDULES, SEARCHES, SENT, get, get_by_id,
    notifications, put, put_by_id, suppressions,
};
use crate::database::Result;
use crate::database::notifications::Schedule;
use crate::database::outbox::{Email, Finished, Origin, Outcome};
use crate::users::saved::SavedSearch;

/// Queues an email for immediate delivery.
pub(crate) fn add(write: &WriteTransaction, mut email: Email, now: u64) -> Result<()> {
    let mut metadata = write.open_table(METADATA)?;
    let id: u64 = get(&metadata, "last_mail")?.unwrap_or(0) + 1;
    put(&mut metadata, "last_mail", &id)?;
    email.next = now;
    put_by_id(&mut write.open_table(OUTBOX)?, id, &email)?;
    write.open_table(OUTBOX_DUE)?.insert((now, id), ())?;
    write.open_table(OUTBOX_BY_USER)?.insert((&email.user[..], id), ())?;
    Ok(())
}

/// Returns the queued alerts of a search. Only an earlier format leaves more than one.
pub(super) fn alerts(write: &WriteTransaction, saved: &SavedSearch) -> Result<Vec<(u64, Email)>> {
    let outbox = write.open_table(OUTBOX)?;
    let user = saved.user.as_str();
    let mut found = Vec::new();
    for row in write.open_table(OUTBOX_BY_USER)?.range((user, 0)..=(user, u64::MAX))? {
        let id = row?.0.value().1;
        let email = get_by_id::<Email>(&outbox, id)?;
        let alert = email.filter(|it| it.search == saved.name && !it.is_confirmation());
        found.extend(alert.map(|alert| (id, alert)));
    }
    Ok(found)
}

/// Moves the next attempt of a search's queued alert.
pub(super) fn reschedule(write: &WriteTransaction, saved: &SavedSearch, next: u64) -> Result<()> {
    for (id, email) in alerts(write, saved)? {
        let mut by_due = write.open_table(OUTBOX_DUE)?;
        by_due.remove((email.next, id))?;
        by_due.insert((next, id), ())?;
        put_by_id(&mut write.open_table(OUTBOX)?, id, &Email { next, ..email })?;
    }
    Ok(())
}

/// Removes all queued emails of a user, or those of one search.
///
/// For a single search, a claimed email is only detached from the search. It is then logged if the
/// relay is already receiving it, and otherwise fails its next check.
pub(crate) fn cancel(write: &WriteTransaction, user: &str, search: Option<&str>) -> Result<()> {
    let mut outbox = write.open_table(OUTBOX)?;
    let mut by_due = write.open_table(OUTBOX_DUE)?;
    let mut by_user = write.open_table(OUTBOX_BY_USER)?;
    let mut cancelled = Vec::new();
    for row in by_user.range((user, 0)..=(user, u64::MAX))? {
        let id = row?.0.value().1;
        let email = get_by_id::<Email>(&outbox, id)?;
        let Some(email) = email.filter(|it| search.is_none_or(|name| it.search == name)) else {
            continue;
        };
        if search.is_some() && email.is_claimed {
            put_by_id(&mut outbox, id, &Email { search: String::new(), ..email })?;
        } else {
            cancelled.push((email.next, id));
        }
    }
    for (next, id) in cancelled {
        outbox.remove(id)?;
        by_due.remove((next, id))?;
        by_user.remove((user, id))?;
    }
    Ok(())
}

/// Returns the IDs of up to `max` emails that are due at `now`, excluding those in `skip`.
pub(crate) fn due(
    read: &ReadTransaction,
    now: u64,
    skip: &HashSet<u64>,
    max: usize,
) -> Result<Vec<u64>> {
    let mut ids = Vec::new();
    for row in read.open_table(OUTBOX_DUE)?.range(..=(now, u64::MAX))? {
        if ids.len() == max {
            break;
        }
        let (_, id) = row?.0.value();
        if !skip.contains(&id) {
            ids.push(id);
        }
    }
    Ok(ids)
}

/// Marks the emails that still exist as claimed, and returns them as they were before.
pub(crate) fn claim(write: &WriteTransaction, ids: &[u64]) -> Result<Vec<(u64, Email)>> {
    let mut outbox = write.open_table(OUTBOX)?;
    let mut claimed = Vec::new();
    for &id in ids {
        if let Some(email) = get_by_id::<Email>(&outbox, id)? {
            put_by_id(&mut outbox, id, &Email { is_claimed: true, ..email.clone() })?;
            claimed.push((id, email));
        }
    }
    Ok(claimed)
}

/// Returns the search of a queued email to `address`, unless either of them was cancelled.
pub(crate) fn origin(read: &ReadTransaction, id: u64, address: &str) -> Result<Option<Origin>> {
    let Some(email) = get_by_id::<Email>(&read.open_table(OUTBOX)?, id)? else { return Ok(None) };
    let names = read.open_table(NAMES)?;
    let search = names.get((&email.user[..], &email.search[..]))?;
    let Some(search) = search.map(|search| search.value()) else { return Ok(None) };
    let is_suppressed = suppressions::reason(read, address)?.is_some();
    let saved = get_by_id(&read.open_table(SEARCHES)?, search)?;
    let Schedule { sent, .. } =
        get_by_id(&read.open_table(SCHEDULES)?, search)?.unwrap_or_default();
    Ok(saved.map(|saved| Origin { search, saved, is_suppressed, sent }))
}

/// Records the outcome of a claimed email: requeues it, discards it, or moves it to the delivery
/// log.
pub(crate) fn finish(write: &WriteTransaction, finished: &Finished, now: u64) -> Result<()> {
    let Finished { id, email: attempted, outcome, receipt } = finished;
    let id = *id;
    let mut outbox = write.open_table(OUTBOX)?;
    let mut by_due = write.open_table(OUTBOX_DUE)?;
    let Some(mut email) = get_by_id::<Email>(&outbox, id)? else {
        return Ok(()); // The user was deleted during the attempt.
    };
    email.is_claimed = false;
    match outcome {
        Outcome::Released | Outcome::Yielded => return put_by_id(&mut outbox, id, &email),
        Outcome::RetryAt(next) | Outcome::PostponedTo(next) => {
            by_due.remove((email.next, id))?;
            by_due.insert((*next, id), ())?;
            email.next = *next;
            email.attempts += u32::from(matches!(outcome, Outcome::RetryAt(_)));
            return put_by_id(&mut outbox, id, &email);
        }
        Outcome::Suppress(reason) => suppressions::add(write, &email.to, reason)?,
        Outcome::Sent | Outcome::Expired(_) | Outcome::Cancelled => {}
    }
    let key = (&email.user[..], id);
    outbox.remove(id)?;
    by_due.remove((email.next, id))?;
    write.open_table(OUTBOX_BY_USER)?.remove(key)?;
    if let Some(result) = outcome.result() {
        let entry = attempted.log_entry(id, result, now);
        write.open_table(SENT)?.insert(key, serde_json::to_vec(&entry)?.as_slice())?;
    }
    receipt.iter().try_for_each(|receipt| notifications::acknowledge(write, receipt, now))
}

/// Returns up to `max` entries of a user's delivery log, newest first.
pub(crate) fn log(read: &ReadTransaction, user: &str, max: usize) -> Result<Vec<Value>> {
    let table = read.open_table(SENT)?;
    let entries = table.range((user, 0)..=(user, u64::MAX))?;
    entries.rev().take(max).map(|row| Ok(serde_json::from_slice(row?.1.value())?)).collect()
}

/// Removes the delivery log entries that are older than `before`.
pub(crate) fn prune_log(write: &WriteTransaction, before: u64) -> Result<()> {
    let is_recent = |value: &[u8]| {
        let entry = serde_json::from_slice::<Value>(value);
        entry.is_ok_and(|entry| entry["at"].as_u64() >= Some(before))
    };
    Ok(write.open_table(SENT)?.retain(|_, value| is_recent(value))?)
}

/// Returns the number of unsent emails.
pub(crate) fn len(read: &ReadTransaction) -> Result<u64> {
    Ok(read.open_table(OUTBOX)?.len()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::embedded::{State, searches};
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn a_row_of_format_1_round_trips() {
        let reason = json!({"kind": "new", "price_before": null, "status_before": null, "at": 7});
        let row = json!({
            "user": "ada", "search": "home", "to": "a@b.c", "subject": "New",
            "listings": [["1", reason]], "message_id": "<1@localhost>", "text": "text",
            "message": "message", "attempts": 2, "is_under_way": true, "next": 9,
        });
        let email: Email = serde_json::from_value(row.clone()).unwrap();
        assert_eq!(serde_json::to_value(email).unwrap(), row);
    }

    fn finished(id: u64, outcome: Outcome) -> Finished {
        let email = Arc::new(Email { subject: "revised".to_string(), ..Email::default() });
        Finished { id, email, outcome, receipt: None }
    }

    /// Creates the searches `one` and `two`, with the queued emails 1 and 2.
    async fn two_emails() -> (tempfile::TempDir, State) {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(&dir.path().join("state")).unwrap();
        for name in ["one", "two"] {
            let body = br#"{"zip":"98103","email":"a@b.c"}"#;
            let mut saved = SavedSearch::parse("ada", name, body).unwrap();
            saved.link = name.to_string();
            let email = Email::default().sent_by(&saved);
            state.write(|write| searches::save(write, saved)).await.unwrap();
            state.write(|write| add(write, email, 1)).await.unwrap();
        }
        (dir, state)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn deleting_a_user_removes_queued_and_claimed_emails() {
        let (_dir, state) = two_emails().await;
        state.write(|write| searches::delete(write, "ada", Some("one"))).await.unwrap();
        let claimed = state.write(|write| claim(write, &[1, 2])).await.unwrap();
        assert_eq!(claimed.iter().map(|(_, email)| &email.search).collect::<Vec<_>>(), ["two"]);
        state.write(|write| searches::delete(write, "ada", None)).await.unwrap();
        state.write(|write| finish(write, &finished(2, Outcome::Sent), 2)).await.unwrap();
        let left = state.read(|read| Ok((log(read, "ada", 9)?.len(), len(read)?)));
        assert_eq!(left.await.unwrap(), (0, 0));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn unsubscribing_cancels_the_queued_emails_of_that_search() {
        let (_dir, state) = two_emails().await;
        state.write(|write| searches::set_subscribed(write, "one", false)).await.unwrap();
        assert_eq!(state.read(|read| due(read, 1, &HashSet::new(), 9)).await.unwrap(), [2]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn pausing_cancels_queued_and_claimed_emails_even_if_the_search_resumes() {
        let (_dir, state) = two_emails().await;
        state.write(|write| claim(write, &[2])).await.unwrap();
        let has_origin = || state.read(|read| Ok(origin(read, 2, "a@b.c")?.is_some()));
        assert!(has_origin().await.unwrap());
        for (name, paused) in [("one", true), ("two", true), ("two", false)] {
            let body = json!({"zip": "98103", "email": "a@b.c", "paused": paused}).to_string();
            let saved = SavedSearch::parse("ada", name, body.as_bytes()).unwrap();
            state.write(|write| searches::save(write, saved)).await.unwrap();
        }
        assert!(!has_origin().await.unwrap());
        assert_eq!(state.read(len).await.unwrap(), 1, "the claimed email may still be logged");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn postponing_uses_no_attempt_and_only_what_was_attempted_is_logged() {
        let (_dir, state) = two_emails().await;
        let record = |id, outcome| state.write(move |it| finish(it, &finished(id, outcome), 2));
        record(1, Outcome::PostponedTo(7)).await.unwrap();
        let (_, email) = state.write(|write| claim(write, &[1])).await.unwrap().remove(0);
        assert_eq!((email.attempts, email.next), (0, 7));
        record(1, Outcome::Sent).await.unwrap();
        record(2, Outcome::Cancelled).await.unwrap();
        let entries = state.read(|read| log(read, "ada", 9)).await.unwrap();
        assert_eq!(entries.iter().map(|entry| &entry["subject"]).collect::<Vec<_>>(), ["revised"]);
        assert_eq!(state.read(len).await.unwrap(), 0);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_claim_persists_until_an_outcome_is_recorded() {
        let (_dir, state) = two_emails().await;
        state.write(|write| claim(write, &[1, 2])).await.unwrap();
        state.write(|write| finish(write, &finished(2, Outcome::Released), 1)).await.unwrap();
        assert_eq!(state.read(|read| due(read, 1, &HashSet::from([1]), 1)).await.unwrap(), [2]);
        let again = state.write(|write| claim(write, &[1, 2])).await.unwrap();
        assert_eq!((again[0].1.is_claimed, again[1].1.is_claimed), (true, false));
        assert_eq!(again[1].1.attempts, 0);
    }
}
