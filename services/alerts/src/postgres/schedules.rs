//! Claims due searches, and stores their emails and the prices at which they reported
//! opportunities.
//!
//! A claim only avoids wasted work. The `round` of a search's schedule decides which replica's
//! email is stored, so a listing never appears in two emails for the same event.

use std::collections::{BTreeMap, HashMap, HashSet};

use tokio_postgres::Row;

use super::inbox::Inbox;
use super::{
    Postgres, Session, decode, digests, notifications, outbox, searches, signed, unsigned,
};
use crate::database::Result;
use crate::database::notifications::{
    Current, DueSearch, REPORTED_MAX, Rendered, Schedule, Settled,
};
use crate::database::outbox::Receipt;
use crate::database::replicas::CLAIM_SECONDS;
use crate::model::schedule;
use crate::model::schedule::Timing;
use crate::users::saved::SavedSearch;

/// A batch of due searches ends once its inboxes have this size: about 10,000 notifications.
const BATCH_BYTES: i64 = 256 << 10;

impl Postgres {
    pub(crate) async fn due_searches(&self, now: u64, max: usize) -> Result<Vec<DueSearch>> {
        let mut due = claim_earlier(&mut self.session().await?, now, max).await?;
        loop {
            let mut session = self.begin().await?;
            let claimed = claim(&mut session, now, max).await?;
            session.commit().await?;
            let Some(mut claimed) = claimed else { return Ok(due) };
            let known: HashSet<u64> = due.iter().map(|one| one.search).collect();
            claimed.retain(|one| !known.contains(&one.search));
            due.extend(claimed);
            // A batch in which every email has to wait does not mean that nothing else is due.
            if !due.is_empty() {
                return Ok(due);
            }
        }
    }

    pub(crate) async fn complete(&self, mut rendered: Vec<Rendered>, now: u64) -> Result<()> {
        let mut session = self.begin().await?;
        let ids = signed(rendered.iter().map(|one| one.due.search));
        let mut locked = lock(&mut session, &ids).await?;
        let periods = digests::periods(&mut session, &ids).await?;
        rendered.retain(|one| {
            let period = periods.get(&one.due.search).copied();
            locked.get(&one.due.search).is_some_and(|schedule| one.is_current(schedule, period))
        });
        let ids = signed(rendered.iter().map(|one| one.due.search));
        let mut searches: HashMap<_, _> =
            searches::load(&mut session, &ids).await?.into_iter().collect();
        let mut inboxes = notifications::take(&mut session, &ids).await?;
        let queued = outbox::queued(&mut session, &rendered).await?;
        let mut settled = Vec::new();
        let mut idle = HashSet::new();
        for one in rendered {
            let search = one.due.search;
            let Some((saved, mut schedule)) = searches.remove(&search).zip(locked.remove(&search))
            else {
                continue;
            };
            let inbox = inboxes.remove(&search);
            // An empty digest changes only its period.
            if one.email.is_none()
                && inbox.is_none()
                && schedule.due.is_none()
                && schedule.overflow == 0
            {
                idle.insert(search);
            }
            let Inbox { pending, overflow } = inbox.unwrap_or_default();
            schedule.overflow += overflow;
            let period = periods.get(&search).copied();
            settled.push(one.settle(
                Current { saved, schedule, pending, period, is_queued: queued.contains(&search) },
                now,
                Timing::Spread,
            ));
        }
        notifications::put_back(&mut session, &settled).await?;
        digests::continue_all(&mut session, &settled).await?;
        settled.retain(|one| !idle.contains(&one.search));
        store(&mut session, &settled).await?;
        let emails = settled.into_iter().filter_map(|one| one.outgoing);
        outbox::add(&mut session, emails.map(|it| (it.email, it.due)).collect()).await?;
        session.commit().await
    }

    pub(crate) async fn reported(&self, pairs: Vec<(u64, String)>) -> Result<Vec<Option<u64>>> {
        let sql = "SELECT (SELECT price FROM reported WHERE search = s AND listing = l)
            FROM unnest($1::bigint[], $2::text[]) WITH ORDINALITY pair (s, l, n) ORDER BY n";
        let searches = signed(pairs.iter().map(|(search, _)| *search));
        let listings: Vec<&String> = pairs.iter().map(|(_, listing)| listing).collect();
        let rows = self.session().await?.query(sql, &[&searches, &listings]).await?;
        Ok(rows.iter().map(|row| row.get::<_, Option<i64>>(0).map(i64::cast_unsigned)).collect())
    }
}

/// Claims the due inboxes whose search may send now, and schedules the others. Returns `None` if
/// there are neither. An edit of a search's timing waits for the lock on its inbox.
async fn claim(session: &mut Session, now: u64, max: usize) -> Result<Option<Vec<DueSearch>>> {
    let sql = "SELECT search, due, is_scheduled FROM (
            SELECT *, sum(bytes) OVER (ROWS UNBOUNDED PRECEDING) - bytes AS earlier FROM (
                SELECT search, due, is_scheduled, octet_length(older) + octet_length(recent) bytes
                FROM inboxes WHERE due <= $1 AND claimed_until < now()
                ORDER BY due LIMIT $2 FOR UPDATE SKIP LOCKED
            ) locked
        ) counted WHERE earlier < $3::bigint";
    let rows = session.query(sql, &[&now.cast_signed(), &(max as i64), &BATCH_BYTES]).await?;
    if rows.is_empty() {
        return Ok(None);
    }
    let mut rows: HashMap<u64, &Row> = rows.iter().map(|row| (unsigned(row, 0), row)).collect();
    let mut columns: (Vec<i64>, Vec<i64>) = Default::default();
    let ids = signed(rows.keys().copied());
    let is_due = |search: u64, saved: &SavedSearch, sent: &[u64]| {
        let Some(row) = rows.remove(&search) else { return false };
        let mut time = unsigned(row, 1);
        if !row.get::<_, bool>(2) {
            time = schedule::due(saved, sent, time, Timing::Spread);
        }
        columns.extend([(search.cast_signed(), time.cast_signed())]);
        time <= now
    };
    let claimed = load_if(session, &ids, is_due).await?;
    // A search can be deleted between its match and the commit of that match.
    let sql = "WITH deleted AS (DELETE FROM inboxes WHERE search = ANY($5))
        INSERT INTO inboxes (search, due) SELECT * FROM unnest($1::bigint[], $2::bigint[])
        ON CONFLICT (search) DO UPDATE SET due = excluded.due, is_scheduled = true, claimed_until =
            CASE WHEN excluded.due <= $3 THEN now() + make_interval(secs => $4) ELSE 'epoch' END";
    let seconds = f64::from(CLAIM_SECONDS);
    let deleted = signed(rows.into_keys());
    session.execute(sql, &[&columns.0, &columns.1, &now.cast_signed(), &seconds, &deleted]).await?;
    Ok(Some(claimed))
}

/// Claims searches that an earlier release or a migration has scheduled.
async fn claim_earlier(session: &mut Session, now: u64, max: usize) -> Result<Vec<DueSearch>> {
    const BATCH_NOTIFICATIONS: i64 = 10_000;
    let sql = "UPDATE schedules SET claimed_until = now() + make_interval(secs => $3)
        WHERE search = ANY(ARRAY(
            SELECT search FROM (
                SELECT search, sum(pending) OVER (ROWS UNBOUNDED PRECEDING) - pending AS earlier
                FROM (
                    SELECT search, pending FROM schedules WHERE due <= $1 AND claimed_until < now()
                    ORDER BY due LIMIT $2 FOR UPDATE SKIP LOCKED
                ) locked
            ) counted WHERE earlier < $4::bigint
        ))
        RETURNING search";
    let seconds = f64::from(CLAIM_SECONDS);
    let now = now.cast_signed();
    let rows = session.query(sql, &[&now, &(max as i64), &seconds, &BATCH_NOTIFICATIONS]).await?;
    let ids: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
    load(session, &ids).await
}

/// Reads the searches that still exist, in order.
pub(super) async fn load(session: &mut Session, ids: &[i64]) -> Result<Vec<DueSearch>> {
    load_if(session, ids, |_, _, _| true).await
}

/// Like [`load`], but reads no further for a search that `is_wanted` rejects, given its ID and the
/// times of its recent emails.
async fn load_if(
    session: &mut Session,
    ids: &[i64],
    mut is_wanted: impl FnMut(u64, &SavedSearch, &[u64]) -> bool,
) -> Result<Vec<DueSearch>> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    // The round is read first. Notifications that another replica has sent since then make this
    // round stale, instead of being sent again in the next one.
    let sql = "SELECT search, round, overflow, sent FROM schedules WHERE search = ANY($1)";
    let rows = session.query(sql, &[&ids]).await?;
    let schedules: HashMap<u64, &Row> = rows.iter().map(|row| (unsigned(row, 0), row)).collect();
    let mut found = Vec::new();
    for (search, saved) in searches::load(session, ids).await? {
        if let Some(row) = schedules.get(&search)
            && is_wanted(search, &saved, &decode::<Vec<u64>>(row, 3)?)
        {
            found.push((search, saved));
        }
    }
    if found.is_empty() {
        return Ok(Vec::new());
    }
    let ids = signed(found.iter().map(|(search, _)| *search));
    let mut inboxes = notifications::read(session, &ids).await?;
    let addresses: Vec<&str> = found.iter().map(|(_, saved)| saved.email.as_str()).collect();
    let reasons = outbox::suppression_reasons(session, &addresses).await?;
    let mut loaded = BTreeMap::new();
    for ((search, saved), reason) in found.into_iter().zip(reasons) {
        let row = schedules[&search];
        let inbox = inboxes.remove(&search).unwrap_or_default();
        let due = DueSearch {
            is_suppressed: reason.is_some(),
            round: row.get(1),
            overflow: unsigned(row, 2) + inbox.overflow,
            notifications: inbox.pending.into_iter().collect(),
            ..DueSearch::new(search, saved)
        };
        loaded.insert(search, due);
    }
    Ok(loaded.into_values().collect())
}

/// Locks the schedules that exist, and returns them.
pub(super) async fn lock(session: &mut Session, ids: &[i64]) -> Result<HashMap<u64, Schedule>> {
    let sql = "SELECT search, due, sent, round, pending, overflow FROM schedules
        WHERE search = ANY($1) ORDER BY search FOR UPDATE";
    let mut found = HashMap::new();
    for row in session.query(sql, &[&ids]).await? {
        let schedule = Schedule {
            due: row.get::<_, Option<i64>>(1).map(i64::cast_unsigned),
            sent: decode(&row, 2)?,
            round: row.get(3),
            pending: unsigned(&row, 4),
            overflow: unsigned(&row, 5),
            is_held: false,
        };
        found.insert(unsigned(&row, 0), schedule);
    }
    Ok(found)
}

/// Stores locked schedules. Their due times and pending notifications are in the inboxes.
async fn store(session: &mut Session, settled: &[Settled]) -> Result<()> {
    let sql = "INSERT INTO schedules (search, round, overflow)
        SELECT * FROM unnest($1::bigint[], $2::bigint[], $3::bigint[])
        ON CONFLICT (search) DO UPDATE SET round = excluded.round, overflow = excluded.overflow,
            due = NULL, pending = 0, claimed_until = 'epoch'";
    let searches = signed(settled.iter().map(|one| one.search));
    let rounds: Vec<i64> = settled.iter().map(|one| one.schedule.round).collect();
    let overflows = signed(settled.iter().map(|one| one.schedule.overflow));
    session.execute(sql, &[&searches, &rounds, &overflows]).await.map(drop)
}

/// Remembers the opportunities of emails, and forgets the oldest beyond [`REPORTED_MAX`].
pub(super) async fn add_reported(
    session: &mut Session,
    receipts: &[&Receipt],
    now: u64,
) -> Result<()> {
    // One statement cannot update a row twice.
    let mut unique = BTreeMap::new();
    for Receipt { search, opportunities, .. } in receipts {
        unique.extend(opportunities.iter().map(|(id, price)| ((search.cast_signed(), id), *price)));
    }
    let (mut searches, listings): (Vec<i64>, Vec<&String>) = unique.keys().copied().unzip();
    let prices = signed(unique.into_values());
    if searches.is_empty() {
        return Ok(());
    }
    let sql = "INSERT INTO reported (at, search, listing, price)
        SELECT $1, * FROM unnest($2::bigint[], $3::text[], $4::bigint[])
        ON CONFLICT (search, listing) DO UPDATE SET price = excluded.price, at = excluded.at";
    session.execute(sql, &[&now.cast_signed(), &searches, &listings, &prices]).await?;
    searches.dedup();
    let sql = "DELETE FROM reported WHERE ctid = ANY(ARRAY(
        SELECT oldest.place FROM unnest($1::bigint[]) id, LATERAL (
            SELECT ctid AS place FROM reported WHERE search = id
            ORDER BY at DESC NULLS LAST OFFSET $2
        ) oldest
    ))";
    session.execute(sql, &[&searches, &(REPORTED_MAX as i64)]).await.map(drop)
}
