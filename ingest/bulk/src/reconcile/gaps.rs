//! Ends the findings that a queue's messages may have expired, once a full copy has been compared.

use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use platbook_client::error::chain;
use platbook_client::{Client, TimeMs};
use platbook_ingest::{ComparedCopy, close_gaps};
use platbook_program::screen::Screen;

/// Returns the latest time at which a copy can have been started: when its oldest file was written.
pub(super) fn written_at(files: &[PathBuf]) -> TimeMs {
    let written = |file: &PathBuf| {
        let since_epoch = file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(since_epoch.as_millis() as u64)
    };
    TimeMs(files.iter().map(|file| written(file).unwrap_or(0)).min().unwrap_or(0))
}

/// Ends the findings that a copy covers. A failure leaves them in place, and is only a warning.
pub(super) async fn close(client: &Client, copy: ComparedCopy<'_>) {
    let mut screen = Screen::new();
    match close_gaps(client, copy).await {
        Ok(closed) => closed.iter().for_each(|(source, gap)| {
            screen.say(&format!("the copy ends a finding of {source}: {gap}"));
        }),
        Err(error) => {
            let error = chain(&error);
            screen.say(&format!("warning: findings about expired messages remain: {error}"));
        }
    }
}
