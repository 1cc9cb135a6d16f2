//! Follows the comps service's feed of opportunities and notifies the searches that they match.
//!
//! The feed's cursor is committed with the last notifications of a page. Repeating earlier ones
//! after a crash is harmless, because a search reports an opportunity only once per price. The
//! cursor is a position in the store's change stream, so rebuilding or replacing the comps service
//! produces no events.

use std::sync::Arc;
use std::time::Duration;

use platbook_runtime::Backoff;

use crate::app::App;
use crate::comps::{Comps, Page, Valuation};
use crate::evaluate::GROUPING_DIVISOR;
use crate::matching::{Candidate, Cursor, PAGE_PAIRS, Scan};
use crate::notification::Notification;
use crate::profile::{Expanded, Profile};
use crate::state::notifications::Match;
use crate::state::{OPPORTUNITY_CURSOR, Result};

/// Limits the rate of commits while the feed is keeping up.
const POLL_PAUSE: Duration = Duration::from_millis(250);
/// The time that the change stream needs to resolve a write, in addition to `--wait`.
const RESOLVE_MS: u64 = 2_000;

/// A listing that is an opportunity.
struct Flagged {
    id: String,
    profile: Expanded,
    valuation: Valuation,
    notification: Notification,
}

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
    loop {
        let cursor: Option<String> = app.database.metadata(OPPORTUNITY_CURSOR).await?;
        app.has_comps_cursor.send_replace(cursor.is_some());
        let (page, flagged) = match poll(app, comps, cursor.as_deref()).await {
            Ok(found) => found,
            Err(error) => {
                comps.record_error(&error);
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
        };
        backoff.reset();
        if page.gap {
            tracing::warn!("the opportunity feed has a gap; the missing changes cause no alerts");
        }
        notify(app, &flagged, &page.cursor).await?;
        if !page.more {
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }
}

/// Reads a page of the feed, and the listings of its opportunities.
async fn poll(
    app: &App,
    comps: &Comps,
    cursor: Option<&str>,
) -> anyhow::Result<(Page, Vec<Flagged>)> {
    let mut page = comps.changes(cursor).await?;
    let mut flagged = Vec::new();
    for change in std::mem::take(&mut page.changes) {
        let Some(valuation) = change.opportunity else { continue };
        let Some(price) = valuation.asking_price else { continue };
        let Some(stored) = app.client.get(change.id.as_str()).await? else { continue };
        let profile = Profile::new(stored.zip, &platbook_listing::read(stored.body())).expand();
        let notification = Notification::opportunity(price, change.at);
        flagged.push(Flagged { id: change.id, profile, valuation, notification });
    }
    Ok((page, flagged))
}

/// Notifies the searches that the opportunities match, and records the cursor after them.
async fn notify(app: &App, flagged: &[Flagged], cursor: &str) -> Result<()> {
    // The same write may also be a new listing or a price cut, which should share the email.
    let due = app.clock.wall().0 + app.wait_ms + app.wait_ms / GROUPING_DIVISOR + RESOLVE_MS;
    let parsed: Vec<_> = flagged.iter().map(|one| one.profile.listing()).collect();
    let zips: Vec<_> = flagged.iter().map(|one| one.profile.zip).collect();
    let scan = Scan::new(zips.into_iter().zip(&parsed).collect(), Cursor::default());
    let mut scan = scan.with_ids(flagged.iter().map(|one| &one.id));
    let mut matches = Vec::new();
    while scan.cursor().is_some() {
        for Candidate { search, saved, filter, listings } in scan.next_page(&app.database).await? {
            for at in listings {
                let Flagged { id, profile, valuation, notification } = &flagged[at];
                if saved.events.contains(&notification.kind)
                    && valuation.qualifies_for(&saved)
                    && filter.matches_ignoring_status(profile.zip, &parsed[at])
                {
                    let notification = notification.clone();
                    matches.push(Match {
                        search,
                        saved: saved.clone(),
                        listing: id.clone(),
                        notification,
                    });
                }
            }
        }
        if matches.len() >= PAGE_PAIRS {
            app.database.notify_opportunities(std::mem::take(&mut matches), None, due).await?;
        }
    }
    app.database.notify_opportunities(matches, Some(serde_json::to_string(cursor)?), due).await
}
