//! The queue of notifications that await the next email of their search.

use std::ops::Range;

use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{
    NOTIFICATIONS, RECENT_HOMES, REPORTED, REPORTED_AT, SCHEDULES, SCHEDULES_DUE, SEARCHES,
    digests, get_by_id, outbox, put_by_id, suppressions,
};
use crate::comps::RETRY_DELAY_MS;
use crate::database::Result;
use crate::database::digests::{Digest, Period, Sequel};
use crate::database::notifications::{
    Current, DueSearch, Match, Outgoing, Pending, REPORTED_MAX, Rendered, Schedule,
};
use crate::database::outbox::Receipt;
use crate::database::recent_homes::RecentHomes;
use crate::model::notification::Notification;
use crate::model::schedule::{self, Timing};
use crate::users::saved::SavedSearch;

/// Returns the keys of a search in a table by search and listing.
fn keys(search: u64) -> Range<(u64, &'static str)> {
    (search, "")..(search + 1, "")
}

pub(super) fn schedule(write: &WriteTransaction, search: u64) -> Result<Schedule> {
    Ok(get_by_id(&write.open_table(SCHEDULES)?, search)?.unwrap_or_default())
}

/// Stores or removes the schedule of a search.
pub(super) fn store_schedule(
    write: &WriteTransaction,
    search: u64,
    new: Option<&Schedule>,
) -> Result<()> {
    let mut by_due = write.open_table(SCHEDULES_DUE)?;
    if let Some(due) = schedule(write, search)?.due {
        by_due.remove((due, search))?;
    }
    let mut schedules = write.open_table(SCHEDULES)?;
    let Some(new) = new else { return Ok(schedules.remove(search).map(drop)?) };
    if let Some(due) = new.due {
        by_due.insert((due, search), ())?;
    }
    put_by_id(&mut schedules, search, new)
}

/// Queues notifications, and schedules an email for each of their searches.
pub(super) fn add(write: &WriteTransaction, mut matches: Vec<Match>, now: u64) -> Result<()> {
    let searches = write.open_table(SEARCHES)?;
    let mut table = write.open_table(NOTIFICATIONS)?;
    matches.sort_by_key(|one| one.search);
    for matches in matches.chunk_by(|a, b| a.search == b.search) {
        let search = matches[0].search;
        let Some(saved) = get_by_id::<SavedSearch>(&searches, search)? else { continue };
        let mut schedule = schedule(write, search)?;
        for Match { listing, notification, .. } in matches {
            let key = (search, &listing[..]);
            let known =
                table.get(key)?.map(|it| serde_json::from_slice::<Notification>(it.value()));
            let merged = match known.transpose()? {
                Some(mut known) => {
                    known.merge(notification.clone());
                    known
                }
                None if schedule.admit() => notification.clone(),
                None => continue,
            };
            table.insert(key, serde_json::to_vec(&merged)?.as_slice())?;
        }
        let earliest = now + matches.iter().map(Match::delay_ms).min().unwrap_or(0);
        if schedule.due.is_none_or(|due| due > earliest) {
            let due = schedule::due(&saved, &schedule.sent, earliest, Timing::Punctual);
            schedule.due = Some(schedule.due.map_or(due, |known| known.min(due)));
        }
        store_schedule(write, search, Some(&schedule))?;
    }
    Ok(())
}

/// Returns up to `max` searches whose email is due at `now`.
pub(super) fn due(read: &ReadTransaction, now: u64, max: usize) -> Result<Vec<DueSearch>> {
    let by_due = read.open_table(SCHEDULES_DUE)?;
    let mut queue = by_due.range(..=(now, u64::MAX))?;
    let mut found = Vec::new();
    // Taking from both ends lets a new alert pass the backlog at the end of quiet hours.
    for row in (0..max).map_while(|at| if at < max / 2 { queue.next() } else { queue.next_back() })
    {
        found.extend(load(read, row?.0.value().1)?);
    }
    Ok(found)
}

pub(super) fn load(read: &ReadTransaction, search: u64) -> Result<Option<DueSearch>> {
    let Some(saved) = get_by_id::<SavedSearch>(&read.open_table(SEARCHES)?, search)? else {
        return Ok(None);
    };
    let schedule: Schedule = get_by_id(&read.open_table(SCHEDULES)?, search)?.unwrap_or_default();
    Ok(Some(DueSearch {
        is_suppressed: suppressions::reason(read, &saved.email)?.is_some(),
        round: schedule.round,
        overflow: schedule.overflow,
        notifications: pending(&read.open_table(NOTIFICATIONS)?, search)?.into_iter().collect(),
        ..DueSearch::new(search, saved)
    }))
}

fn pending(
    table: &impl ReadableTable<(u64, &'static str), &'static [u8]>,
    search: u64,
) -> Result<Pending> {
    let mut pending = Pending::new();
    for row in table.range(keys(search))? {
        let (key, json) = row?;
        pending.insert(key.value().1.to_string(), serde_json::from_slice(json.value())?);
    }
    Ok(pending)
}

pub(super) fn homes(
    table: &impl ReadableTable<u64, &'static [u8]>,
    search: u64,
) -> Result<Option<RecentHomes>> {
    table.get(search)?.map(|bytes| RecentHomes::decode(bytes.value())).transpose()
}

pub(super) fn reported(
    read: &ReadTransaction,
    pairs: &[(u64, String)],
) -> Result<Vec<Option<u64>>> {
    let table = read.open_table(REPORTED)?;
    let price =
        |(search, id): &(u64, String)| Ok(table.get((*search, &id[..]))?.map(|it| it.value()));
    pairs.iter().map(price).collect()
}

/// Applies the receipt of an alert that has left the outbox.
pub(super) fn acknowledge(write: &WriteTransaction, receipt: &Receipt, now: u64) -> Result<()> {
    let search = receipt.search;
    let Some(saved) = get_by_id(&write.open_table(SEARCHES)?, search)? else { return Ok(()) };
    if receipt.was_sent() {
        let mut schedule = schedule(write, search)?;
        schedule::record(&mut schedule.sent, now);
        // A match that arrived during the attempt was scheduled without counting this email.
        schedule.due = schedule.due.map(|due| schedule::permitted(&saved, &schedule.sent, due));
        store_schedule(write, search, Some(&schedule))?;
        let mut table = write.open_table(RECENT_HOMES)?;
        let mut homes = homes(&table, search)?.unwrap_or_default();
        receipt.mentions.iter().for_each(|mention| homes.add(*mention));
        table.insert(search, homes.encode().as_slice())?;
    }
    if receipt.is_instant {
        release(write, search, &saved, now)?;
    }
    record_opportunities(write, search, &receipt.opportunities, now)?;
    add(write, receipt.deferred_matches().collect(), now + RETRY_DELAY_MS)
}

/// Schedules the matches that were held behind a queued email.
fn release(write: &WriteTransaction, search: u64, saved: &SavedSearch, now: u64) -> Result<()> {
    let schedule = schedule(write, search)?;
    if !schedule.is_held {
        return Ok(());
    }
    let due = Some(schedule::due(saved, &schedule.sent, now, Timing::Punctual));
    store_schedule(write, search, Some(&Schedule { due, is_held: false, ..schedule }))
}

/// Removes the queue, the schedule and the memory of a deleted search.
pub(super) fn remove(write: &WriteTransaction, search: u64) -> Result<()> {
    write.open_table(RECENT_HOMES)?.remove(search)?;
    for table in [REPORTED, REPORTED_AT] {
        write.open_table(table)?.retain_in(keys(search), |_, _| false)?;
    }
    write.open_table(NOTIFICATIONS)?.retain_in(keys(search), |_, _| false)?;
    digests::store(write, search, None)?;
    store_schedule(write, search, None)
}

/// Replaces the rendered notifications with their email, if there is one.
pub(super) fn complete(write: &WriteTransaction, rendered: Rendered, now: u64) -> Result<()> {
    let search = rendered.due.search;
    let Some(saved) = get_by_id(&write.open_table(SEARCHES)?, search)? else { return Ok(()) };
    let schedule = schedule(write, search)?;
    let digest = digests::find(write, search)?;
    let period = digest.map(|digest| Period::new(digest.since, digest.until));
    if !rendered.is_current(&schedule, period) {
        return Ok(());
    }
    let mut table = write.open_table(NOTIFICATIONS)?;
    let is_queued = !outbox::alerts(write, &saved)?.is_empty();
    let current = Current { saved, schedule, pending: pending(&table, search)?, period, is_queued };
    let settled = rendered.settle(current, now, Timing::Punctual);
    table.retain_in(keys(search), |_, _| false)?;
    for (listing, notification) in &settled.pending {
        table.insert((search, &listing[..]), serde_json::to_vec(notification)?.as_slice())?;
    }
    store_schedule(write, search, Some(&settled.schedule))?;
    match settled.sequel {
        Some(Sequel::Next { due, since }) => {
            let until = digest.and_then(|digest| digest.until);
            digests::store(
                write,
                search,
                Some(Digest { until, ..digests::starting(due, since, now) }),
            )?;
        }
        Some(Sequel::Ended) => digests::store(write, search, None)?,
        None => {}
    }
    let Some(Outgoing { email, due }) = settled.outgoing else { return Ok(()) };
    outbox::add(write, email, due)
}

/// Remembers the opportunities of an email, and forgets the oldest beyond [`REPORTED_MAX`].
fn record_opportunities(
    write: &WriteTransaction,
    search: u64,
    opportunities: &[(String, u64)],
    now: u64,
) -> Result<()> {
    if opportunities.is_empty() {
        return Ok(());
    }
    let mut prices = write.open_table(REPORTED)?;
    let mut times = write.open_table(REPORTED_AT)?;
    for (listing, price) in opportunities {
        prices.insert((search, &listing[..]), price)?;
        times.insert((search, &listing[..]), now)?;
    }
    let mut all = Vec::new();
    for row in prices.range(keys(search))? {
        let key = row?.0;
        all.push((times.get(key.value())?.map(|time| time.value()), key.value().1.to_string()));
    }
    all.sort_unstable();
    for (_, listing) in all.iter().rev().skip(REPORTED_MAX) {
        prices.remove((search, &listing[..]))?;
        times.remove((search, &listing[..]))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::embedded::State;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_search_forgets_its_oldest_opportunities() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let state = State::open(&dir.path().join("state"))?;
        let email = |ids: Range<usize>| Vec::from_iter(ids.map(|id| (id.to_string(), 5)));
        let record = move |write: &WriteTransaction| {
            record_opportunities(write, 1, &email(9..10), 1)?;
            record_opportunities(write, 2, &email(9..10), 1)?;
            record_opportunities(write, 1, &email(10..10 + REPORTED_MAX), 2)
        };
        state.write(record).await?;
        let pairs = [(1, "9"), (1, "10"), (2, "9")].map(|(search, id)| (search, id.to_string()));
        assert_eq!(reported(&state.begin_read()?, &pairs)?, [None, Some(5), Some(5)]);
        Ok(())
    }
}
