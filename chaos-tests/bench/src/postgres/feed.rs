//! Conditional upserts for an unordered feed: a row is replaced only by a later modification.

use std::cmp::Reverse;

use tokio_postgres::Statement;

use super::Postgres;
use super::connection::{Connection, Parameter};

/// Maximum number of rows per statement.
pub(crate) const FEED_ROWS: usize = 100;

/// What a table records to order the messages of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ordering {
    /// Only the modification time. An unchanged listing costs no write, but a delete that was sent
    /// before it and arrives after it would win.
    Modified,
    /// Also the time at which the last message was sent, as Platbook does.
    Sent,
}

impl Ordering {
    fn columns(self) -> usize {
        if self == Ordering::Sent { 6 } else { 5 }
    }
}

pub(crate) struct FeedRow<'a> {
    pub(crate) id: String,
    pub(crate) zip: String,
    pub(crate) price: i64,
    pub(crate) modified: i64,
    pub(crate) body: &'a str,
    pub(crate) sent: i64,
}

/// A connection with a prepared statement for each batch size that it has used.
pub(crate) struct FeedWriter {
    connection: Connection,
    ordering: Ordering,
    statements: Vec<Option<Statement>>,
}

impl Postgres {
    /// Creates the table, and opens `count` connections to it.
    pub(crate) async fn feed_writers(
        &self,
        ordering: Ordering,
        count: usize,
    ) -> anyhow::Result<Vec<FeedWriter>> {
        let end = match ordering {
            Ordering::Modified => ")",
            // The free space lets an update of `sent` leave the indexes alone.
            Ordering::Sent => ", sent bigint NOT NULL) WITH (fillfactor = 90)",
        };
        self.query(&format!(
            "CREATE TABLE feed (id text PRIMARY KEY, zip text NOT NULL, price bigint NOT NULL, \
             modified bigint NOT NULL, body text COMPRESSION lz4 NOT NULL{end}; \
             CREATE INDEX ON feed (zip, id)"
        ))
        .await?;
        let mut writers = Vec::new();
        for _ in 0..count {
            let connection = Connection::open(&self.addresses[0]).await?;
            let statements = vec![None; FEED_ROWS + 1];
            writers.push(FeedWriter { connection, ordering, statements });
        }
        Ok(writers)
    }
}

impl FeedWriter {
    pub(crate) async fn upsert(&mut self, mut rows: Vec<FeedRow<'_>>) -> anyhow::Result<()> {
        // Locking rows in order prevents deadlocks, and a statement may update a row only once.
        rows.sort_by_cached_key(|row| (row.id.clone(), Reverse((row.modified, row.sent))));
        rows.dedup_by(|later, first| later.id == first.id);
        let client = &self.connection.0;
        let prepared: &Statement = match &mut self.statements[rows.len()] {
            Some(prepared) => prepared,
            slot => slot.insert(client.prepare(&statement(self.ordering, rows.len())).await?),
        };
        let columns = self.ordering.columns();
        let mut values: Vec<Parameter<'_>> = Vec::with_capacity(rows.len() * columns);
        for FeedRow { id, zip, price, modified, body, sent } in &rows {
            let all: [Parameter<'_>; 6] = [id, zip, price, modified, body, sent];
            values.extend_from_slice(&all[..columns]);
        }
        client.execute(prepared, &values).await?;
        Ok(())
    }
}

fn statement(ordering: Ordering, rows: usize) -> String {
    let columns = ordering.columns();
    let tuple = |row: usize| {
        let parameters = (1..=columns).map(|column| format!("${}", row * columns + column));
        format!("({})", parameters.collect::<Vec<_>>().join(", "))
    };
    let values = (0..rows).map(tuple).collect::<Vec<_>>().join(", ");
    let is_newer = "feed.modified < excluded.modified";
    let assign = |column: &str| match ordering {
        Ordering::Modified => format!("{column} = excluded.{column}"),
        // Keeping the old value keeps its pointer, so an unchanged body is not written again.
        Ordering::Sent => {
            format!("{column} = CASE WHEN {is_newer} THEN excluded.{column} ELSE feed.{column} END")
        }
    };
    let assignments = ["zip", "price", "modified", "body"].map(assign).join(", ");
    let rest = match ordering {
        Ordering::Modified => format!(" WHERE {is_newer}"),
        Ordering::Sent => ", sent = greatest(feed.sent, excluded.sent)".to_string(),
    };
    format!("INSERT INTO feed VALUES {values} ON CONFLICT (id) DO UPDATE SET {assignments}{rest}")
}
