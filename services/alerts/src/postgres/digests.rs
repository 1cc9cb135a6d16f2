//! The schedule of the digests that are matched when they are due.
//!
//! Apart from its claim, a row changes only while its search's row in `schedules` is locked.

use std::collections::HashMap;

use super::{Postgres, Session, decode, outbox, schedules, signed, unsigned};
use crate::database::Result;
use crate::database::digests::{Period, Sequel};
use crate::database::notifications::{DueSearch, Settled};
use crate::model::schedule::{self, Timing};
use crate::users::saved::SavedSearch;

/// Longer than other claims, because a batch of digests takes longer to render.
const CLAIMED_UNTIL: &str = "now() + interval '60 seconds'";

impl Postgres {
    pub(crate) async fn due_digests(&self, now: u64, max: usize) -> Result<Vec<DueSearch>> {
        let mut session = self.session().await?;
        let sql = format!(
            "UPDATE digests SET claimed_until = {CLAIMED_UNTIL} WHERE search = ANY(ARRAY(
                SELECT search FROM digests WHERE due <= $1 AND claimed_until < now()
                ORDER BY due LIMIT $2 FOR UPDATE SKIP LOCKED
            )) RETURNING search, since, until"
        );
        let rows = session.query(&sql, &[&now.cast_signed(), &(max as i64)]).await?;
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let mut periods: HashMap<u64, Period> = rows.iter().map(period).collect();
        let mut due = schedules::load(&mut session, &signed(periods.keys().copied())).await?;
        due.iter_mut().for_each(|one| one.period = periods.remove(&one.search));
        // A replica of an earlier release deletes a search without its digest.
        remove(&mut session, &signed(periods.into_keys())).await?;
        Ok(due)
    }

    pub(crate) async fn renew_digests(&self, due: &[DueSearch]) -> Result<()> {
        let sql = format!(
            "UPDATE digests SET claimed_until = {CLAIMED_UNTIL} WHERE search = ANY(ARRAY(
                SELECT search FROM digests WHERE search = ANY($1) FOR UPDATE SKIP LOCKED
            ))"
        );
        let ids = signed(due.iter().map(|one| one.search));
        self.session().await?.execute(&sql, &[&ids]).await.map(drop)
    }
}

fn period(row: &tokio_postgres::Row) -> (u64, Period) {
    (unsigned(row, 0), Period::new(row.get(1), row.get(2)))
}

/// Starts a period, or continues the one that an edit has just ended. The digest takes over any
/// email that the search has scheduled.
pub(super) async fn open(
    session: &mut Session,
    id: i64,
    saved: &SavedSearch,
    now: u64,
) -> Result<()> {
    let sql = "WITH
        earlier AS (UPDATE schedules SET due = NULL WHERE search = $1 AND due IS NOT NULL),
        moved AS (UPDATE inboxes SET due = NULL, is_scheduled = false WHERE search = $1)
        INSERT INTO digests (search, due) SELECT search,
            coalesce(due, (SELECT due FROM inboxes WHERE search = $1 AND is_scheduled), $2)
        FROM schedules WHERE search = $1 ON CONFLICT (search) DO UPDATE SET until = NULL";
    let due = next_due(session, id, saved, now).await?;
    session.execute(sql, &[&id, &due]).await.map(drop)
}

/// Considers the recent emails, so that neither an upgrade nor an edit repeats this hour's digest.
async fn next_due(session: &mut Session, id: i64, saved: &SavedSearch, now: u64) -> Result<i64> {
    let row = session.one("SELECT sent FROM schedules WHERE search = $1", &[&id]).await?;
    let sent: Vec<u64> = decode(&row, 0)?;
    Ok(schedule::due(saved, &sent, now, Timing::Spread).cast_signed())
}

pub(super) async fn reschedule(
    session: &mut Session,
    id: i64,
    saved: &SavedSearch,
    now: u64,
) -> Result<()> {
    let due = next_due(session, id, saved, now).await?;
    // A search that is matched at each change has its pending email in `inboxes`. That row is
    // written in any case, to wait for a claim that is applying the previous timing.
    let sql = "WITH
        earlier AS (UPDATE schedules SET due = $2 WHERE search = $1 AND due IS NOT NULL),
        queued AS (UPDATE inboxes SET due = $2 WHERE search = $1 AND due IS NOT NULL)
        UPDATE digests SET due = $2 WHERE search = $1";
    session.execute(sql, &[&id, &due]).await?;
    outbox::reschedule(session, saved, due).await
}

async fn remove(session: &mut Session, ids: &[i64]) -> Result<()> {
    if ids.is_empty() {
        return Ok(());
    }
    session.execute("DELETE FROM digests WHERE search = ANY($1)", &[&ids]).await.map(drop)
}

/// Returns the periods of those of the locked searches that have one.
pub(super) async fn periods(session: &mut Session, locked: &[i64]) -> Result<HashMap<u64, Period>> {
    let sql = "SELECT search, since, until FROM digests WHERE search = ANY($1)";
    Ok(session.query(sql, &[&locked]).await?.iter().map(period).collect())
}

/// Replaces the periods that were rendered with their sequels.
pub(super) async fn continue_all(session: &mut Session, settled: &[Settled]) -> Result<()> {
    let mut ended = Vec::new();
    let mut next: (Vec<i64>, Vec<i64>, Vec<i64>) = Default::default();
    for Settled { search, sequel, .. } in settled {
        let search = search.cast_signed();
        match *sequel {
            Some(Sequel::Next { due, since }) => next.extend([(search, due.cast_signed(), since)]),
            Some(Sequel::Ended) => ended.push(search),
            None => {}
        }
    }
    if !next.0.is_empty() {
        let sql = "INSERT INTO digests (search, due, since)
            SELECT * FROM unnest($1::bigint[], $2::bigint[], $3::bigint[])
            ON CONFLICT (search) DO UPDATE SET due = excluded.due, since = excluded.since,
                since_time = DEFAULT, claimed_until = DEFAULT";
        session.execute(sql, &[&next.0, &next.1, &next.2]).await?;
    }
    remove(session, &ended).await
}
