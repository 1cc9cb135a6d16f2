//! Checks that the store has lost a listing, and drops its quarantined messages.

use std::time::Duration;

use anyhow::{Context, ensure};
use platbook_client::{ClientConfig, ClientFlags, Error, ListingId};
use tokio::net::TcpStream;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The most messages that one run drops.
const MESSAGES_MAX: usize = 100_000;
const FORBIDDEN: u16 = 403;

/// What the store has of a listing.
pub(super) enum Store {
    /// The listing itself.
    Live,
    /// Nothing, since this many messages were dropped from the quarantine.
    Cleared(usize),
    /// The command has no store, or may not ask it. That is usual for a copy of the tables, and
    /// for the credentials of the warehouse.
    Unknown,
}

/// Drops the quarantined messages about a listing, unless it is live.
pub(super) async fn clear(flags: &ClientFlags, id: &ListingId) -> anyhow::Result<Store> {
    let is_named = flags.config.router != ClientConfig::default().router;
    // The client would retry until its deadline.
    if !is_named && !is_listening(&flags.config.router).await {
        return Ok(Store::Unknown);
    }
    let admin = flags.connect()?.admin();
    let mut dropped = 0;
    // Each response names only the newest messages.
    loop {
        let found = match admin.explain(id).await {
            Err(Error::Refused(problem)) if problem.status == FORBIDDEN => {
                return Ok(Store::Unknown);
            }
            // Any program may listen at the default address.
            Err(_) if !is_named && dropped == 0 => return Ok(Store::Unknown),
            found => found?,
        };
        if found.live {
            return Ok(Store::Live);
        }
        if found.quarantined.is_empty() {
            ensure!(
                found.quarantine_searched,
                "not all of it could be searched; see --deadline-ms"
            );
            return Ok(Store::Cleared(dropped));
        }
        for message in &found.quarantined {
            let removed = admin.quarantine_drop(message).await;
            removed.with_context(|| format!("cannot drop the message {message}"))?;
            dropped += 1;
        }
        ensure!(dropped < MESSAGES_MAX, "it has further messages about the listing");
    }
}

async fn is_listening(url: &str) -> bool {
    let connect = TcpStream::connect(url.trim_start_matches("http://"));
    matches!(timeout(CONNECT_TIMEOUT, connect).await, Ok(Ok(_)))
}
