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
use platbook_client::changes::{ChangeOp, ListingSummary, Start};
use platbook_client::{Change, Changes, Error, Event, Token};
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use platbook_valuation::is_available;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::forward::Query;
use super::opportunities::Explanation;
use super::params::Params;
use super::reassess::{Reassessment, Upsert, Verdict, Writes};
use super::selection::Selection;
use super::subject::OwnedSubject;
use super::{App, Result, not_ready, unavailable};
use crate::row::write_hash;
use crate::valuation::Valuation;

const WAIT_SECONDS_MAX: u64 = 30;
const BATCH_CHANGES: usize = 2_000;
/// The uncompressed size of the listings in a batch.
const BATCH_BYTES: usize = 20 << 20;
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
    /// Whether the writes left the price, the status and the main facts as they were.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unchanged: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    opportunity: Option<Valuation>,
}

/// The two steps that need the model of a change's market.
struct Queries {
    reassessment: Query<Reassessment>,
    explanation: Query<Explanation>,
}

fn stream_error(error: impl Into<anyhow::Error>) -> ApiError {
    unavailable("read the change stream", error)
}

pub(super) async fn follow(
    State(app): State<Arc<App>>,
    reader: Reader,
    mut params: Params,
) -> Result<Json<ChangePage>> {
    // A change that ends an opportunity names its listing, even if that has become hidden.
    reader.full_access("the stream of changes")?;
    let queries = Queries {
        reassessment: Query::take(&mut params.clone(), &reader)?,
        explanation: Query::take(&mut params, &reader)?,
    };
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
    let page = app.stop.run_until_cancelled(read(&app, &queries, cursor, wait)).await;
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
    queries: &Queries,
    cursor: Token,
    wait: Duration,
) -> Result<ChangePage> {
    let mut request = app.client.changes().from(cursor.clone()).history().lazy();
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
        let token = stream.token().unwrap_or_else(|| cursor.clone());
        let changes = evaluate(app, queries, batch, &token).await?;
        if !changes.is_empty() || Instant::now() >= deadline || (wait.is_zero() && !more) {
            return Ok(ChangePage { changes, cursor: token.to_string(), more, gap: false });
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
                if let ChangeOp::LazyUpsert(listing) = &change.what {
                    bytes += listing.decoded_bytes();
                }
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
    queries: &Queries,
    mut batch: Vec<Change>,
    token: &Token,
) -> Result<Vec<OpportunityChange>> {
    let selection = &queries.reassessment.task.0;
    batch.retain(|change| selection.accepts_zip(change.zip));
    if batch.is_empty() {
        return Ok(Vec::new());
    }
    let upserts = undecided(app, &batch, token).await?;
    let verdicts = BTreeMap::from_iter(queries.reassessment.run(app, upserts).await?.outputs);
    let mut events: BTreeMap<String, OpportunityChange> = BTreeMap::new();
    for change in &batch {
        let verdict = verdicts.get(&hash(change)).copied().unwrap_or_default();
        let Some(op) = classify(selection, change, verdict) else { continue };
        let id = change.id.to_string();
        let op = events.get(&id).map_or(op, |first| first.op);
        let unchanged = op == Op::Update
            && change.changed.is_empty()
            && events.get(&id).is_none_or(|earlier| earlier.unchanged);
        let (revision, at) = (change.revision.to_string(), change.at.0);
        let event = OpportunityChange { op, id, revision, at, unchanged, opportunity: None };
        events.insert(event.id.clone(), event);
    }
    for valuation in queries.explanation.read(app, events.keys().cloned().collect()).await? {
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

fn hash(change: &Change) -> u64 {
    write_hash(change.id.as_str(), change.revision)
}

fn available_before(change: &Change) -> Option<&ListingSummary> {
    change.before.as_ref().filter(|before| is_available(before.status.as_deref()))
}

/// Returns the upserts that may concern a flag.
async fn undecided(app: &App, batch: &[Change], token: &Token) -> Result<Vec<Upsert>> {
    let writes = Writes { hashes: batch.iter().map(hash).collect(), token: token.clone() };
    let unflagged = writes.unflagged(app).await;
    let mut upserts = Vec::new();
    for (change, hash) in batch.iter().zip(writes.hashes) {
        let listing = match &change.what {
            _ if unflagged.contains(&hash) => continue,
            ChangeOp::LazyUpsert(listing) => listing.decode().map_err(stream_error)?,
            ChangeOp::Upsert(Some(listing)) => listing.clone(),
            _ => continue,
        };
        let after = OwnedSubject::new(Some(change.id.to_string()), change.zip, listing.body());
        let price_before = available_before(change).and_then(|before| before.price);
        upserts.push(Upsert { hash, after, price_before });
    }
    Ok(upserts)
}

/// The stream has only a summary of the previous version, so any removal or physical change of an
/// available listing counts as a possible `leave`.
fn classify(selection: &Selection, change: &Change, verdict: Verdict) -> Option<Op> {
    let Verdict { was_flagged, is_flagged } = verdict;
    let before = available_before(change);
    if matches!(change.what, ChangeOp::Delete | ChangeOp::MovedTo(_)) {
        let stays = matches!(change.what, ChangeOp::MovedTo(zip) if selection.accepts_zip(zip));
        return (before.is_some() && !stays).then_some(Op::Leave);
    }
    if is_flagged {
        return Some(if was_flagged { Op::Update } else { Op::Enter });
    }
    let is_altered = change.changed.iter().any(|field| field != "price" && field != "status");
    (was_flagged || (before.is_some() && is_altered)).then_some(Op::Leave)
}
