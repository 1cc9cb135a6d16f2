//! Writing listings into a table, and reading them by the index.

use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::SinkExt;
use tokio_postgres::Statement;

use super::connection::{Connection, Parameter};
use crate::drive::{Listing, Sink};
use crate::reads::ReadProgress;

/// Number of rows in the prepared multi-row upsert.
const ROWS: usize = 100;
const COPY: &str = "COPY listings (id, zip, price, body) FROM STDIN";

/// The statement used to write listings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writes {
    /// `INSERT ... ON CONFLICT DO UPDATE`, of as many rows as a request has.
    Upsert,
    /// `COPY`, which cannot update existing rows.
    Copy,
}

/// A connection for each client.
#[derive(Clone)]
pub(crate) struct PostgresSink {
    writes: Writes,
    sessions: Arc<[Session]>,
}

struct Session {
    connection: Connection,
    upsert_one: Statement,
    upsert_many: Statement,
    copy: Statement,
    zip: Statement,
    min_price: Statement,
    get: Statement,
}

/// A write that is ready to be sent.
#[derive(Clone)]
pub(crate) enum Request {
    /// The ID, ZIP, price and body of each row.
    Upsert(Arc<[(String, String, i64, String)]>),
    /// Rows in the text format of `COPY`.
    Copy(Bytes),
}

impl PostgresSink {
    pub(super) async fn open(
        address: &str,
        writes: Writes,
        clients: usize,
    ) -> anyhow::Result<PostgresSink> {
        let mut sessions = Vec::new();
        for _ in 0..clients {
            let connection = Connection::open(address).await?;
            let client = &connection.0;
            let zip = "SELECT body FROM listings WHERE zip = $1";
            sessions.push(Session {
                upsert_one: client.prepare(&upsert(1)).await?,
                upsert_many: client.prepare(&upsert(ROWS)).await?,
                copy: client.prepare(COPY).await?,
                zip: client.prepare(&format!("{zip} ORDER BY id")).await?,
                min_price: client.prepare(&format!("{zip} AND price >= $2 ORDER BY id")).await?,
                get: client.prepare("SELECT body FROM listings WHERE id = $1").await?,
                connection,
            });
        }
        Ok(PostgresSink { writes, sessions: sessions.into() })
    }

    /// Every listing of a ZIP, in the order of the ids.
    pub(crate) async fn zip(&self, reader: usize, zip: &str) -> anyhow::Result<ReadProgress> {
        let session = self.session(reader);
        session.connection.read(&session.zip, &[&zip]).await
    }

    /// Reads the listings of a ZIP priced at `price` or more.
    pub(crate) async fn priced_from(
        &self,
        reader: usize,
        zip: &str,
        price: u64,
    ) -> anyhow::Result<ReadProgress> {
        let session = self.session(reader);
        session.connection.read(&session.min_price, &[&zip, &i64::try_from(price)?]).await
    }

    /// Reads one listing by id.
    pub(crate) async fn get(&self, reader: usize, id: &str) -> anyhow::Result<ReadProgress> {
        let session = self.session(reader);
        session.connection.read(&session.get, &[&id]).await
    }

    fn session(&self, client: usize) -> &Session {
        &self.sessions[client % self.sessions.len()]
    }
}

fn upsert(rows: usize) -> String {
    let mut sql = String::from("INSERT INTO listings (id, zip, price, body) VALUES ");
    for row in 0..rows {
        let comma = if row == 0 { "" } else { ", " };
        let [a, b, c, d] = [1, 2, 3, 4].map(|column| row * 4 + column);
        // Writing to a string cannot fail.
        let _ = write!(sql, "{comma}(${a}, ${b}, ${c}, ${d})");
    }
    sql + " ON CONFLICT (id) DO UPDATE SET zip = excluded.zip, price = excluded.price, \
           body = excluded.body"
}

impl Sink for PostgresSink {
    type Request = Request;

    fn request(&self, listings: &[Listing]) -> Request {
        let rows = listings.iter().map(|one| {
            let body = String::from_utf8_lossy(&one.body).into_owned();
            (one.id.clone(), one.zip.clone(), one.price.cast_signed(), body)
        });
        match self.writes {
            Writes::Upsert => Request::Upsert(rows.collect()),
            Writes::Copy => {
                let lines = rows.map(|(id, zip, price, body)| {
                    [id, zip, price.to_string(), body].map(|value| escaped(&value)).join("\t")
                        + "\n"
                });
                Request::Copy(lines.collect::<String>().into())
            }
        }
    }

    async fn send(&self, client: usize, request: Request) -> anyhow::Result<()> {
        let session = self.session(client);
        let client = &session.connection.0;
        match request {
            Request::Copy(text) => {
                let mut sink = std::pin::pin!(client.copy_in(&session.copy).await?);
                sink.send(text).await?;
                sink.finish().await?;
            }
            Request::Upsert(rows) => {
                let statement = match rows.len() {
                    1 => session.upsert_one.clone(),
                    ROWS => session.upsert_many.clone(),
                    other => client.prepare(&upsert(other)).await?,
                };
                let mut values: Vec<Parameter<'_>> = Vec::new();
                for (id, zip, price, body) in rows.iter() {
                    values.extend_from_slice(&[id, zip, price, body]);
                }
                client.execute(&statement, &values).await?;
            }
        }
        Ok(())
    }
}

/// Escapes a value for the text format of `COPY`.
fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('\n', r"\n").replace('\r', r"\r").replace('\t', r"\t")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_values_keep_their_tabs_and_backslashes() {
        assert_eq!(escaped("a\tb\\c\nd\re"), r"a\tb\\c\nd\re");
    }

    #[test]
    fn a_statement_has_a_value_for_every_column_of_every_row() {
        assert!(upsert(1).contains("VALUES ($1, $2, $3, $4) ON CONFLICT"));
        assert!(upsert(ROWS).contains("($397, $398, $399, $400) ON CONFLICT"));
    }
}
