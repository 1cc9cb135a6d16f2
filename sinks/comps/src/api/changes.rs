//! `/v1/opportunities/changes`: the store's change stream, evaluated with the current models.
//!
//! The service keeps no event log. The cursor is the store's resume token, so every replica accepts
//! it, and neither a restart nor a rebuild can produce an event.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures_util::FutureExt;
use platbook_api::{ApiError, Reader};
use platbook_client::changes::{ChangeOp, Start};
use platbook_client::{Change, Changes, Error, Event, Token};
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use platbook_valuation::{Home, can_be_bought, is_available};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::params::Params;
use super::selection::Selection;
use super::{App, Result, not_ready, opportunities, unavailable};
use crate::flag::Flags;
use crate::row::body;
use crate::valuation::Valuation;

const WAIT_SECONDS_MAX: u64 = 30;
const BATCH_CHANGES: usize = 500;
const BATCH_BYTES: usize = 8 << 20;
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The time limit of a request that reads a backlog without waiting for new changes.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(5);
const GAPS: [Code; 4] =
    [Code::TokenCluster, Code::TokenIncarnation, Code::TokenTooOld, Code::TokenFuture];

#[derive(Default, Serialize)]
pub(super) struct ChangePage {
    changes: Vec<OpportunityChange>,
    cursor: String,
    more: bool,
    gap: bool,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Op {
    Enter,
    Update,
    Leave,
}

#[derive(Serialize)]
struct OpportunityChange {
    op: Op,
    id: String,
    revision: String,
    at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    opportunity: Option<Valuation>,
}

fn stream_error(error: impl Into<anyhow::Error>) -> ApiError {
    unavailable("read the change stream", error)
}

pub(super) async fn follow(
    State(app): State<Arc<App>>,
    reader: Reader,
    mut params: Params,
) -> Result<Json<ChangePage>> {
    let selection = Arc::new(Selection::take(&mut params, reader)?);
    let wait = Duration::from_secs(params.number("wait", 0..=WAIT_SECONDS_MAX)?.unwrap_or(0));
    let cursor = params.text("cursor").map(Token::from);
    params.finish()?;
    let permit = app.change_requests.try_acquire();
    let _permit = permit.map_err(|_| not_ready("too many concurrent requests for changes"))?;
    let Some(cursor) = cursor else { return current_position(&app).await.map(Json) };
    if platbook_runtime::decode_token(&cursor).is_none() {
        return Err(bad("cursor: expected the `cursor` of the previous response"));
    }
    app.ready(None).await?;
    let page = app.stop.run_until_cancelled(read(&app, selection, cursor, wait)).await;
    page.ok_or_else(|| not_ready("the service is shutting down"))?.map(Json)
}

async fn current_position(app: &App) -> Result<ChangePage> {
    let request = app.client.changes().from(Start::Now).without_bodies().until_now();
    let mut stream = request.give_up_after(RECONNECT_TIMEOUT).follow().map_err(stream_error)?;
    while stream.try_next().await.map_err(stream_error)?.is_some() {}
    let token = stream.token().ok_or_else(|| not_ready("the store returned no position"))?;
    Ok(ChangePage { cursor: token.to_string(), ..ChangePage::default() })
}

async fn read(
    app: &Arc<App>,
    selection: Arc<Selection>,
    cursor: Token,
    wait: Duration,
) -> Result<ChangePage> {
    let mut request = app.client.changes().from(cursor.clone()).history();
    let mut deadline = Instant::now() + wait;
    if wait.is_zero() {
        request = request.until_now();
        deadline += BACKLOG_TIMEOUT;
    }
    let mut stream = request.give_up_after(RECONNECT_TIMEOUT).follow().map_err(stream_error)?;
    loop {
        let (batch, more) = match receive(&mut stream, deadline, !wait.is_zero()).await {
            Ok(received) => received,
            Err(Error::Refused(problem)) if GAPS.iter().any(|code| problem.is(*code)) => {
                return Ok(ChangePage { gap: true, ..current_position(app).await? });
            }
            Err(error) => return Err(stream_error(error)),
        };
        let changes = evaluate(app, selection.clone(), batch).await?;
        if !changes.is_empty() || Instant::now() >= deadline || (wait.is_zero() && !more) {
            let cursor = stream.token().unwrap_or(cursor).to_string();
            return Ok(ChangePage { changes, cursor, more, gap: false });
        }
    }
}

/// Returns a batch of changes and whether more are available. A live stream waits only for the
/// first change.
async fn receive(
    stream: &mut Changes,
    deadline: Instant,
    is_live: bool,
) -> std::result::Result<(Vec<Change>, bool), Error> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < BATCH_CHANGES && bytes < BATCH_BYTES {
        let next = if is_live && !batch.is_empty() {
            stream.try_next().now_or_never()
        } else {
            timeout_at(deadline, stream.try_next()).await.ok()
        };
        let Some(next) = next else { return Ok((batch, !is_live)) };
        match next? {
            Some(Event::Change(change)) if !change.is_state => {
                bytes += body(&change).map_or(0, <[u8]>::len);
                batch.push(*change);
            }
            Some(_) => {}
            None => return Ok((batch, false)),
        }
    }
    Ok((batch, true))
}

/// Returns at most one event per listing, which describes its current version in the store.
async fn evaluate(
    app: &Arc<App>,
    selection: Arc<Selection>,
    batch: Vec<Change>,
) -> Result<Vec<OpportunityChange>> {
    let wanted = selection.clone();
    let classified = app.compute(&app.threads, move |app| {
        let mut events: BTreeMap<String, OpportunityChange> = BTreeMap::new();
        for change in batch.iter().filter(|change| wanted.accepts_zip(change.zip)) {
            let Some(op) = classify(app, &wanted, change)? else { continue };
            let id = change.id.to_string();
            let op = events.get(&id).map_or(op, |first| first.op);
            let revision = change.revision.to_string();
            let event = OpportunityChange { op, id, revision, at: change.at.0, opportunity: None };
            events.insert(event.id.clone(), event);
        }
        Ok(events)
    });
    let mut events = classified.await?;
    for valuation in
        opportunities::explain(app, selection, events.keys().cloned().collect()).await?
    {
        if let Some(event) = valuation.id.as_ref().and_then(|id| events.get_mut(id)) {
            event.opportunity = Some(valuation);
        }
    }
    let mut events: Vec<_> = events.into_values().collect();
    for event in &mut events {
        event.op = match (event.op, &event.opportunity) {
            (_, None) => Op::Leave,
            (Op::Enter, Some(_)) => Op::Enter,
            (Op::Update | Op::Leave, Some(_)) => Op::Update,
        };
    }
    events.sort_by_key(|event| event.at);
    Ok(events)
}

/// The stream has only a summary of the previous version, so any removal or physical change of an
/// available listing counts as a possible `leave`.
fn classify(app: &App, selection: &Selection, change: &Change) -> Result<Option<Op>> {
    let before = change.before.as_ref().filter(|before| is_available(before.status.as_deref()));
    let Some(body) = body(change) else {
        let stays = matches!(change.what, ChangeOp::MovedTo(zip) if selection.accepts_zip(zip));
        return Ok((before.is_some() && !stays).then_some(Op::Leave));
    };
    let listing = platbook_listing::read(body);
    let is_offered = can_be_bought(&listing) && selection.accepts_listing(change.zip, &listing);
    let home = (is_offered || before.is_some()).then(|| Home::read(change.id.as_str(), &listing));
    let valued = match home {
        Some(Ok(home)) => Some(home).zip(app.market(&home)?.intervals(&home)),
        _ => None,
    };
    let is_flagged = |price: Option<u64>| {
        let flags = valued.and_then(|(home, intervals)| Flags::of(&home, &intervals, price?));
        flags.is_some_and(|flags| selection.select(&flags).is_some())
    };
    let was_flagged = is_flagged(before.and_then(|before| before.price));
    if is_offered && is_flagged(listing.list_price()) {
        return Ok(Some(if was_flagged { Op::Update } else { Op::Enter }));
    }
    let is_altered = change.changed.iter().any(|field| field != "price" && field != "status");
    Ok((was_flagged || (before.is_some() && is_altered)).then_some(Op::Leave))
}
