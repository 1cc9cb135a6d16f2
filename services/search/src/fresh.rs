//! Implements read-your-writes for searches that specify `min_at`.
//!
//! The change stream reports a resolved time, but only every few seconds on an idle store. To
//! respond sooner, a request asks the store for changes after the index's resume token. If there
//! are none, the index is up to date. An index in an external engine has no single resume token,
//! and uses the offsets of its consumer group instead.

use platbook_client::changes::{Event, Start};
use platbook_client::{Client, Error, Token};
use platbook_server::Clock;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::engine::Index;

/// The start time of the last check that found the index up to date. One check serves all requests
/// that arrived before it started.
#[derive(Debug, Default)]
pub(crate) struct FreshnessCheck(Mutex<Option<Instant>>);

/// Waits until the index includes every write acknowledged before this call.
pub(crate) async fn wait_until_current(
    index: &Index,
    client: &Client,
    clock: &Clock,
) -> Result<(), Error> {
    if let Index::Remote(index) = index {
        return index.wait_until_current(client, clock).await;
    }
    let requested = Instant::now();
    let mut last = index.progress().freshness.0.lock().await;
    let mut positions = index.progress().positions();
    while last.is_none_or(|last| last < requested) {
        let started = Instant::now();
        let token = positions.borrow_and_update().token.clone();
        let is_behind = match token {
            Some(token) => has_changes(client, Token::from(token)).await?,
            None => true,
        };
        if is_behind {
            // The index owns the sender, so the channel cannot close.
            let _ = positions.changed().await;
        } else {
            *last = Some(started);
        }
    }
    Ok(())
}

/// Returns whether the store has changes after `token`.
async fn has_changes(client: &Client, token: Token) -> Result<bool, Error> {
    let changes = client.changes().from(Start::Token(token)).without_bodies().until_now();
    let mut changes = changes.follow()?;
    while let Some(event) = changes.try_next().await? {
        if matches!(event, Event::Change(_) | Event::StateBegin) {
            return Ok(true);
        }
    }
    Ok(false)
}
