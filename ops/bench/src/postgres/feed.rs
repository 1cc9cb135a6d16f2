//! Conditional upserts for an unordered feed: a row is replaced only by a later modification.

use std::cmp::Reverse;

use tokio_postgres::Statement;

use super::Postgres;
use super::connection::{Connection, Parameter};

/// Maximum number of rows per statement.
pub(crate) const FEED_ROWS: usize = 100;
const COLUMNS: usize = 5;

pub(crate) struct FeedRow<'a> {
    pub(crate) id: String,
    pub(crate) zip: String,
    pub(crate) price: i64,
    pub(crate) modified: i64,
    pub(crate) body: &'a str,
}

/// A connection with a prepared statement for each batch size that it has used.
pub(crate) struct FeedWriter {
    connection: Connection,
    statements: Vec<Option<Statement>>,
}

impl Postgres {
    /// Creates the table, and opens `count` connections to it.
    pub(crate) async fn feed_writers(&self, count: usize) -> anyhow::Result<Vec<FeedWriter>> {
        let table = "CREATE TABLE feed (id text PRIMARY KEY, zip text NOT NULL, \
                     price bigint NOT NULL, modified bigint NOT NULL, \
                     body text COMPRESSION lz4 NOT NULL); CREATE INDEX ON feed (zip, id)";
        self.query(table).await?;
        let mut writers = Vec::new();
        for _ in 0..count {
            let connection = Connection::open(&self.addresses[0]).await?;
            writers.push(FeedWriter { connection, statements: vec![None; FEED_ROWS + 1] });
        }
        Ok(writers)
    }
}

impl FeedWriter {
    pub(crate) async fn upsert(&mut self, mut rows: Vec<FeedRow<'_>>) -> anyhow::Result<()> {
        // Locking rows in order prevents deadlocks, and a statement may update a row only once.
        rows.sort_by_cached_key(|row| (row.id.clone(), Reverse(row.modified)));
        rows.dedup_by(|later, first| later.id == first.id);
        let client = &self.connection.0;
        let prepared: &Statement = match &mut self.statements[rows.len()] {
            Some(prepared) => prepared,
            slot => slot.insert(client.prepare(&statement(rows.len())).await?),
        };
        let mut values: Vec<Parameter<'_>> = Vec::with_capacity(rows.len() * COLUMNS);
        for row in &rows {
            values.extend_from_slice(&[&row.id, &row.zip, &row.price, &row.modified, &row.body]);
        }
        client.execute(prepared, &values).await?;
        Ok(())
    }
}

fn statement(rows: usize) -> String {
    let tuple = |row: usize| {
        let parameters = (1..=COLUMNS).map(|column| format!("${}", row * COLUMNS + column));
        format!("({})", parameters.collect::<Vec<_>>().join(", "))
    };
    let values = (0..rows).map(tuple).collect::<Vec<_>>().join(", ");
    format!(
        "INSERT INTO feed VALUES {values} ON CONFLICT (id) DO UPDATE SET zip = excluded.zip, \
         price = excluded.price, modified = excluded.modified, body = excluded.body \
         WHERE feed.modified < excluded.modified"
    )
}
