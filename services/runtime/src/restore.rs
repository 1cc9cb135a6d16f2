//! Holds a sink back until a replacement cluster has been restored.
//!
//! A cluster that awaits its restore looks like one whose listings were all deleted. A sink that
//! resynchronised with it would empty its destination.

use std::time::Duration;

use platbook_client::changes::Start;
use platbook_client::{Client, Token};
use platbook_protocol::backup::RestoreState;
use platbook_protocol::token::Position;

use crate::{Monitor, SinkError, decode_token};

const POLL: Duration = Duration::from_millis(500);
/// The number of polls between two log messages.
const POLLS_PER_MESSAGE: u64 = 120;

/// Returns the cluster's state, and the position at the end of its restore if it had one.
pub(crate) async fn status(client: &Client) -> Result<(RestoreState, Option<Token>), SinkError> {
    let status = client.admin().restore_status().await.map_err(SinkError::transient)?;
    Ok((status.state, status.token.map(Token::from)))
}

/// Waits until the cluster has been restored, or has received listings in another way. Returns the
/// position at the end of the restore.
pub(crate) async fn wait(client: &Client, monitor: &Monitor) -> Result<Option<Token>, SinkError> {
    let mut polls = 0_u64;
    loop {
        let (state, end) = status(client).await?;
        monitor.set_awaits_restore(state != RestoreState::Serving);
        if state == RestoreState::Serving {
            return Ok(end);
        }
        if polls.is_multiple_of(POLLS_PER_MESSAGE) {
            tracing::warn!(?state, "waiting until the new cluster is restored or has listings");
        }
        polls += 1;
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the start of a snapshot of the restored rows. Later writes follow it as changes.
pub(crate) fn snapshot_at(end: &Token) -> Option<Start> {
    let mut token = decode_token(end)?;
    for position in token.shards.values_mut() {
        *position = Position::State { seq: position.seq(), cursor: Vec::new() };
    }
    Some(Start::Token(token.encode().ok()?.into()))
}
