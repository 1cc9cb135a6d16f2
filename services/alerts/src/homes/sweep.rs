//! The leader's pass over all notes, dismissals, valuations and favourites.
//!
//! The first pass migrates the work that earlier releases have stored, or that an earlier backup
//! has restored. Later ones find what was saved while the store was unreachable, or by a replica of
//! an earlier release. A pass only adds rows, so it can stop and continue at any point.

use std::sync::Arc;
use std::time::Duration;

use crate::app::App;
use crate::database::Result;
use crate::database::homes::{SWEEP, Sweep, WorkPage};

const INTERVAL_MS: u64 = 24 * 3_600_000;
/// Leaves the database to other work between two pages.
const PAUSE: Duration = Duration::from_millis(50);

/// Runs until the database fails. The future can be dropped at any point.
pub(crate) async fn run(app: Arc<App>) -> Result<()> {
    loop {
        match advance(&app).await {
            Ok(pause) => tokio::time::sleep(pause).await,
            Err(error) => app.back_off(error).await?,
        }
    }
}

/// Handles the next page if a pass is due, and returns how long to wait afterwards.
async fn advance(app: &App) -> Result<Duration> {
    let sweep: Sweep = app.database.metadata(SWEEP).await?.unwrap_or_default();
    let now = app.clock.wall().0;
    // A time in the future is from a clock that has been corrected since.
    if let Some(age) = now.checked_sub(sweep.finished).filter(|age| *age < INTERVAL_MS) {
        return Ok(Duration::from_millis(INTERVAL_MS - age));
    }
    let WorkPage { mut listings, last_user } = app.database.work_page(sweep.after).await?;
    let ids = listings.iter().cloned().collect();
    for known in app.database.home_listings(ids, Vec::new()).await? {
        if known.is_searched {
            listings.remove(&known.id);
        }
    }
    for id in listings {
        super::follow(app, &id).await?;
    }
    let next = match last_user {
        Some(after) => Sweep { after, finished: 0 },
        None => {
            tracing::info!("the homes of all notes and favourites have been looked up");
            Sweep { after: String::new(), finished: now }
        }
    };
    app.database.record_sweep(serde_json::to_string(&next)?).await.map(|()| PAUSE)
}
