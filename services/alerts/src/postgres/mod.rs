//! The PostgreSQL back end, which any number of replicas share.
//!
//! Replicas keep no state and coordinate only through the database:
//!
//! - One replica holds the `lease` and consumes the change `stream`, until it divides the
//!   `positions` among all replicas. A transaction fails once another replica has taken over.
//! - All replicas claim `evaluations`, due searches (`schedules`, `digests`) and emails
//!   (`outbox`) for a limited time. The claims of a dead or paused replica expire.
//! - No transaction spans a call to the store or the relay. A session that stalls inside one is
//!   terminated, which releases its locks.
//!
//! Transactions run at `READ COMMITTED`, and lock a user before that user's `schedules`, and those
//! before their `inboxes`, each in order of ID. A statement that follows a lock therefore sees the
//! previous holder's changes. The lock that orders a user's queued emails is taken last.
//!
//! The size of a queue changes faster than its statistics. Statements therefore avoid joins whose
//! order the planner could choose, and address batches with `= ANY`, `LATERAL` and `ON CONFLICT`.

mod accounts;
mod config;
mod connect;
mod digests;
mod evaluations;
mod histories;
mod inbox;
mod index;
mod lease;
mod log;
mod notifications;
mod outbox;
mod packed;
mod pinned;
mod positions;
mod receipts;
mod schedules;
mod searches;
mod sequences;
mod session;
mod stream;
mod transfer;
mod upgrade;

use std::sync::atomic::AtomicI64;

use anyhow::{Context, ensure};
use deadpool_postgres::Pool;
use platbook_http::SecretUrl;
use platbook_server::Clock;
use serde::de::DeserializeOwned;
use tokio_postgres::Row;

use self::connect::Connector;
use self::session::Session;
use crate::database::{Result, StateError};

pub(crate) use self::transfer::Import;

/// The format level of the schema.
const FORMAT: u32 = 6;

pub(crate) struct Postgres {
    connector: Connector,
    pool: Pool,
    /// One connection for the lease, so that a busy pool cannot delay its renewal.
    control: Pool,
    clock: Clock,
    /// Identifies this process in its claims.
    owner: i64,
    /// The term under which this process last tried to acquire the lease.
    term: AtomicI64,
    /// The value that this process last wrote to the `stream` table.
    stream_version: AtomicI64,
}

impl Postgres {
    /// Prepares the connection pools without connecting.
    ///
    /// # Errors
    ///
    /// Fails if the URL is invalid. The message does not repeat it.
    pub(crate) fn new(url: &SecretUrl, connections: usize) -> anyhow::Result<Postgres> {
        let settings = config::parse(url.expose()).context("invalid --database")?;
        let connector = Connector::new(settings);
        Ok(Postgres {
            pool: session::pool(&connector, connections)?,
            control: session::pool(&connector, 1)?,
            connector,
            clock: Clock::system(),
            owner: rand::random(),
            term: AtomicI64::new(rand::random()),
            stream_version: AtomicI64::new(0),
        })
    }

    /// Creates the schema if it is missing, and upgrades an earlier format.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable or unsuitable. See [`is_outage`].
    pub(crate) async fn prepare(&self) -> anyhow::Result<()> {
        let probe = tokio::time::timeout(session::TIMEOUT, self.connector.shares_sessions());
        let is_shared = async { anyhow::Ok(probe.await??) }.await;
        ensure!(
            !is_shared.context("cannot connect to PostgreSQL").map_err(StateError::Unavailable)?,
            "a connection pooler shares sessions between clients; set pool_mode = session, or \
             connect to PostgreSQL directly"
        );
        let mut session = self.begin().await?;
        session.lock(lock_key("schema", "")).await?;
        let sql = "SELECT current_setting('server_encoding'),
            EXISTS (SELECT FROM pg_namespace WHERE nspname = 'platbook_alerts'),
            EXISTS (SELECT FROM pg_tables WHERE schemaname = 'platbook_alerts')";
        let row = session.one(sql, &[]).await?;
        let encoding: &str = row.get(0);
        ensure!(encoding == "UTF8", "the database's encoding is {encoding}; create it with UTF8");
        if !row.get::<_, bool>(1) {
            session.batch("CREATE SCHEMA platbook_alerts").await?;
        }
        if !row.get::<_, bool>(2) {
            tracing::info!("creating the tables in the schema platbook_alerts");
            session.batch(include_str!("schema.sql")).await?;
        }
        let found: u32 = session.metadata("format").await?.context("the schema has no format")?;
        ensure!(
            found <= FORMAT,
            "database format {found} is newer than the supported format {FORMAT}; upgrade Platbook"
        );
        session.commit().await?;
        self.upgrade_from(found).await?;
        Ok(self.advance_sequences().await?)
    }

    pub(crate) async fn prune(&self, now: u64, before: u64, text_days: u8) -> Result<()> {
        // A move needs no restart, but it elects a leader, which begins here.
        self.advance_sequences().await?;
        self.prune_rows(now, before).await?;
        self.prune_histories().await?;
        self.prune_log(text_days).await
    }

    fn now(&self) -> u64 {
        self.clock.wall().0
    }

    async fn session(&self) -> Result<Session> {
        Session::open(&self.pool).await
    }

    async fn begin(&self) -> Result<Session> {
        let mut session = self.session().await?;
        session.begin().await?;
        Ok(session)
    }

    /// Starts a transaction that excludes all others for the same user.
    async fn begin_for(&self, user: &str) -> Result<Session> {
        let mut session = self.begin().await?;
        session.lock(lock_key("user", user)).await?;
        Ok(session)
    }

    pub(crate) async fn metadata_json(&self, key: &'static str) -> Result<Option<String>> {
        self.session().await?.metadata_json(key).await
    }
}

/// Returns whether an error of [`Postgres::prepare`] may end without a change of configuration.
pub(crate) fn is_outage(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(StateError::Unavailable(cause)) => session::is_outage(cause),
        Some(StateError::OutcomeUnknown(_)) => true,
        _ => false,
    }
}

/// Returns the key of an advisory lock. A collision only makes a transaction wait.
fn lock_key(kind: &str, name: &str) -> i64 {
    truncate(blake3::hash(format!("platbook-alerts {kind} {name}").as_bytes()))
}

fn truncate(hash: blake3::Hash) -> i64 {
    i64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// Makes unvalidated input acceptable as `text`, which cannot contain NUL. The replacement is also
/// a control character, so it equals no valid name, ID or address.
fn text(input: &str) -> String {
    input.replace('\0', "\u{1}")
}

/// Reads a `bigint` column that holds an unsigned value.
fn unsigned(row: &Row, column: usize) -> u64 {
    row.get::<_, i64>(column).cast_unsigned()
}

fn signed(values: impl IntoIterator<Item = u64>) -> Vec<i64> {
    values.into_iter().map(u64::cast_signed).collect()
}

fn decode<T: DeserializeOwned>(row: &Row, column: usize) -> Result<T> {
    Ok(serde_json::from_str(row.get(column))?)
}
