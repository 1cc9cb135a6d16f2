//! Bulk export for backups, and bulk import for restores and migrations.
//!
//! Both run on a blocking thread, because the other side is a file or a redb transaction, and both
//! hold only one batch in memory. An import is one transaction, so it has no effect if it fails.

use std::collections::BTreeMap;
use std::fmt::Display;

use anyhow::ensure;
use jiff::Timestamp;
use tokio::runtime::Handle;

use super::{Postgres, Session, accounts, decode, lease, packed, unsigned};
use crate::database::Result;
use crate::database::accounts::{Account, random_secret};
use crate::database::digests::Digest;
use crate::database::notifications::Schedule;
use crate::database::records::{Record, Row};
use crate::model::history::History;
use crate::model::index::{Ranges, index_entries, is_matched_when_due};
use crate::model::rule::conditions;
use crate::model::schedule::{self, Timing};
use crate::users::saved::SavedSearch;

/// The size at which the rows of one table are sent.
const BATCH_BYTES: usize = 1 << 20;
/// Earlier releases suppressed any reported text. A longer key may not fit into an index.
const ADDRESS_BYTES_MAX: usize = 1_000;
/// The metadata keys that concern only the embedded file.
const FILE_KEYS: [&str; 6] =
    ["stamp", "format", "last", "last_mail", "active_searches", "migrated"];

/// A service that ran without users may have stored a position and profiles. Its suppressions are
/// replaced too.
const CLEAR: &str = "
    DELETE FROM metadata WHERE key <> 'format';
    TRUNCATE search_counts, buckets, profiles, transitions, schedules, notifications, reported,
        outbox, deliveries, suppressions, sign_in_links, positions, evaluations, instant_index,
        digest_index, digests, histories, history_places, log_entries, log_texts, inboxes,
        home_listings, searches";

/// The tables that grow with the number of searches. Their indexes are built after the load, which
/// is several times faster than inserting in random order, and their rows are written frozen.
const LARGE_TABLES: [&str; 5] =
    ["searches", "schedules", "digests", "digest_index", "instant_index"];
/// Returns the statements that drop and recreate each of their indexes.
const INDEXES: &str = "
    SELECT coalesce(
            'ALTER TABLE ' || indrelid::regclass || ' DROP CONSTRAINT ' || quote_ident(conname),
            'DROP INDEX ' || indexrelid::regclass
        ), coalesce(
            'ALTER TABLE ' || indrelid::regclass || ' ADD CONSTRAINT ' || quote_ident(conname)
                || ' ' || pg_get_constraintdef(c.oid),
            pg_get_indexdef(indexrelid)
        )
    FROM pg_index LEFT JOIN pg_constraint c ON conindid = indexrelid AND conrelid = indrelid
    WHERE indrelid = ANY($1::text[]::regclass[])";

impl Postgres {
    pub(crate) fn export(&self, mut emit: impl FnMut(Record) -> Result<()>) -> Result<()> {
        let runtime = Handle::current();
        let mut session = runtime.block_on(Session::open_bulk(&self.pool))?;
        runtime.block_on(session.batch("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"))?;
        let sql = "SELECT json,
                ARRAY(SELECT listing FROM reported WHERE search = id ORDER BY listing),
                ARRAY(SELECT price FROM reported WHERE search = id ORDER BY listing)
            FROM searches";
        for_each(&mut session, "searches", sql, |row| {
            emit(Record::Search(decode(row, 0)?))?;
            let mut reported =
                std::iter::zip(row.get::<_, Vec<String>>(1), row.get::<_, Vec<i64>>(2));
            reported.try_for_each(|(id, price)| {
                emit(Record::Reported { id, price: price.cast_unsigned() })
            })
        })?;
        let sql = "SELECT user_id, email, created FROM accounts";
        for_each(&mut session, "accounts", sql, |row| {
            emit(Record::Account { user: row.get(0), email: row.get(1), created: unsigned(row, 2) })
        })?;
        let sql = "SELECT user_id, listing, created FROM favourites";
        for_each(&mut session, "favourites", sql, |row| {
            emit(Record::Favourite { user: row.get(0), id: row.get(1), created: unsigned(row, 2) })
        })?;
        for_each(&mut session, "entries", "SELECT user_id, json FROM entries", |row| {
            emit(Record::Entry { user: row.get(0), entry: decode(row, 1)? })
        })?;
        for_each(&mut session, "homes", "SELECT json FROM home_listings", |row| {
            emit(Record::Home(decode(row, 0)?))
        })?;
        let sql = "SELECT address, reason FROM suppressions";
        for_each(&mut session, "suppressions", sql, |row| {
            emit(Record::Suppression { address: row.get(0), reason: row.get(1) })
        })
    }

    /// Starts replacing the contents of the database.
    ///
    /// # Errors
    ///
    /// Fails if the database has user data, or if a replica is using it.
    pub(crate) async fn import(&self) -> anyhow::Result<Import> {
        self.prepare().await?;
        let mut session = Session::open_bulk(&self.pool).await?;
        session.begin().await?;
        ensure!(lease::seize(&mut session).await?, "the database is in use; stop the service");
        session.batch("LOCK searches, accounts, favourites, entries IN EXCLUSIVE MODE").await?;
        ensure!(
            !accounts::has_users(&mut session).await?,
            "the database already has user data; choose an empty --database"
        );
        session.batch(CLEAR).await?;
        let mut indexes = Vec::new();
        for row in session.query(INDEXES, &[&&LARGE_TABLES[..]]).await? {
            session.batch(row.get(0)).await?;
            indexes.push(row.get(1));
        }
        Ok(Import {
            session,
            indexes,
            last_stamp: 0,
            batches: BTreeMap::new(),
            last_search: 0,
            last_email: 0,
            active: 0,
            now: self.now(),
        })
    }
}

/// Visits the result of a query through a cursor.
fn for_each(
    session: &mut Session,
    cursor: &str,
    sql: &str,
    mut visit: impl FnMut(&tokio_postgres::Row) -> Result<()>,
) -> Result<()> {
    let runtime = Handle::current();
    runtime.block_on(session.batch(&format!("DECLARE {cursor} NO SCROLL CURSOR FOR {sql}")))?;
    loop {
        let rows = runtime.block_on(session.query(&format!("FETCH 1000 FROM {cursor}"), &[]))?;
        if rows.is_empty() {
            return Ok(());
        }
        rows.iter().try_for_each(&mut visit)?;
    }
}

/// A value in the text format of `COPY`. `None` is NULL.
type Field = Option<String>;

fn field(value: impl Display) -> Field {
    Some(value.to_string())
}

fn number(value: u64) -> Field {
    field(value.cast_signed())
}

fn json(value: &impl serde::Serialize) -> Result<Field> {
    Ok(Some(serde_json::to_string(value)?))
}

fn push_line(batch: &mut String, fields: &[Field]) {
    for (column, field) in fields.iter().enumerate() {
        let mut rest = field.as_deref().unwrap_or_default();
        while let Some(at) = rest.bytes().position(|byte| b"\\\t\n\r\0".contains(&byte)) {
            batch.push_str(&rest[..at]);
            batch.push_str(match rest.as_bytes()[at] {
                b'\\' => "\\\\",
                b'\t' => "\\t",
                b'\n' => "\\n",
                b'\r' => "\\r",
                // The same replacement for NUL as in `text`.
                _ => "\u{1}",
            });
            rest = &rest[at + 1..];
        }
        batch.push_str(if field.is_some() { rest } else { "\\N" });
        batch.push(if column + 1 == fields.len() { '\n' } else { '\t' });
    }
}

/// An open import. Its methods block.
pub(crate) struct Import {
    session: Session,
    /// The unsent rows, by table and column list.
    batches: BTreeMap<&'static str, String>,
    /// The statements that recreate the indexes of [`LARGE_TABLES`].
    indexes: Vec<String>,
    last_stamp: i64,
    last_search: u64,
    last_email: u64,
    active: i64,
    now: u64,
}

impl Import {
    /// Adds a record of a backup.
    pub(crate) fn add_record(&mut self, record: Record) -> Result<()> {
        let search = self.last_search;
        match record {
            Record::Search(saved) => {
                self.add_search(search + 1, &saved, &Schedule::default(), None)
            }
            Record::Reported { id, price } => {
                self.add(Row::Reported { search, listing: &id, price })
            }
            Record::Account { user, email, created } => self.add(Row::Account(Account {
                user,
                email,
                generation: random_secret(),
                created,
            })),
            Record::Favourite { user, id, created } => {
                self.add(Row::Favourite { user: &user, listing: &id, created })
            }
            Record::Entry { user, entry } => self.add(Row::Entry { user: &user, entry }),
            Record::Home(listing) => self.add(Row::Home(listing)),
            Record::Suppression { address, reason } => {
                self.add(Row::Suppression { address: &address, reason: &reason })
            }
        }
    }

    /// Adds a row of the embedded file.
    pub(crate) fn add(&mut self, row: Row<'_>) -> Result<()> {
        match row {
            Row::Metadata { key, .. } if FILE_KEYS.contains(&key) => Ok(()),
            Row::Metadata { key, json } => self.push("metadata", &[field(key), field(json)]),
            Row::Search { id, saved, schedule, digest } => {
                self.add_search(id, saved, &schedule, digest)
            }
            Row::History { listing, history } => self.add_history(listing, &history),
            Row::Reported { search, listing, price } => self.push(
                "reported (search, listing, price)",
                &[number(search), field(listing), number(price)],
            ),
            Row::Notification { search, listing, json } => {
                self.push("notifications", &[number(search), field(listing), field(json)])
            }
            Row::Transition { listing, due, transition } => {
                let fields =
                    [field(listing), number(due), number(transition.at), json(&transition)?];
                self.push("transitions", &fields)
            }
            Row::Profile { listing, revision, profile } => {
                self.push("profiles", &[field(listing), number(revision), field(profile)])
            }
            Row::Email { id, email } => {
                self.last_email = self.last_email.max(id);
                let key = [number(id), field(&email.user), field(&email.search)];
                let state =
                    [number(email.next), field(email.attempts), number(email.is_claimed.into())];
                let target = "outbox (id, user_id, search_name, due, attempts, claims, json)";
                self.push(target, &[&key[..], &state, &[json(&email)?]].concat())
            }
            Row::Delivery { user, id, at, json } => {
                self.last_email = self.last_email.max(id);
                self.push("deliveries", &[field(user), number(id), number(at), field(json)])
            }
            Row::Suppression { address, .. } if address.len() > ADDRESS_BYTES_MAX => Ok(()),
            Row::Suppression { address, reason } => {
                self.push("suppressions", &[field(address), field(reason)])
            }
            Row::Account(Account { user, email, generation, created }) => {
                self.push("accounts", &[Some(user), email, Some(generation), number(created)])
            }
            Row::Favourite { user, listing, created } => {
                self.push("favourites", &[field(user), field(listing), number(created)])
            }
            Row::Entry { user, entry } => {
                let fields =
                    [field(user), field(entry.kind.name()), field(&entry.id), json(&entry)?];
                self.push("entries", &fields)
            }
            Row::Home(listing) => {
                let [parcel, address] = listing.keys().map(|key| key.and_then(field));
                let fields = [
                    field(&listing.id),
                    number(listing.revision),
                    parcel,
                    address,
                    json(&listing)?,
                ];
                self.push("home_listings", &fields)
            }
            Row::SignInLink { user, hash, link } => {
                let fields = [field(user), field(hash), number(link.expires), json(&link)?];
                self.push("sign_in_links", &fields)
            }
        }
    }

    fn add_search(
        &mut self,
        id: u64,
        saved: &SavedSearch,
        schedule: &Schedule,
        mut digest: Option<Digest>,
    ) -> Result<()> {
        self.last_search = self.last_search.max(id);
        let SavedSearch { user, name, link, .. } = saved;
        self.push("searches", &[number(id), field(user), field(name), field(link), json(saved)?])?;
        let Schedule { due, sent, pending, overflow, .. } = schedule;
        let entries = index_entries(saved);
        let is_digest = entries.as_ref().is_some_and(|(all, _)| is_matched_when_due(saved, all));
        let fields =
            [number(id), due.and_then(number), json(sent)?, number(*pending), number(*overflow)];
        self.push("schedules (search, due, sent, pending, overflow)", &fields)?;
        if is_digest && digest.is_none() {
            let due = schedule::due(saved, sent, self.now, Timing::Spread);
            let since_time = (self.now / 1_000).cast_signed();
            digest = Some(Digest { due, since: 0, since_time, until: None });
        }
        if let Some(Digest { due, since, since_time, until }) = digest {
            self.last_stamp = self.last_stamp.max(since).max(until.unwrap_or(0));
            let start = Timestamp::from_second(since_time).unwrap_or_default();
            let fields =
                [number(id), number(due), field(since), field(start), until.and_then(field)];
            self.push("digests (search, due, since, since_time, until)", &fields)?;
        }
        let Some((buckets, Ranges { price, beds })) = entries else { return Ok(()) };
        self.active += 1;
        if is_digest {
            let mut buckets = buckets.into_iter();
            return buckets
                .try_for_each(|key| self.push("digest_index", &[field(key), number(id)]));
        }
        let conditions = conditions(saved);
        buckets.into_iter().try_for_each(|bucket| {
            let fields = [
                field(bucket),
                number(id),
                field(price.0),
                field(price.1),
                field(beds.0),
                field(beds.1),
                conditions.clone(),
            ];
            self.push("instant_index", &fields)
        })
    }

    fn add_history(&mut self, listing: &str, history: &History) -> Result<()> {
        let stamp = history.entries.last().map_or(0, |entry| entry.stamp);
        self.last_stamp = self.last_stamp.max(stamp);
        let events = packed::compressor()?.compress(&serde_json::to_vec(history)?)?;
        let hex = format!("\\x{}", hex::encode(events));
        self.push(
            "histories (listing, stamp, events)",
            &[field(listing), field(stamp), Some(hex)],
        )?;
        let mut buckets = history.buckets.iter();
        buckets.try_for_each(|key| self.push("history_places", &[field(key), field(listing)]))
    }

    fn push(&mut self, target: &'static str, fields: &[Field]) -> Result<()> {
        let batch = self.batches.entry(target).or_default();
        push_line(batch, fields);
        if batch.len() < BATCH_BYTES {
            return Ok(());
        }
        Handle::current().block_on(copy(&mut self.session, target, std::mem::take(batch)))
    }

    pub(crate) fn commit(self) -> Result<()> {
        let Import {
            mut session,
            batches,
            indexes,
            last_stamp,
            last_search,
            last_email,
            active,
            ..
        } = self;
        Handle::current().block_on(async {
            for (target, batch) in batches.into_iter().filter(|(_, batch)| !batch.is_empty()) {
                copy(&mut session, target, batch).await?;
            }
            session.execute("INSERT INTO search_counts VALUES (0, $1)", &[&active]).await?;
            let sql = "SELECT setval(pg_get_serial_sequence($1, 'id'), $2, false)";
            for (table, last) in [("searches", last_search), ("outbox", last_email)] {
                session.execute(sql, &[&table, &(last + 1).cast_signed()]).await?;
            }
            let sql = "SELECT setval('stamps', greatest(nextval('stamps'), $1))";
            session.execute(sql, &[&last_stamp]).await?;
            session.extend_timeout().await?;
            for sql in indexes {
                session.batch(&sql).await?;
            }
            session.batch(&format!("ANALYZE {}", LARGE_TABLES.join(", "))).await?;
            session.commit().await
        })
    }
}

async fn copy(session: &mut Session, target: &str, rows: String) -> Result<()> {
    let is_large = target.split(' ').next().is_some_and(|table| LARGE_TABLES.contains(&table));
    session.copy(target, if is_large { "(FREEZE)" } else { "" }, rows).await
}
