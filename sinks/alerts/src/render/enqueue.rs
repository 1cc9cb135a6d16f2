//! The task that turns due notifications into drafts in the outbox.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};

use crate::app::App;
use crate::database::Result;
use crate::database::notifications::{DueSearch, Rendered};
use crate::database::recipients::{MailQuery, UserMail};
use crate::render::listings::{Listings, READ_MAX};
use crate::render::select::{Purpose, select};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of emails queued in one transaction.
pub(crate) const BATCH_MAX: usize = 256;
/// The maximum number of concurrent reads from the store.
const CONCURRENCY: usize = 16;
/// The number of reported opportunities that one query looks up.
const REPORTED_READ_MAX: usize = 10_000;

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

/// Renders one batch of due searches. Returns whether it made progress.
async fn enqueue(app: &App) -> Result<bool> {
    complete(app, app.database.due_searches(app.clock.wall().0, BATCH_MAX).await?).await
}

/// Renders searches and queues their emails. Returns whether it made progress.
pub(crate) async fn complete(app: &App, mut due: Vec<DueSearch>) -> Result<bool> {
    add_reported(app, &mut due).await?;
    let mail = mail_of_long_emails(app, &due).await?;
    let listings = Listings::new(&app.client);
    // An email with more listings than it shows may never read the rest.
    let short = due.iter().filter(|one| !is_long(one));
    let ids = short.flat_map(DueSearch::events).map(|(id, _)| id.as_str()).collect();
    listings.prefetch(ids).await;
    let pending: Vec<_> = due.into_iter().map(|due| render(app, &listings, &mail, due)).collect();
    let rendered: Vec<_> = stream::iter(pending).buffered(CONCURRENCY).collect().await;
    let rendered: Vec<_> = rendered.into_iter().flatten().collect();
    if rendered.is_empty() {
        return Ok(false);
    }
    app.database.complete(rendered, app.clock.wall().0).await.map(|()| true)
}

/// Returns the search with its email, if it needs one, or `None` if rendering must be retried.
async fn render(
    app: &App,
    listings: &Listings,
    mail: &HashMap<String, UserMail>,
    mut due: DueSearch,
) -> Option<Rendered> {
    // With cached listings, nothing else in a batch would let other tasks run.
    tokio::task::yield_now().await;
    let is_deliverable = !due.is_suppressed && due.saved.is_active();
    let Some(filter) = due.saved.filter().ok().filter(|_| is_deliverable) else {
        return Some(Rendered { due, email: None, deferred: Vec::new() });
    };
    let mail = mail.get(&due.saved.user).filter(|_| is_long(&due));
    let recipient = mail.map(|it| it.recipient(&due.saved, app.clock.wall().0)).unwrap_or_default();
    let mut selection =
        match select(listings, app.comps.as_ref(), &due, &filter, &recipient, Purpose::Draft).await
        {
            Ok(selection) => selection,
            Err(error) => {
                tracing::warn!(%error, "cannot read the listings for an email; retrying");
                return None;
            }
        };
    selection.mentions.iter().for_each(|mention| due.homes.add(*mention));
    let deferred = std::mem::take(&mut selection.deferred);
    let email = (!selection.mentions.is_empty()).then(|| app.composer.draft(&due.saved, selection));
    Some(Rendered { due, email, deferred })
}

/// Returns whether a draft may keep only some of the listings, and count the rest.
fn is_long(due: &DueSearch) -> bool {
    due.events().count() > READ_MAX
}

/// Reads what the users of long emails have been sent. The check before sending leaves that out of
/// every email, but cannot replace it with listings that the draft only counted.
async fn mail_of_long_emails(app: &App, due: &[DueSearch]) -> Result<HashMap<String, UserMail>> {
    let mut query = MailQuery::default();
    for one in due.iter().filter(|one| is_long(one)) {
        query.add(&one.saved.user, one.events().map(|(_, event)| event), app.clock.wall().0);
    }
    if query.0.is_empty() { Ok(HashMap::new()) } else { app.database.user_mail(query).await }
}

/// Adds the prices at which the pending opportunities were last reported.
async fn add_reported(app: &App, due: &mut [DueSearch]) -> Result<()> {
    let mut flagged = Vec::new();
    for (at, one) in due.iter().enumerate() {
        let events = one.events().filter(|(_, event)| event.opportunity_price.is_some());
        flagged.extend(events.map(|(id, _)| (at, id.clone())));
    }
    for flagged in flagged.chunks(REPORTED_READ_MAX) {
        let pairs = flagged.iter().map(|(at, id)| (due[*at].search, id.clone())).collect();
        for ((at, id), price) in flagged.iter().zip(app.database.reported(pairs).await?) {
            due[*at].reported.extend(price.map(|price| (id.clone(), price)));
        }
    }
    Ok(())
}
