//! The task that turns due notifications into drafts in the outbox. It reads no listing.

use std::sync::Arc;
use std::time::Duration;

use crate::app::App;
use crate::database::Result;
use crate::database::notifications::{DueSearch, Rendered};
use crate::hold;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of emails queued in one transaction.
pub(crate) const BATCH_MAX: usize = 256;

/// Runs until the database fails. The future can be dropped at any point without losing work.
pub(crate) async fn run(app: Arc<App>) -> Result<()> {
    loop {
        match enqueue(&app).await {
            Ok(true) => {}
            Ok(false) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) => app.back_off(error).await?,
        }
    }
}

/// Drafts one batch of due searches. Returns whether it made progress.
async fn enqueue(app: &App) -> Result<bool> {
    let due = app.database.due_searches(app.clock.wall().0, BATCH_MAX).await?;
    // Searches that have waited have gained matches, so they are read again.
    if !due.is_empty() && hold::wait(app).await? {
        return Ok(true);
    }
    complete(app, due).await
}

/// Queues the emails of due searches. Returns whether there were any.
pub(crate) async fn complete(app: &App, due: Vec<DueSearch>) -> Result<bool> {
    if due.is_empty() {
        return Ok(false);
    }
    let drafts = due.into_iter().map(|due| Rendered { email: app.composer.draft(&due), due });
    let drafts = drafts.collect();
    app.database.complete(drafts, app.clock.wall().0).await.map(|()| true)
}
