//! Connections to the benchmark's PostgreSQL servers.

use anyhow::Context;
use futures_util::TryStreamExt;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage, Statement};

use super::connection_string;
use crate::reads::ReadProgress;

pub(super) type Parameter<'a> = &'a (dyn ToSql + Sync);

/// One connection, in autocommit.
pub(super) struct Connection(pub(super) Client);

impl Connection {
    pub(super) async fn open(address: &str) -> anyhow::Result<Connection> {
        let (client, driver) = tokio_postgres::connect(&connection_string(address), NoTls).await?;
        // The client's calls report any failure of the connection.
        tokio::spawn(driver);
        Ok(Connection(client))
    }

    /// Runs statements without parameters, and returns their rows as text.
    pub(super) async fn query(&self, sql: &str) -> anyhow::Result<Vec<Vec<String>>> {
        let mut rows = Vec::new();
        for message in self.0.simple_query(sql).await.with_context(|| sql.to_string())? {
            if let SimpleQueryMessage::Row(row) = message {
                rows.push((0..row.len()).map(|at| row.get(at).unwrap_or("").to_string()).collect());
            }
        }
        Ok(rows)
    }

    /// Receives the rows of a query without decoding them.
    pub(super) async fn read(
        &self,
        statement: &Statement,
        parameters: &[Parameter<'_>],
    ) -> anyhow::Result<ReadProgress> {
        let mut seen = ReadProgress::start();
        let mut rows = std::pin::pin!(self.0.query_raw(statement, parameters.to_vec()).await?);
        while let Some(row) = rows.try_next().await? {
            seen.add(1, row.raw_size_bytes());
        }
        Ok(seen)
    }
}
