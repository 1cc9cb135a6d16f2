//! The schedule of the digests that are matched when they are due.

use platbook_server::Clock;
use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{
    DIGESTS, DIGESTS_DUE, DIGESTS_SINCE, METADATA, get_by_id, histories, notifications, outbox,
    put_by_id,
};
use crate::database::Result;
use crate::database::digests::{Digest, Period};
use crate::database::notifications::{DueSearch, Schedule};
use crate::model::schedule::{self, Timing};
use crate::users::saved::SavedSearch;

pub(super) fn find(write: &WriteTransaction, search: u64) -> Result<Option<Digest>> {
    get_by_id(&write.open_table(DIGESTS)?, search)
}

/// Stores or removes the digest of a search.
pub(super) fn store(write: &WriteTransaction, search: u64, digest: Option<Digest>) -> Result<()> {
    let mut digests = write.open_table(DIGESTS)?;
    let mut by_due = write.open_table(DIGESTS_DUE)?;
    let mut by_start = write.open_table(DIGESTS_SINCE)?;
    if let Some(old) = get_by_id::<Digest>(&digests, search)? {
        by_due.remove((old.due, search))?;
        by_start.remove((old.since_time, search))?;
        digests.remove(search)?;
    }
    let Some(digest) = digest else { return Ok(()) };
    by_due.insert((digest.due, search), ())?;
    by_start.insert((digest.since_time, search), ())?;
    put_by_id(&mut digests, search, &digest)
}

/// Returns a period that starts at `now`, which is in Unix milliseconds.
pub(super) fn starting(due: u64, since: i64, now: u64) -> Digest {
    Digest { due, since, since_time: (now / 1_000).cast_signed(), until: None }
}

/// Starts a period, or continues the one that an edit has just ended. The digest takes over any
/// email that the search has scheduled.
pub(super) fn open(write: &WriteTransaction, search: u64, saved: &SavedSearch) -> Result<()> {
    let mut schedule = notifications::schedule(write, search)?;
    let scheduled = schedule.due.take();
    let digest = match find(write, search)? {
        Some(digest) => Digest { until: None, ..digest },
        None => {
            let now = Clock::system().wall().0;
            let next = || schedule::due(saved, &schedule.sent, now, Timing::Punctual);
            let since = histories::last_stamp(&write.open_table(METADATA)?)?;
            starting(scheduled.unwrap_or_else(next), since, now)
        }
    };
    if scheduled.is_some() {
        notifications::store_schedule(write, search, Some(&schedule))?;
    }
    store(write, search, Some(digest))
}

/// Makes the current period the last one.
pub(super) fn close(write: &WriteTransaction, search: u64) -> Result<()> {
    let Some(digest) = find(write, search)?.filter(|it| it.until.is_none()) else { return Ok(()) };
    let until = Some(histories::last_stamp(&write.open_table(METADATA)?)?);
    store(write, search, Some(Digest { until, ..digest }))
}

/// Applies the new timing of a search to its queued email and to its next one.
pub(super) fn reschedule(write: &WriteTransaction, search: u64, saved: &SavedSearch) -> Result<()> {
    let schedule = notifications::schedule(write, search)?;
    let due = schedule::due(saved, &schedule.sent, Clock::system().wall().0, Timing::Punctual);
    outbox::reschedule(write, saved, due)?;
    if schedule.due.is_some() {
        notifications::store_schedule(
            write,
            search,
            Some(&Schedule { due: Some(due), ..schedule }),
        )?;
    }
    store(write, search, find(write, search)?.map(|digest| Digest { due, ..digest }))
}

pub(super) fn due(read: &ReadTransaction, now: u64, max: usize) -> Result<Vec<DueSearch>> {
    let digests = read.open_table(DIGESTS)?;
    let mut found = Vec::new();
    for row in read.open_table(DIGESTS_DUE)?.range(..=(now, u64::MAX))?.take(max) {
        let (_, search) = row?.0.value();
        let digest = get_by_id::<Digest>(&digests, search)?;
        let period = digest.map(|digest| Period::new(digest.since, digest.until));
        found.extend(notifications::load(read, search)?.map(|due| DueSearch { period, ..due }));
    }
    found.sort_unstable_by_key(|due| due.search);
    Ok(found)
}
