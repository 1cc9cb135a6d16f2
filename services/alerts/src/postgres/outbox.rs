//! The queue of emails, what each recipient has already heard of, and the suppression list. As in
//! the embedded file, lookups in that list try both spellings of an address.
//!
//! A replica commits a claim before it sends an email, and renews the claim until it has recorded
//! the outcome. If the claim expires, any replica sends the email again with the same `Message-ID`.
//!
//! Since format 5, `held_until` has the claim and `claimed_until` is infinite. A row of an earlier
//! format has only `claimed_until`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::log::{PERIOD_DAYS, SLOTS, TODAY};
use super::receipts::homes;
use super::{Postgres, Session, decode, lock_key, log, receipts, signed, text, unsigned};
use crate::database::Result;
use crate::database::notifications::Rendered;
use crate::database::outbox::{
    Claims, Email, Exchange, Finished, LOG_DAYS, Origin, Outcome, YIELD_MS,
};
use crate::database::recipients::{LOGGED_MAX, MailQuery, QUEUED_MAX, UserMail};
use crate::database::replicas::CLAIM_SECONDS;
use crate::database::suppressions::Suppression;
use crate::model::schedule;
use crate::users::address::canonical;
use crate::users::saved::SavedSearch;

const IS_UNCLAIMED: &str = "coalesce(held_until, claimed_until) < now()";
/// A confirmation has no listings. No text can imitate this, because its quotes are escaped.
const IS_ALERT: &str = r#"strpos(json, '"listings":[]') = 0"#;
/// A longer outbox is estimated from its statistics.
const COUNTED_MAX: i64 = 100_000;
/// The maximum number of rows that one statement prunes.
const PRUNED_MAX: u64 = 5_000;

const DAY_MS: u64 = 86_400_000;

impl Postgres {
    pub(crate) async fn queue_email(&self, email: Email, now: u64) -> Result<()> {
        let mut session = self.begin().await?;
        add(&mut session, vec![(email, schedule::urgent(now))]).await?;
        session.commit().await
    }

    /// Repeating an exchange after an unknown outcome is harmless: its claims expire.
    pub(crate) async fn exchange(&self, exchange: Exchange) -> Result<Claims> {
        let Exchange { finished, held, renew, free, now } = exchange;
        let held = signed(held);
        let seconds = f64::from(CLAIM_SECONDS);
        let mut session = self.begin().await?;
        let searches = receipts::lock(&mut session, &finished).await?;
        let mut removed = log(&mut session, &finished, now).await?;
        removed.extend(self.discard(&mut session, &finished).await?);
        let ended = finished.iter().filter(|one| removed.contains(&one.id));
        let ended = ended.flat_map(|one| &one.receipt).collect();
        receipts::apply(&mut session, searches, ended, now).await?;
        self.requeue(&mut session, &finished).await?;
        let mut claims = Claims { claimed: Vec::new(), renewed: Vec::new() };
        if renew && !held.is_empty() {
            let sql = "UPDATE outbox SET held_until = now() + make_interval(secs => $3)
                WHERE id = ANY($1) AND owner = $2 RETURNING id";
            let rows = session.query(sql, &[&held, &self.owner, &seconds]).await?;
            claims.renewed = rows.iter().map(|row| unsigned(row, 0)).collect();
        }
        let sql = format!(
            "UPDATE outbox SET owner = $4, claims = claims + 1, claimed_until = 'infinity',
                held_until = now() + make_interval(secs => $5)
            WHERE id = ANY(ARRAY(
                SELECT id FROM outbox WHERE due <= $1 AND {IS_UNCLAIMED} AND id <> ALL($2)
                ORDER BY due LIMIT $3 FOR UPDATE SKIP LOCKED
            ))
            RETURNING id, json, attempts, claims"
        );
        let now = now.cast_signed();
        let rows =
            session.query(&sql, &[&now, &held, &(free as i64), &self.owner, &seconds]).await?;
        session.commit().await?;
        for row in rows {
            let attempts = unsigned(&row, 2) as u32;
            let email = Email { attempts, is_claimed: unsigned(&row, 3) > 1, ..decode(&row, 1)? };
            claims.claimed.push((unsigned(&row, 0), email));
        }
        Ok(claims)
    }

    pub(crate) async fn origins(&self, emails: Vec<(u64, String)>) -> Result<HashMap<u64, Origin>> {
        let sql = "SELECT email, found.*,
                (SELECT true FROM suppressions WHERE address IN (given, canonical) LIMIT 1) IS TRUE
            FROM unnest($1::bigint[], $2::text[], $3::text[]) wanted (email, given, canonical),
            LATERAL (SELECT user_id, search_name FROM outbox WHERE id = email LIMIT 1) o,
            LATERAL (
                SELECT s.id, s.json, (SELECT sent FROM schedules WHERE search = s.id)
                FROM searches s
                WHERE s.user_id = o.user_id AND s.name = o.search_name LIMIT 1
            ) found";
        let ids = signed(emails.iter().map(|(id, _)| *id));
        let given: Vec<&String> = emails.iter().map(|(_, address)| address).collect();
        let spelled: Vec<String> = given.iter().map(|address| canonical(address)).collect();
        let mut found = HashMap::new();
        for row in self.session().await?.query(sql, &[&ids, &given, &spelled]).await? {
            let saved = decode(&row, 2)?;
            let origin = Origin {
                search: unsigned(&row, 1),
                saved,
                sent: decode(&row, 3)?,
                is_suppressed: row.get(4),
            };
            found.insert(unsigned(&row, 0), origin);
        }
        Ok(found)
    }

    /// Removes the cancelled emails, unless another replica has claimed them. Returns their IDs.
    async fn discard(&self, session: &mut Session, finished: &[Finished]) -> Result<Vec<u64>> {
        let cancelled = finished.iter().filter(|one| one.outcome == Outcome::Cancelled);
        let ids = signed(cancelled.map(|one| one.id));
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let sql = "DELETE FROM outbox WHERE id = ANY($1) AND owner = $2 RETURNING id";
        let rows = session.query(sql, &[&ids, &self.owner]).await?;
        Ok(rows.iter().map(|row| unsigned(row, 0)).collect())
    }

    /// Releases the emails that stay in the outbox, unless another replica has claimed them.
    async fn requeue(&self, session: &mut Session, finished: &[Finished]) -> Result<()> {
        let retry_at = |one: &Finished| match one.outcome {
            Outcome::RetryAt(time) | Outcome::PostponedTo(time) => {
                Some((one.id.cast_signed(), Some(time.cast_signed())))
            }
            Outcome::Released | Outcome::Yielded => Some((one.id.cast_signed(), None)),
            Outcome::Sent | Outcome::Suppress(_) | Outcome::Expired(_) | Outcome::Cancelled => None,
        };
        let (ids, times): (Vec<i64>, Vec<Option<i64>>) =
            finished.iter().filter_map(retry_at).unzip();
        if ids.is_empty() {
            return Ok(());
        }
        let failed = finished.iter().filter(|one| matches!(one.outcome, Outcome::RetryAt(_)));
        let failed = signed(failed.map(|one| one.id));
        let yielded = finished.iter().filter(|one| one.outcome == Outcome::Yielded);
        let yielded = signed(yielded.map(|one| one.id));
        let seconds = YIELD_MS as f64 / 1_000.0;
        let sql = "UPDATE outbox SET owner = NULL, claims = 0, held_until = CASE
                    WHEN id = ANY($5::bigint[]) THEN now() + make_interval(secs => $6) ELSE 'epoch'
                END,
                due = coalesce(($2::bigint[])[array_position($1::bigint[], id)], due),
                attempts = attempts + (id = ANY($4::bigint[]))::integer
            WHERE id = ANY($1::bigint[]) AND owner = $3";
        session.execute(sql, &[&ids, &times, &self.owner, &failed, &yielded, &seconds]).await?;
        Ok(())
    }

    pub(crate) async fn outbox_len(&self) -> Result<u64> {
        let sql = "SELECT CASE WHEN count(*) < $1 THEN count(*) ELSE greatest(
                count(*), (SELECT reltuples::bigint FROM pg_class WHERE oid = 'outbox'::regclass)
            ) END
            FROM (SELECT FROM outbox ORDER BY due LIMIT $1) counted";
        Ok(unsigned(&self.session().await?.one(sql, &[&COUNTED_MAX]).await?, 0))
    }

    pub(super) async fn prune_rows(&self, now: u64, before: u64) -> Result<()> {
        let mut session = self.session().await?;
        for (table, column, cutoff) in [
            ("sign_in_requests", "expires", now),
            ("sign_in_links", "expires", now),
            ("deliveries", "at", before),
        ] {
            let sql = format!(
                "DELETE FROM {table} WHERE ctid = ANY(ARRAY(
                    SELECT ctid FROM {table} WHERE {column} < $1
                    ORDER BY {column} LIMIT {PRUNED_MAX} FOR UPDATE SKIP LOCKED
                ))"
            );
            while session.execute(&sql, &[&cutoff.cast_signed()]).await? == PRUNED_MAX {}
        }
        Ok(())
    }

    pub(crate) async fn user_mail(&self, query: MailQuery) -> Result<HashMap<String, UserMail>> {
        let (users, times): (Vec<String>, Vec<u64>) = query.0.into_iter().unzip();
        let hashes: Vec<Vec<u8>> = users.iter().map(|user| log::user_hash(user)).collect();
        let age = |since: &u64| self.now().saturating_sub(*since).div_ceil(DAY_MS);
        let days = signed(times.iter().map(|since| age(since).min(LOG_DAYS.into())));
        let times = signed(times);
        let mut session = self.session().await?;
        let mut found: HashMap<String, UserMail> = HashMap::new();
        for row in session.query(&statement(), &[&users, &hashes, &times, &days]).await? {
            let mail = found.entry(row.get(0)).or_default();
            let time = unsigned(&row, 3);
            match row.get(1) {
                "queued" => {
                    // Cancelling and retrying change only the columns.
                    let email = Email { search: row.get(4), next: time, ..decode(&row, 5)? };
                    mail.queued.push((unsigned(&row, 2), email));
                }
                "packed" => mail.logged.push(log::unpack(row.get(6), time)?),
                "logged" => mail.logged.push(decode(&row, 5)?),
                "homes" => mail.homes.push((decode(&row, 5)?, homes(row.get(6), row.get(4))?)),
                _ => mail.searches.push(decode(&row, 5)?),
            }
        }
        Ok(found)
    }

    pub(crate) async fn suppress(&self, entries: Vec<Suppression>) -> Result<()> {
        let mut session = self.begin().await?;
        suppress(&mut session, &entries).await?;
        session.commit().await
    }

    pub(crate) async fn suppressions(&self, after: String, max: usize) -> Result<Vec<Suppression>> {
        let sql = "SELECT address, reason FROM suppressions WHERE address > $1
            ORDER BY address LIMIT $2";
        let rows = self.session().await?.query(sql, &[&text(&after), &(max as i64)]).await?;
        Ok(rows.iter().map(|row| Suppression { address: row.get(0), reason: row.get(1) }).collect())
    }

    pub(crate) async fn lift(&self, address: String) -> Result<()> {
        let mut session = self.begin().await?;
        lift_suppression(&mut session, &text(&address)).await?;
        session.commit().await
    }

    pub(crate) async fn lift_by_reason(&self, reason: String) -> Result<u64> {
        let mut session = self.begin().await?;
        let sql = "DELETE FROM suppressions WHERE strpos(reason, $1) > 0";
        let lifted = session.execute(sql, &[&text(&reason)]).await?;
        session.commit().await.map(|()| lifted)
    }
}

/// Queues emails with their due times. This must be the last step of its transaction.
pub(super) async fn add(session: &mut Session, emails: Vec<(Email, u64)>) -> Result<()> {
    let (emails, times): (Vec<Email>, Vec<u64>) = emails.into_iter().unzip();
    let users: Vec<&str> = emails.iter().map(|email| email.user.as_str()).collect();
    // A user's emails must become visible in the order of their IDs. Otherwise two emails about one
    // change could each find no earlier one to wait for.
    let keys: BTreeSet<i64> = users.iter().map(|user| lock_key("outbox", user)).collect();
    let sql = "SELECT pg_advisory_xact_lock(key) FROM unnest($1::bigint[]) key";
    session.execute(sql, &[&Vec::from_iter(keys)]).await?;
    let searches: Vec<&str> = emails.iter().map(|email| email.search.as_str()).collect();
    let values =
        emails.iter().map(serde_json::to_string).collect::<serde_json::Result<Vec<_>>>()?;
    let sql = "INSERT INTO outbox (due, user_id, search_name, json, claimed_until, held_until)
        SELECT *, 'infinity', 'epoch'
        FROM unnest($1::bigint[], $2::text[], $3::text[], $4::text[])";
    session.execute(sql, &[&signed(times), &users, &searches, &values]).await.map(drop)
}

/// Returns those of the searches with a draft that still have an earlier alert in the outbox.
pub(super) async fn queued(session: &mut Session, rendered: &[Rendered]) -> Result<HashSet<u64>> {
    let mut columns: (Vec<i64>, Vec<&String>, Vec<&String>) = Default::default();
    for Rendered { due, .. } in rendered.iter().filter(|one| one.email.is_some()) {
        columns.extend([(due.search.cast_signed(), &due.saved.user, &due.saved.name)]);
    }
    let sql = format!(
        "SELECT search FROM unnest($1::bigint[], $2::text[], $3::text[]) s (search, wanted, name),
        LATERAL (
            SELECT FROM outbox WHERE user_id = wanted AND search_name = name AND {IS_ALERT} LIMIT 1
        ) found"
    );
    let rows = session.query(&sql, &[&columns.0, &columns.1, &columns.2]).await?;
    Ok(rows.iter().map(|row| unsigned(row, 0)).collect())
}

/// Moves the next attempt of a search's queued alert.
pub(super) async fn reschedule(session: &mut Session, saved: &SavedSearch, due: i64) -> Result<()> {
    let sql = format!(
        "UPDATE outbox SET due = $3 WHERE user_id = $1 AND search_name = $2 AND {IS_ALERT}"
    );
    session.execute(&sql, &[&saved.user, &saved.name, &due]).await.map(drop)
}

/// Removes all queued emails of a user, or those of one search.
///
/// For a single search, an email under a live claim is only detached from the search. It is then
/// logged if the relay is already receiving it, and otherwise fails its next check.
pub(super) async fn cancel(session: &mut Session, user: &str, search: Option<&str>) -> Result<()> {
    let sql = format!(
        "DELETE FROM outbox
        WHERE user_id = $1 AND ($2::text IS NULL OR search_name = $2 AND {IS_UNCLAIMED})"
    );
    session.execute(&sql, &[&user, &search]).await?;
    let Some(search) = search else { return Ok(()) };
    let sql = "UPDATE outbox SET search_name = '' WHERE user_id = $1 AND search_name = $2";
    session.execute(sql, &[&user, &search]).await.map(drop)
}

/// Moves the emails that have a final outcome to the delivery log. An email is already gone if its
/// user was deleted, or if another replica has sent it too. Returns the IDs of the others.
async fn log(session: &mut Session, finished: &[Finished], now: u64) -> Result<HashSet<u64>> {
    let done = || finished.iter().filter_map(|one| Some((one, one.outcome.result()?)));
    let ids = signed(done().map(|(one, _)| one.id));
    if ids.is_empty() {
        return Ok(HashSet::new());
    }
    let rows = session.query("DELETE FROM outbox WHERE id = ANY($1) RETURNING id", &[&ids]).await?;
    let removed: HashSet<u64> = rows.iter().map(|row| unsigned(row, 0)).collect();
    let mut entries = Vec::new();
    let mut unknown = Vec::new();
    for (Finished { id, email, outcome, .. }, result) in done() {
        if !removed.contains(id) {
            continue;
        }
        entries.push((*id, &**email, result));
        if let Outcome::Suppress(reason) = outcome {
            unknown.push(Suppression { address: email.to.clone(), reason: reason.clone() });
        }
    }
    super::log::add(session, &entries, now).await?;
    suppress(session, &unknown).await.map(|()| removed)
}

/// Returns one statement, because its parts must share a snapshot.
///
/// A scan of the log starts after the last entry that precedes `since`. Emails with lower IDs were
/// queued before that one was sent, so their events are older. The subqueries around the arrays
/// hide their length, so that the server keeps one plan instead of planning all partitions again.
fn statement() -> String {
    let logged = |table: &str, key: &str| {
        format!(
            "FROM {table} WHERE {key} AND id > coalesce((
                SELECT id FROM {table} WHERE {key} AND at < since ORDER BY id DESC LIMIT 1
            ), 0) ORDER BY id DESC LIMIT {LOGGED_MAX}"
        )
    };
    let in_slot = format!("user_hash = hash AND slot = (period % {SLOTS})::smallint");
    let entries = logged("log_entries", &in_slot);
    let deliveries = logged("deliveries", "user_id = wanted");
    format!(
        "SELECT wanted, found.* FROM unnest(
            (SELECT $1::text[]), (SELECT $2::bytea[]), (SELECT $3::bigint[]), (SELECT $4::bigint[])
        ) users (wanted, hash, since, days), LATERAL (
            (SELECT 'queued', id, due, search_name, json, NULL::bytea FROM outbox
                WHERE user_id = wanted
                    AND EXISTS (SELECT FROM outbox WHERE user_id = wanted OFFSET 1)
                ORDER BY id + 0 LIMIT {QUEUED_MAX})
            UNION ALL (SELECT 'packed', id, at, '', '', packed FROM generate_series(
                    {TODAY} / {PERIOD_DAYS}, ({TODAY} - days) / {PERIOD_DAYS}, -1
                ) period, LATERAL (SELECT id, at, packed {entries}) recent LIMIT {LOGGED_MAX})
            UNION ALL (SELECT 'logged', id, at, '', json, NULL {deliveries})
            UNION ALL (SELECT 'search', id, 0, '', json, NULL FROM searches
                WHERE user_id = wanted AND strpos(json, '\"opportunity\"') > 0)
            UNION ALL (SELECT 'homes', id, 0, homes, json, shown FROM searches, LATERAL (
                    SELECT homes, shown FROM schedules
                    WHERE search = id AND (shown IS NOT NULL OR homes <> '[]') LIMIT 1
                ) remembered WHERE user_id = wanted)
        ) found"
    )
}

pub(super) async fn suppress(session: &mut Session, entries: &[Suppression]) -> Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    // One statement cannot update a row twice.
    let unique: BTreeMap<String, String> =
        entries.iter().map(|one| (text(&canonical(&one.address)), text(&one.reason))).collect();
    let (addresses, reasons): (Vec<_>, Vec<_>) = unique.into_iter().unzip();
    let sql = "INSERT INTO suppressions SELECT * FROM unnest($1::text[], $2::text[])
        ON CONFLICT (address) DO UPDATE SET reason = excluded.reason";
    session.execute(sql, &[&addresses, &reasons]).await.map(drop)
}

pub(super) async fn lift_suppression(session: &mut Session, address: &str) -> Result<()> {
    let sql = "DELETE FROM suppressions WHERE address IN ($1, $2)";
    session.execute(sql, &[&address, &canonical(address)]).await.map(drop)
}

/// Returns the reason for each address that is suppressed, in the order of `addresses`.
pub(super) async fn suppression_reasons(
    session: &mut Session,
    addresses: &[&str],
) -> Result<Vec<Option<String>>> {
    let keys: Vec<String> =
        addresses.iter().flat_map(|address| [address.to_string(), canonical(address)]).collect();
    let sql = "SELECT address, reason FROM suppressions WHERE address = ANY($1)";
    let rows = session.query(sql, &[&keys]).await?;
    let found: HashMap<&str, &str> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
    let reason = |spellings: &[String]| {
        spellings.iter().find_map(|key| found.get(key.as_str())).map(|reason| reason.to_string())
    };
    Ok(keys.chunks(2).map(reason).collect())
}
