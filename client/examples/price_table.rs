//! Keeps the ZIP and price of every listing in SQLite, as a member of a consumer group.
//!
//! `cargo run -p platbook-client --example price_table -- prices.db member-1`
//!
//! `PLATBOOK_ROUTER` lists the routers, `PLATBOOK_BEARER_FILE` names a bearer token file, and
//! `SSL_CERT_FILE` names a private CA. `docs/new-service.md` explains the design.
#![allow(clippy::print_stderr, reason = "examples print their errors")]

use anyhow::Context;
use platbook_client::changes::ChangeOp;
use platbook_client::group::{Batch, GroupOptions, Handler};
use platbook_client::{Change, Client, ClientBuilder, Event};
use rusqlite::Connection;
use serde_json::Value;

const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS listings (
        id TEXT PRIMARY KEY, version INTEGER, zip TEXT, price REAL, unconfirmed INTEGER);
    CREATE VIEW IF NOT EXISTS prices AS SELECT id, zip, price FROM listings WHERE version % 2 = 1";
/// The highest version wins, so neither a repeated event nor the order of the shards matters.
const STORE: &str = "
    REPLACE INTO listings SELECT ?1, ?2, ?3, ?4, 0
    WHERE NOT EXISTS (SELECT 1 FROM listings WHERE id = ?1 AND version > ?2)";
const MARK: &str = "UPDATE listings SET unconfirmed = unconfirmed + 1 WHERE version % 2 = 1";
const MARKED: &str = "SELECT id, version, unconfirmed FROM listings WHERE unconfirmed > 0";
/// Adding 1 turns an upsert into a delete. A row that another member has touched is left alone.
const SETTLE: &str = "
    UPDATE listings SET version = version + ?, unconfirmed = 0
    WHERE id = ? AND version = ? AND unconfirmed = ?";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut args = std::env::args().skip(1);
    let (path, member) = args.next().zip(args.next()).context("usage: price_table FILE MEMBER")?;
    let db = Connection::open(path)?;
    db.execute_batch(SCHEMA)?;

    let routers = std::env::var("PLATBOOK_ROUTER").unwrap_or("http://127.0.0.1:8080".into());
    let mut builder = ClientBuilder::from_list(&routers);
    if let Some(path) = std::env::var_os("PLATBOOK_BEARER_FILE") {
        builder = builder.bearer_token_file(path);
    }
    let client = builder.build()?;

    let group = client.group("price-table").member(member).owned();
    group.create(&GroupOptions::new()).await?; // Succeeds if the group exists.
    Ok(group.run(PriceTable { db, client }).await?)
}

struct PriceTable {
    db: Connection,
    client: Client,
}

impl Handler for PriceTable {
    type Error = anyhow::Error;

    /// The library acknowledges the batch if this succeeds, and otherwise calls it again.
    async fn handle(&mut self, batch: Batch) -> anyhow::Result<()> {
        self.apply(&batch).inspect_err(|error| eprintln!("cannot store a batch: {error:#}"))?;
        if batch.events().iter().any(|event| matches!(event, Event::ShardEnd { .. })) {
            self.sweep().await.inspect_err(|error| eprintln!("cannot sweep: {error:#}"))?;
        }
        Ok(())
    }
}

impl PriceTable {
    /// Stores a batch in one transaction.
    fn apply(&mut self, batch: &Batch) -> anyhow::Result<()> {
        let transaction = self.db.transaction()?;
        for event in batch.events() {
            match event {
                Event::Change(change) => store(&transaction, change)?,
                Event::ShardBegin { .. } => transaction.execute_batch(MARK)?,
                _ => {}
            }
        }
        Ok(transaction.commit()?)
    }

    /// Looks up the rows that a snapshot omitted: they were deleted, or are in another shard.
    async fn sweep(&mut self) -> anyhow::Result<()> {
        let rows = marked(&self.db)?;
        for (id, version, mark) in rows {
            let is_gone = self.client.get(id.clone()).await?.is_none();
            self.db.execute(SETTLE, (is_gone, id, version, mark))?;
        }
        Ok(())
    }
}

fn store(db: &Connection, change: &Change) -> anyhow::Result<()> {
    let listing: Option<Value> = match &change.what {
        ChangeOp::Upsert(Some(listing)) => Some(listing.json()?),
        ChangeOp::Delete | ChangeOp::MovedTo(_) => None,
        _ => anyhow::bail!("the change of {} has no listing", change.id),
    };
    // Both halves of a move have the same revision, and the upsert must win.
    let version = 2 * i64::try_from(change.revision.0)? + i64::from(listing.is_some());
    let price = listing.and_then(|listing| listing["ListPrice"].as_f64());
    db.execute(STORE, (change.id.as_str(), version, change.zip.as_str(), price))?;
    Ok(())
}

fn marked(db: &Connection) -> rusqlite::Result<Vec<(String, i64, i64)>> {
    let mut statement = db.prepare(MARKED)?;
    statement.query_map((), |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?.collect()
}
