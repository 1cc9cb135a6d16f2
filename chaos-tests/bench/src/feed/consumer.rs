//! The queue consumer of PostgreSQL. It uses the ingester's queue client and listing parser, so
//! that both systems have the same cost for receiving and parsing.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use platbook_ingest::config::QueueConfig;
use platbook_ingest::queue::{BATCH_ENTRIES_MAX, QueueClient, Received};
use platbook_parser::{Parsed, Parser};
use platbook_protocol::summary::Summary;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

use crate::postgres::{FEED_ROWS, FeedRow, FeedWriter, Ordering, Postgres};

/// Enough concurrent polls for 32,000 messages per second at a latency of 20 ms.
const POLLERS: usize = 64;
const WRITERS: usize = 16;
const VISIBILITY_SECONDS: u32 = 60;

/// Consumes the queue. Returns only if that fails.
pub(super) async fn consume(
    postgres: &Postgres,
    ordering: Ordering,
    queue_url: &str,
) -> anyhow::Result<()> {
    let queue_url = queue_url.to_string();
    let config = QueueConfig { queue_url, endpoint_url: None, no_sign_request: true };
    let queue = QueueClient::connect(&config).await;
    let (sender, receiver) = mpsc::channel(WRITERS * FEED_ROWS);
    let receiver = Arc::new(Mutex::new(receiver));
    let mut tasks = JoinSet::new();
    for writer in postgres.feed_writers(ordering, WRITERS).await? {
        tasks.spawn(write(queue.clone(), receiver.clone(), writer));
    }
    for _ in 0..POLLERS {
        tasks.spawn(poll(queue.clone(), sender.clone()));
    }
    tasks.join_next().await.context("no task was started")??
}

async fn poll(queue: QueueClient, messages: mpsc::Sender<Received>) -> anyhow::Result<()> {
    loop {
        for message in queue.receive(5, VISIBILITY_SECONDS).await? {
            messages.send(message).await?;
        }
    }
}

async fn write(
    queue: QueueClient,
    messages: Arc<Mutex<mpsc::Receiver<Received>>>,
    mut writer: FeedWriter,
) -> anyhow::Result<()> {
    let (parser, mut deletes) = (Parser::default(), JoinSet::new());
    loop {
        let mut batch = Vec::new();
        ensure!(messages.lock().await.recv_many(&mut batch, FEED_ROWS).await > 0, "polling ended");
        let rows = batch.iter().map(|message| row(&parser, message));
        writer.upsert(rows.collect::<anyhow::Result<_>>()?).await?;
        let queue = queue.clone();
        deletes.spawn(async move {
            let handles: Vec<&str> = batch.iter().map(|one| one.receipt_handle.as_str()).collect();
            try_join_all(handles.chunks(BATCH_ENTRIES_MAX).map(|chunk| queue.delete(chunk))).await
        });
        while let Some(deleted) = deletes.try_join_next() {
            deleted??;
        }
    }
}

fn row<'a>(parser: &Parser, message: &'a Received) -> anyhow::Result<FeedRow<'a>> {
    let Parsed::Upsert(listing) = parser.message(message.body.as_bytes())? else {
        bail!("the message is not an upsert");
    };
    Ok(FeedRow {
        id: listing.id.to_string(),
        zip: listing.zip.to_string(),
        price: Summary::decode(&listing.summary)?.price.unwrap_or(0).try_into()?,
        modified: listing.modified.map_or(message.sent, |time| time.at).0.try_into()?,
        body: &message.body,
        sent: message.sent.0.try_into()?,
    })
}
