//! Follows the comps service's feed of opportunities and notifies the searches that they match.
//!
//! The feed's cursor is committed with the last notifications of a page. Repeating earlier ones
//! after a crash is harmless, because a search reports an opportunity only once per price. The
//! cursor is a position in the store's change stream, so rebuilding or replacing the comps service
//! produces no events.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_runtime::Backoff;

use crate::app::App;
use crate::comps::{Comps, Page};
use crate::database::{OPPORTUNITY_CURSOR, Result};
use crate::matching::evaluate::{GROUPING_DIVISOR, next_step};
use crate::matching::relisted::Relisted;
use crate::matching::scan::{Scan, Subject};
use crate::model::history::{Event, News};
use crate::model::index::Cursor;
use crate::model::notification::Versions;
use crate::model::profile::Profile;

/// Limits the rate of requests while the feed is keeping up. Each opens a stream on every shard.
const POLL_PAUSE: Duration = Duration::from_secs(1);
const CONCURRENT_READS: usize = 16;

/// A listing's ID, and the event of its flag.
type Flagged = (String, Event);

/// Runs until the database fails. The future can be dropped at any point without losing work.
pub(crate) async fn run(app: Arc<App>) -> Result<()> {
    let Some(comps) = &app.comps else { return Ok(()) };
    loop {
        if let Err(error) = follow(&app, comps).await {
            app.back_off(error).await?;
        }
    }
}

async fn follow(app: &App, comps: &Comps) -> Result<()> {
    let mut backoff = Backoff::default();
    let mut requests = app.hold.flags_wanted.subscribe();
    loop {
        // A hold must learn that the feed has no more changes, which a long poll does not say.
        let wanted = *requests.borrow_and_update();
        let may_wait = wanted == *app.hold.flags_read.borrow();
        let cursor: Option<String> = app.database.metadata(OPPORTUNITY_CURSOR).await?;
        app.has_comps_cursor.send_replace(cursor.is_some());
        let polled = tokio::select! {
            polled = poll(app, comps, cursor.as_deref(), may_wait) => polled,
            _ = requests.changed() => continue,
        };
        let (page, flagged) = match polled {
            Ok(found) => found,
            Err(error) => {
                comps.record_error(&error);
                app.hold.flags_read.send_replace(wanted);
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
        };
        backoff.reset();
        if page.gap {
            tracing::warn!("the opportunity feed has a gap; the missing changes cause no alerts");
        }
        notify(app, flagged, &page.cursor).await?;
        if !page.more {
            app.hold.flags_read.send_replace(wanted);
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }
}

/// Reads a page of the feed, and the listings of its opportunities.
async fn poll(
    app: &App,
    comps: &Comps,
    cursor: Option<&str>,
    may_wait: bool,
) -> anyhow::Result<(Page, Vec<Flagged>)> {
    let mut page = comps.changes(cursor, may_wait).await?;
    let mut flagged = Vec::new();
    page.changes.retain(|change| change.opportunity.is_some());
    let reads: Vec<_> = page.changes.iter().map(|one| app.client.get(one.id.clone())).collect();
    let listings: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
    for (change, stored) in page.changes.drain(..).zip(listings) {
        let Some((mut valuation, stored)) = change.opportunity.zip(stored) else { continue };
        valuation.known_since = valuation.flagged_at.filter(|_| change.unchanged);
        let current = Profile::new(stored.zip, &platbook_listing::read(stored.body()));
        let event = Event::Flagged { current, valuation: Box::new(valuation), at: change.at };
        flagged.push((change.id, event));
    }
    Ok((page, flagged))
}

/// Notifies the searches that the opportunities match, and records the cursor after them.
async fn notify(app: &App, flagged: Vec<Flagged>, cursor: &str) -> Result<()> {
    // The same write may also be a new listing or a price cut, which should share the email.
    let due = app.clock.wall().0 + app.wait_ms + app.wait_ms / GROUPING_DIVISOR;
    let versions: Vec<_> = flagged.iter().map(|(_, event)| event.versions()).collect();
    let parsed: Vec<_> = versions.iter().map(Versions::compare).collect();
    let subjects = flagged.iter().zip(&parsed);
    let subjects: Vec<_> =
        subjects.map(|((id, event), parsed)| Subject { id, event, parsed }).collect();
    let relisted = Relisted::find(&app.database, &subjects).await?;
    let continued = relisted.parse();
    let mut scan = Scan::new(subjects, Cursor::default());
    relisted.add_to(&mut scan, &continued);
    let mut matches = next_step(app, &mut scan).await?;
    while scan.cursor().is_some() {
        app.database.notify_opportunities(matches, Vec::new(), None, due).await?;
        matches = next_step(app, &mut scan).await?;
    }
    let news = flagged.into_iter().zip(&parsed);
    let news = news.map(|((id, event), parsed)| News::new(&id, event, parsed)).collect();
    let cursor = serde_json::to_string(cursor)?;
    app.database.notify_opportunities(matches, news, Some(cursor), due).await
}
