//! Conditional upserts for an unordered feed: a row is replaced only by a later modification.

use std::cmp::Reverse;

use bytes::BytesMut;

use super::Postgres;
use super::wire::{self, Connection};

/// Maximum number of rows per statement.
pub(crate) const FEED_ROWS: usize = 100;
const COLUMNS: usize = 5;

pub(crate) struct FeedRow<'a> {
    pub(crate) id: String,
    pub(crate) zip: String,
    pub(crate) price: u64,
    pub(crate) modified: u64,
    pub(crate) body: &'a [u8],
}

/// A connection with a prepared statement for each batch size that it has used.
pub(crate) struct FeedWriter {
    connection: Connection,
    is_prepared: [bool; FEED_ROWS + 1],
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
            writers.push(FeedWriter { connection, is_prepared: [false; FEED_ROWS + 1] });
        }
        Ok(writers)
    }
}

impl FeedWriter {
    pub(crate) async fn upsert(&mut self, mut rows: Vec<FeedRow<'_>>) -> anyhow::Result<()> {
        // Locking rows in order prevents deadlocks, and a statement may update a row only once.
        rows.sort_by_cached_key(|row| (row.id.clone(), Reverse(row.modified)));
        rows.dedup_by(|later, first| later.id == first.id);
        let name = format!("feed{}", rows.len());
        if !std::mem::replace(&mut self.is_prepared[rows.len()], true) {
            self.connection.prepare(&name, &statement(rows.len())).await?;
        }
        let numbers = |row: &FeedRow<'_>| [row.price, row.modified].map(|n| n.to_string());
        let numbers: Vec<[String; 2]> = rows.iter().map(numbers).collect();
        let values = rows.iter().zip(&numbers).flat_map(|(row, [price, modified])| {
            [row.id.as_bytes(), row.zip.as_bytes(), price.as_bytes(), modified.as_bytes(), row.body]
        });
        let values: Vec<&[u8]> = values.collect();
        let mut request = BytesMut::with_capacity(values.iter().map(|value| value.len() + 8).sum());
        wire::put_execute(&mut request, &name, &values);
        wire::put_sync(&mut request);
        self.connection.exchange(&request, &mut |_| ()).await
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
