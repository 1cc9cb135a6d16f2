//! `GET /api/live`: server-sent events that notify a browser of changed listings.
//!
//! An event carries only IDs. The page then reads those listings again, so the order of events
//! cannot leave it with a stale price. An `everything` event makes it read all of its listings.
//!
//! Changes outside the caller's ZIPs produce no event. A change to a hidden listing produces
//! `everything`: its ID must not be revealed, but a page may still show its last public version.
//! The console consumes changes without bodies, so it reads the display flags from the store, once
//! per change that a browser is watching.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, Uri, Version, header};
use platbook_api::{ApiError, Reader, params};
use platbook_criteria::bad;
use platbook_protocol::Zip;
use platbook_protocol::problem::Code;
use platbook_server::metrics::{Counter, Page};
use serde::Serialize;
use serde_json::json;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::live::{Changed, Cursor, Update};
use crate::reply::ApiResult;

/// The maximum number of IDs and ZIPs that one stream may watch.
const TOPICS_MAX: usize = 1_000;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_AFTER_MS: u32 = 5_000;
/// Concurrent reads of display flags, in the whole process and for one stream.
const LOOKUPS_MAX: usize = 64;
const LOOKUPS_PER_STREAM: usize = 8;
const LOOKUP_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The limits that all event streams share.
pub(crate) struct Streams {
    limit: usize,
    slots: Arc<Semaphore>,
    rejected: Counter,
    lookups: Semaphore,
    stop: CancellationToken,
}

impl Streams {
    /// Allows `limit` concurrent streams, all of which end at `stop`.
    pub(crate) fn new(limit: usize, stop: CancellationToken) -> Streams {
        Streams {
            limit,
            slots: Arc::new(Semaphore::new(limit)),
            rejected: Counter::default(),
            lookups: Semaphore::new(LOOKUPS_MAX),
            stop,
        }
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        page.put("platbook_console_streams", self.limit - self.slots.available_permits());
        page.put("platbook_console_streams_max", self.limit);
        page.put("platbook_console_streams_rejected_total", &self.rejected);
    }

    fn reject(&self, version: Version) -> Response {
        self.rejected.add(1);
        let detail = format!(
            "cannot open more than {} event streams: retry later, or raise --connections-max",
            self.limit
        );
        let error = ApiError::new(Code::Overloaded, detail).with_retry_after_ms(RETRY_AFTER_MS);
        let mut response = error.into_response();
        if version < Version::HTTP_2 {
            // Otherwise rejected browsers would occupy the connections reserved for probes.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

#[derive(Serialize)]
struct ChangedIds<'a> {
    ids: Vec<&'a str>,
}

/// The listings that one browser watches.
struct Subscription {
    reader: Reader,
    ids: BTreeSet<String>,
    zips: BTreeSet<Zip>,
    /// The last event received. A new `EventSource` cannot send `Last-Event-ID`.
    after: Option<u64>,
}

impl Subscription {
    fn parse(reader: Reader, uri: &Uri) -> ApiResult<Subscription> {
        let mut ids = BTreeSet::new();
        let mut zips = BTreeSet::new();
        let mut after = None;
        for (name, value) in params::query(uri, &["id", "zip"])? {
            match name.as_str() {
                "id" => {
                    ids.insert(value);
                }
                "zip" => {
                    let zip = params::zip(&value)?;
                    reader.check(&[zip])?;
                    zips.insert(zip);
                }
                "after" => after = Some(platbook_criteria::value(&name, &value)?),
                _ => return Err(bad(format!("unknown parameter `{name}`: use id, zip or after"))),
            }
        }
        let count = ids.len() + zips.len();
        if count > TOPICS_MAX {
            return Err(bad(format!("cannot watch {count} IDs and ZIPs: at most {TOPICS_MAX}")));
        }
        Ok(Subscription { reader, ids, zips, after })
    }

    fn matches(&self, changed: &Changed) -> bool {
        (self.ids.contains(&changed.id) || self.zips.contains(&changed.zip))
            && self.reader.may_read(&changed.zip)
    }

    /// Returns the events for one batch: the IDs that may be named, then `everything` if needed.
    async fn events(&self, app: &App, batch: &[Changed], candidates: &[usize]) -> Vec<Event> {
        let candidates = candidates.iter().map(|at| &batch[*at]);
        let watched: Vec<&Changed> = candidates.filter(|changed| self.matches(changed)).collect();
        let mut ids = Vec::new();
        for chunk in watched.chunks(LOOKUPS_PER_STREAM) {
            let hidden = join_all(chunk.iter().map(|changed| is_hidden(app, changed))).await;
            let visible = chunk.iter().zip(hidden).filter(|(_, is_hidden)| !is_hidden);
            ids.extend(visible.map(|(changed, _)| changed.id.as_str()));
        }
        let has_hidden = ids.len() < watched.len();
        ids.sort_unstable();
        ids.dedup();
        let mut events = Vec::new();
        if !ids.is_empty() {
            let data = serde_json::to_string(&ChangedIds { ids }).expect("strings serialize");
            events.push(Event::default().data(data));
        }
        if has_hidden {
            events.push(everything());
        }
        events
    }

    /// Sends events until the browser disconnects.
    async fn send(&self, app: &App, mut cursor: Cursor, to: &mpsc::Sender<Event>) -> Option<()> {
        to.send(Event::default().comment("connected")).await.ok()?;
        loop {
            let (number, update) = cursor.next().await;
            let mut events = match update {
                Update::Batch(batch, candidates) => self.events(app, &batch, &candidates).await,
                Update::Everything => vec![everything()],
            };
            // Only the last event advances the browser's position, so an interrupted batch repeats.
            let last = events.pop().map(|event| event.id(number.to_string()));
            for event in events.into_iter().chain(last) {
                to.send(event).await.ok()?;
            }
        }
    }
}

/// Tells the browser when the data becomes stale, and when it is current again.
async fn report_staleness(app: &App, to: &mpsc::Sender<Event>) -> Option<()> {
    loop {
        let age = json!({"age_ms": app.freshness.became_stale().await.as_millis()});
        to.send(Event::default().event("stale").data(age.to_string())).await.ok()?;
        app.freshness.became_fresh().await;
        to.send(Event::default().event("fresh").data("{}")).await.ok()?;
    }
}

fn everything() -> Event {
    Event::default().event("everything").data("{}")
}

/// Retries while the store is unavailable, since the page could not read the listing either.
async fn is_hidden(app: &App, changed: &Changed) -> bool {
    let look_up = || async {
        loop {
            let permit = app.streams.lookups.acquire().await;
            match app.client.get(changed.id.as_str()).await {
                Ok(Some(found)) => {
                    return !platbook_listing::read(found.listing.body()).is_public();
                }
                Ok(None) => return false,
                Err(error) => tracing::debug!(%error, "cannot read display flags; retrying"),
            }
            drop(permit);
            tokio::time::sleep(LOOKUP_RETRY_DELAY).await;
        }
    };
    // The request is a large future, and only one of the watching streams needs it.
    *changed.is_hidden.get_or_init(|| Box::pin(look_up())).await
}

/// Opens a stream, which ends when the caller's credentials expire, or are revoked or narrowed.
pub(crate) async fn subscribe(
    State(app): State<Arc<App>>,
    reader: Reader,
    version: Version,
    headers: HeaderMap,
    uri: Uri,
) -> ApiResult<Response> {
    let subscription = Subscription::parse(reader.clone(), &uri)?;
    let after = params::number(&headers, "last-event-id")?.or(subscription.after);
    let Ok(slot) = app.streams.slots.clone().try_acquire_owned() else {
        return Ok(app.streams.reject(version));
    };
    let cursor = app.live.cursor(after, &subscription.ids, &subscription.zips);
    let (sender, receiver) = mpsc::channel(1);
    // Lookups are shared between streams. A separate task completes them even if this browser
    // stops reading and its response body is no longer polled.
    tokio::spawn(async move {
        // The set gives these rare conditions a waker of their own, so an event does not poll them.
        let mut ended = stream::FuturesUnordered::from_iter([async {
            tokio::select! {
                _ = report_staleness(&app, &sender) => {}
                () = sender.closed() => {}
                () = reader.ended() => {}
                () = app.streams.stop.cancelled() => {}
            }
        }]);
        tokio::select! {
            biased;
            _ = ended.next() => {}
            _ = subscription.send(&app, cursor, &sender) => {}
        }
    });
    let events = stream::unfold((receiver, slot), async |(mut receiver, slot)| {
        let event = receiver.recv().await?;
        Some((Ok::<_, Infallible>(event), (receiver, slot)))
    });
    // Unlike a comment, an event reaches the page, which can then detect a silent disconnection.
    let heartbeat = Event::default().event("heartbeat").data("{}");
    let keep_alive = KeepAlive::new().interval(KEEP_ALIVE_INTERVAL).event(heartbeat);
    // nginx would otherwise buffer the events.
    Ok(([("x-accel-buffering", "no")], Sse::new(events).keep_alive(keep_alive)).into_response())
}
