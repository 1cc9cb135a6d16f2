//! When the listings were last updated, which every page shows.
//!
//! A console that has seen every change can still serve last month's export. It learns the time
//! from the change stream, and from its uploads, which also count if they change nothing. The
//! stream says nothing about the time before the console started, so the warehouse is asked.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platbook_protocol::TimeMs;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::app::App;

/// How long a page waits for the warehouse. A later request gets the result.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The pause before the warehouse is asked again, if it had no answer.
const RETRY_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Updated {
    /// The time of the latest known change in Unix milliseconds, or 0.
    changed: AtomicU64,
    /// When the warehouse was last asked.
    asked: Mutex<Option<Instant>>,
}

impl Updated {
    /// Records a change. It replaces a later time, which may have come from a wrong clock.
    pub(crate) fn on_change(&self, at: TimeMs) {
        self.changed.store(at.0, Ordering::Relaxed);
    }

    fn changed(&self) -> Option<TimeMs> {
        Some(TimeMs(self.changed.load(Ordering::Relaxed))).filter(|at| at.0 > 0)
    }
}

async fn ask_warehouse(app: Arc<App>) {
    let Updated { changed, asked } = &app.updated;
    let (Some(warehouse), Ok(mut asked)) = (&app.warehouse, asked.try_lock()) else { return };
    if asked.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
        return;
    }
    *asked = Some(Instant::now());
    if let Ok(Some(at)) = warehouse.last_change().await {
        changed.fetch_max(at.0, Ordering::Relaxed);
    }
}

/// Returns the time of the latest change or upload, if one is known.
pub(crate) async fn time(app: &Arc<App>) -> Option<TimeMs> {
    if app.updated.changed().is_none() {
        drop(timeout(WAIT_MAX, tokio::spawn(ask_warehouse(app.clone()))).await);
    }
    app.updated.changed().max(app.tools.last_upload())
}
