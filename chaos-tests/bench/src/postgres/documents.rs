//! A table that holds listings as `json` or `jsonb`, and the queries that correspond to Platbook's
//! reads.

use std::sync::Arc;

use tokio_postgres::Statement;

use super::Postgres;
use super::connection::Connection;
use crate::drive::Listing;
use crate::reads::ReadProgress;

/// A table with one connection for each reader.
#[derive(Clone)]
pub(crate) struct Documents(Arc<[Session]>);

struct Session {
    connection: Connection,
    upsert: Statement,
    zip: Statement,
    fields: Statement,
    get: Statement,
}

impl Postgres {
    /// Creates a table whose bodies have the type `kind`. `fields` is the projection to prepare.
    pub(crate) async fn documents(
        &self,
        kind: &str,
        fields: &[&str],
        readers: usize,
    ) -> anyhow::Result<Documents> {
        let table = format!("listings_{kind}");
        self.query(&format!(
            "CREATE TABLE {table} (id text PRIMARY KEY, zip text NOT NULL, \
             body {kind} COMPRESSION lz4 NOT NULL); CREATE INDEX ON {table} (zip)"
        ))
        .await?;
        let upsert = format!(
            "INSERT INTO {table} SELECT id, zip, body::{kind} \
             FROM unnest($1::text[], $2::text[], $3::text[]) AS new (id, zip, body) \
             ON CONFLICT (id) DO UPDATE SET zip = excluded.zip, body = excluded.body"
        );
        // One function call decompresses the body once, whereas each `->` would do so again.
        let columns: Vec<String> = fields.iter().map(|name| format!("\"{name}\" text")).collect();
        let fields = format!(
            "SELECT card.* FROM {table}, {kind}_to_record(body) AS card ({}) WHERE zip = $1",
            columns.join(", ")
        );
        let select = |column: &str| format!("SELECT body FROM {table} WHERE {column} = $1");
        let mut sessions = Vec::new();
        for _ in 0..readers {
            let connection = Connection::open(&self.addresses[0]).await?;
            sessions.push(Session {
                upsert: connection.0.prepare(&upsert).await?,
                zip: connection.0.prepare(&select("zip")).await?,
                fields: connection.0.prepare(&fields).await?,
                get: connection.0.prepare(&select("id")).await?,
                connection,
            });
        }
        Ok(Documents(sessions.into()))
    }
}

impl Documents {
    pub(crate) async fn upsert(&self, listings: &[Listing]) -> anyhow::Result<()> {
        let Session { connection, upsert, .. } = &self.0[0];
        let ids: Vec<_> = listings.iter().map(|one| &one.id).collect();
        let zips: Vec<_> = listings.iter().map(|one| &one.zip).collect();
        let bodies: Vec<_> =
            listings.iter().map(|one| String::from_utf8_lossy(&one.body)).collect();
        connection.0.execute(upsert, &[&ids, &zips, &bodies]).await?;
        Ok(())
    }

    pub(crate) async fn zip(&self, code: &str, is_whole: bool) -> anyhow::Result<ReadProgress> {
        let Session { connection, zip, fields, .. } = &self.0[0];
        connection.read(if is_whole { zip } else { fields }, &[&code]).await
    }

    pub(crate) async fn get(&self, reader: usize, id: &str) -> anyhow::Result<ReadProgress> {
        let Session { connection, get, .. } = &self.0[reader];
        connection.read(get, &[&id]).await
    }
}
