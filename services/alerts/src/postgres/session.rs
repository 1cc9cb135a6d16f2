//! A pooled connection on which every statement has a deadline.
//!
//! A connection returns to the pool only if it is idle. If a session is dropped during a statement
//! or a transaction, or after an error, its connection is closed and the server rolls back.

use std::io::{self, Cursor};
use std::pin::pin;
use std::time::Duration;

use anyhow::anyhow;
use deadpool_postgres::{Hook, HookError, Manager, ManagerConfig, Object, Pool, PoolError};
use futures_util::SinkExt;
use serde::de::DeserializeOwned;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Config, Error, Row};

use super::connect::Connector;
use crate::database::{Result, StateError};

/// The limit for obtaining a connection, and for a statement. The server cancels a second earlier.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const BULK_TIMEOUT: Duration = Duration::from_secs(120);
const INDEX_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);

/// Every statement has a suitable index, which stale statistics must not make the planner ignore.
const SETUP: &str = "
    SET search_path = platbook_alerts;
    SET default_transaction_isolation = 'read committed';
    SET statement_timeout = '9s';
    SET idle_in_transaction_session_timeout = '5s';
    SET enable_seqscan = off;
    SET enable_bitmapscan = off;
    SET jit = off;
    SELECT set_config('synchronous_commit', 'on', false)
        WHERE current_setting('synchronous_commit') = 'off'";
/// The different name exempts the session from termination by other replicas.
const BULK_SETUP: &str = "
    SET application_name = 'platbook-alerts-bulk';
    SET statement_timeout = '119s';
    SET idle_in_transaction_session_timeout = '10min';
    SET enable_seqscan = on";

pub(super) type Parameters<'a> = &'a [&'a (dyn ToSql + Sync)];

pub(super) fn pool(connector: &Connector, size: usize) -> anyhow::Result<Pool> {
    let setup = Hook::async_fn(|client: &mut deadpool_postgres::ClientWrapper, _| {
        Box::pin(async move { client.batch_execute(SETUP).await.map_err(HookError::Backend) })
    });
    let manager = Manager::from_connect(Config::new(), connector.clone(), ManagerConfig::default());
    Ok(Pool::builder(manager).max_size(size).post_create(setup).build()?)
}

/// Distinguishes a server that is down, starting or overloaded from a wrong configuration.
pub(super) fn is_outage(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        let is_temporary = |error: &Error| {
            let class = error.code().and_then(|code| code.code().get(..2));
            error.is_closed()
                || error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE)
                || matches!(class, Some("08" | "25" | "40" | "53" | "57"))
        };
        // rustls reports a rejected certificate as invalid data.
        let is_network = |error: &io::Error| error.kind() != io::ErrorKind::InvalidData;
        cause.is::<Elapsed>()
            || cause.downcast_ref().is_some_and(is_temporary)
            || cause.downcast_ref().is_some_and(is_network)
    })
}

pub(super) struct Session {
    /// `None` only while the session is dropped.
    client: Option<Object>,
    timeout: Duration,
    is_in_transaction: bool,
    /// Whether a statement has started and not succeeded.
    is_busy: bool,
}

impl Session {
    pub(super) async fn open(pool: &Pool) -> Result<Session> {
        let error = match timeout(TIMEOUT, pool.get()).await {
            Ok(Ok(client)) => {
                let client = Some(client);
                return Ok(Session {
                    client,
                    timeout: TIMEOUT,
                    is_in_transaction: false,
                    is_busy: false,
                });
            }
            Ok(Err(
                PoolError::Backend(error) | PoolError::PostCreateHook(HookError::Backend(error)),
            )) => anyhow!(error),
            Ok(Err(error)) => anyhow!(error),
            Err(elapsed) => anyhow!(elapsed),
        };
        Err(StateError::Unavailable(error.context("cannot connect to PostgreSQL")))
    }

    /// Opens a session for a backup or an import, whose transaction may last for hours.
    pub(super) async fn open_bulk(pool: &Pool) -> Result<Session> {
        let mut session = Session::open(pool).await?;
        session.timeout = BULK_TIMEOUT;
        session.batch(BULK_SETUP).await?;
        Ok(session)
    }

    /// Lets the statements of a bulk session take as long as building a large index may.
    pub(super) async fn extend_timeout(&mut self) -> Result<()> {
        self.timeout = INDEX_TIMEOUT;
        self.batch("SET statement_timeout = 0").await
    }

    pub(super) async fn begin(&mut self) -> Result<()> {
        self.is_in_transaction = true;
        self.batch("BEGIN").await
    }

    /// Commits the transaction. Any failure leaves its outcome unknown.
    pub(super) async fn commit(mut self) -> Result<()> {
        match self.batch("COMMIT").await {
            Err(StateError::Unavailable(error)) => Err(StateError::OutcomeUnknown(error)),
            result => {
                self.is_in_transaction = false;
                result
            }
        }
    }

    /// Runs statements that have no parameters.
    pub(super) async fn batch(&mut self, sql: &str) -> Result<()> {
        self.is_busy = true;
        let result = timeout(self.timeout, self.client().batch_execute(sql)).await;
        self.finish(result)
    }

    pub(super) async fn query(
        &mut self,
        sql: &str,
        parameters: Parameters<'_>,
    ) -> Result<Vec<Row>> {
        self.is_busy = true;
        let client = self.client();
        let query = async { client.query(&client.prepare_cached(sql).await?, parameters).await };
        let result = timeout(self.timeout, query).await;
        self.finish(result)
    }

    /// Runs a statement, and returns the number of rows that it affected.
    pub(super) async fn execute(&mut self, sql: &str, parameters: Parameters<'_>) -> Result<u64> {
        self.is_busy = true;
        let client = self.client();
        let query = async { client.execute(&client.prepare_cached(sql).await?, parameters).await };
        let result = timeout(self.timeout, query).await;
        self.finish(result)
    }

    pub(super) async fn optional(
        &mut self,
        sql: &str,
        parameters: Parameters<'_>,
    ) -> Result<Option<Row>> {
        Ok(self.query(sql, parameters).await?.pop())
    }

    pub(super) async fn one(&mut self, sql: &str, parameters: Parameters<'_>) -> Result<Row> {
        let missing = || StateError::Unavailable(anyhow!("a required row is missing: {sql}"));
        self.optional(sql, parameters).await?.ok_or_else(missing)
    }

    /// Appends rows in the text format of `COPY`. `target` is a table with its column list.
    pub(super) async fn copy(&mut self, target: &str, options: &str, rows: String) -> Result<()> {
        let sql = format!("COPY {target} FROM STDIN {options}");
        self.is_busy = true;
        let copy = async {
            let mut sink = pin!(self.client().copy_in(&sql).await?);
            sink.send(Cursor::new(rows)).await?;
            sink.finish().await
        };
        let result = timeout(self.timeout, copy).await;
        self.finish(result).map(drop)
    }

    /// Takes an advisory lock until the end of the transaction.
    pub(super) async fn lock(&mut self, key: i64) -> Result<()> {
        self.execute("SELECT pg_advisory_xact_lock($1)", &[&key]).await.map(drop)
    }

    pub(super) async fn metadata_json(&mut self, key: &str) -> Result<Option<String>> {
        let row = self.optional("SELECT json FROM metadata WHERE key = $1", &[&key]).await?;
        Ok(row.map(|row| row.get(0)))
    }

    pub(super) async fn metadata<T: DeserializeOwned>(&mut self, key: &str) -> Result<Option<T>> {
        Ok(self.metadata_json(key).await?.as_deref().map(serde_json::from_str).transpose()?)
    }

    /// Stores a JSON value as metadata, or removes the key.
    pub(super) async fn set_metadata(&mut self, key: &str, json: Option<&str>) -> Result<()> {
        let upsert = "INSERT INTO metadata VALUES ($1, $2)
            ON CONFLICT (key) DO UPDATE SET json = excluded.json";
        match json {
            Some(json) => self.execute(upsert, &[&key, &json]).await?,
            None => self.execute("DELETE FROM metadata WHERE key = $1", &[&key]).await?,
        };
        Ok(())
    }

    fn client(&self) -> &Object {
        self.client.as_ref().expect("the client is present until the session is dropped")
    }

    fn finish<T>(
        &mut self,
        result: std::result::Result<std::result::Result<T, Error>, Elapsed>,
    ) -> Result<T> {
        let error = match result {
            Ok(Ok(value)) => {
                self.is_busy = false;
                return Ok(value);
            }
            Ok(Err(error)) => anyhow!(error),
            Err(elapsed) => {
                // The server may have vanished, and each idle connection would time out in turn.
                if let Some(pool) = Object::pool(self.client()) {
                    let _ = pool.retain(|_, _| false);
                }
                anyhow!(elapsed)
            }
        };
        Err(StateError::Unavailable(error.context("a PostgreSQL statement failed")))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let is_reusable = !self.is_busy && !self.is_in_transaction && self.timeout == TIMEOUT;
        if let Some(client) = self.client.take().filter(|_| !is_reusable) {
            drop(Object::take(client));
        }
    }
}
