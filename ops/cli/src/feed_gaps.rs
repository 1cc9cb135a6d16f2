//! Ends the finding that a queue's messages may have expired: `platbook feed dismiss`, and the step
//! that follows the comparison of a full copy.

use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use anyhow::Context;
use platbook_client::error::chain;
use platbook_client::{Client, ClientFlags, TimeMs};
use platbook_ingest::{ComparedCopy, close_gaps, dismiss_gap};

use crate::output;
use crate::screen::Screen;

/// Arguments of `feed dismiss`.
#[derive(Debug, clap::Args)]
pub(crate) struct DismissArgs {
    /// Source as the finding names it, such as `queue-listings-5f0c11aa`
    #[arg(value_name = "SOURCE")]
    name: String,
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) async fn dismiss(args: DismissArgs) -> anyhow::Result<()> {
    let source = &args.name;
    let gap = dismiss_gap(&args.client.connect()?, source).await;
    match gap.with_context(|| format!("cannot dismiss the finding of {source}"))? {
        Some(gap) => output::line(&format!("dismissed: {gap}")),
        None => output::line(&format!("{source} has no expired messages to dismiss")),
    }
}

/// Returns the latest time at which a copy can have been started: when its oldest file was written.
pub(crate) fn written_at(files: &[PathBuf]) -> TimeMs {
    let written = |file: &PathBuf| {
        let since_epoch = file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(since_epoch.as_millis() as u64)
    };
    TimeMs(files.iter().map(|file| written(file).unwrap_or(0)).min().unwrap_or(0))
}

/// Ends the findings that a copy covers. A failure leaves them in place, and is only a warning.
pub(crate) async fn close(client: &Client, copy: ComparedCopy<'_>) {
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
