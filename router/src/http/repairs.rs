//! Repairs of damage that is already stored: times that a wrong clock has moved, and listings
//! that the change stream has lost.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_parser::{Prepared, PreparedBody};
use platbook_protocol::backup::OrderingCursor;
use platbook_protocol::coordination::Verdict;
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use platbook_protocol::register::{Message, Upsert, Version};
use platbook_protocol::repair::Repair;
use platbook_protocol::row::Row;
use platbook_protocol::rpc::{Consistency, RowView};
use platbook_protocol::time::TimeAnswer;
use platbook_protocol::{ListingId, ShardId, Slot, TimeMs};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::cluster::parse;
use super::future_times;
use super::writes::write_in_own_task;
use crate::app::App;
use crate::error::Failure;
use crate::nodes::repair;
use crate::nodes::split::by_slot;
use crate::params::{self, Deadline, Document};
use crate::problem::ApiError;
use crate::read::by_id;
use crate::write::arbitration::shard_of;
use crate::write::{Delivery, Mode, WriteResult};

/// Maximum IDs per request.
const IDS_MAX: usize = 200;
/// Listings republished at a time, which bounds the memory of a request.
const CONCURRENCY: usize = 32;

/// Returns what the reachable nodes know about wrong clocks.
pub(super) async fn clock_reports(app: &App, map: &ShardMap) -> Vec<TimeAnswer> {
    let asked = map.nodes.iter().map(|node| app.clock_watcher.ask(map, node.id));
    join_all(asked).await.into_iter().flatten().collect()
}

/// Body of `POST /v1/cluster/repair-clock`, which may be empty.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RepairClockBody {
    dry_run: bool,
    /// The `next` of the previous response.
    cursor: Option<OrderingCursor>,
}

/// Response of `POST /v1/cluster/repair-clock`.
#[derive(Debug, Serialize)]
struct ClockRepairs {
    /// The shards that had wrong horizons.
    repaired: BTreeSet<ShardId>,
    #[serde(flatten)]
    found: future_times::Found,
}

/// `POST /v1/cluster/repair-clock`: resets wrong horizons and lowers future times in registers.
pub(crate) async fn repair_clock(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    let RepairClockBody { dry_run, cursor } =
        if body.trim_ascii().is_empty() { RepairClockBody::default() } else { parse(&body)? };
    let map = app.shard_map(deadline).await?;
    let reports = clock_reports(&app, &map).await;
    // The nodes learn of a correction some seconds before this router does, and a search by
    // the wrong time would find nothing.
    let Some(now) = reports.iter().filter_map(|report| report.now).min() else {
        return Err(ApiError::new(Code::ShardUnavailable, "no node has reported the cluster time"));
    };
    let wrong = reports.into_iter().flat_map(|report| report.wrong_horizons);
    let repaired = wrong.map(|(shard, _)| shard).filter(|_| cursor.is_none()).collect();
    if cursor.is_none() && !dry_run {
        // Every shard decides for itself, because its leader may be missing from the reports.
        let repairs = [Repair::ResetHorizons, Repair::BeginTimeCheck];
        in_every_shard(&app, &map, &repairs, deadline).await?;
    }
    let found = future_times::find(&app, cursor, now, deadline).await?;
    if !dry_run && !found.listings.is_empty() {
        future_times::lower(&app, &found.listings, deadline).await?;
    }
    if !dry_run && found.next.is_none() {
        let map = app.shard_map(deadline).await?;
        in_every_shard(&app, &map, &[Repair::EndTimeCheck { remaining: None }], deadline).await?;
    }
    Ok(axum::Json(ClockRepairs { repaired, found }).into_response())
}

async fn in_every_shard(
    app: &App,
    map: &ShardMap,
    repairs: &[Repair],
    deadline: Instant,
) -> Result<(), Failure> {
    let shards = map.shards.iter().filter(|shard| shard.id != ShardId::SYSTEM);
    let propose = |shard| repair::propose_all(app.shards.leaders(), shard, repairs, deadline);
    try_join_all(shards.map(|shard| propose(shard.id))).await.map(drop)
}

/// Body of `POST /v1/cluster/republish`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RepublishBody {
    ids: Vec<String>,
}

/// What became of one listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Republished {
    /// The change stream has an event with the listing's current revision.
    Done,
    Absent,
    /// A newer write is incomplete, and will publish the listing when it is resent.
    Busy,
}

/// `POST /v1/cluster/republish`: gives listings a new revision, and thereby a new change event.
pub(crate) async fn republish(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    let RepublishBody { ids } = parse(&body)?;
    if ids.len() > IDS_MAX {
        let detail = format!("{} IDs, the limit is {IDS_MAX}", ids.len());
        return Err(ApiError::new(Code::TooManyIds, detail));
    }
    let ids = ids.iter().map(|id| params::listing_id(id)).collect::<Result<Vec<_>, _>>()?;
    let results = stream::iter(ids.clone()).map(|id| republish_one(&app, id, deadline));
    let results: Vec<Republished> = results.buffered(CONCURRENCY).try_collect().await?;
    let with = |wanted: Republished| {
        let matching = ids.iter().zip(&results).filter(|(_, result)| **result == wanted);
        matching.map(|(id, _)| id.as_str()).collect::<Vec<_>>()
    };
    let response = json!({
        "republished": with(Republished::Done).len(),
        "absent": with(Republished::Absent),
        "busy": with(Republished::Busy),
    });
    Ok(axum::Json(response).into_response())
}

async fn republish_one(
    app: &Arc<App>,
    id: ListingId,
    deadline: Instant,
) -> Result<Republished, ApiError> {
    let Some(delivery) = by_slot(deadline, || repetition(app, &id, deadline)).await? else {
        return Ok(Republished::Absent);
    };
    let written = write_in_own_task(app, vec![delivery], (), deadline).await;
    let lost = |reason: String| ApiError::new(Code::OutcomeUnknown, reason);
    match written.map_err(|error| lost(error.to_string()))?.pop() {
        // If the listing has changed meanwhile, that change has its own event.
        Some(WriteResult::Verdict(Verdict::Acknowledge { .. })) => Ok(Republished::Done),
        Some(WriteResult::Verdict(Verdict::TooOld)) => Ok(Republished::Absent),
        Some(
            WriteResult::Verdict(_) | WriteResult::LiftsOptOut { .. } | WriteResult::LostToFuture,
        ) => Ok(Republished::Busy),
        Some(WriteResult::Failed(failure)) => Err(failure.into()),
        None => Err(lost("the message was lost".to_string())),
    }
}

/// Builds a message with a listing's stored bytes, or returns `None` if it does not exist.
async fn repetition(
    app: &App,
    id: &ListingId,
    deadline: Instant,
) -> Result<Option<Delivery>, Failure> {
    let (request, consistency) = (app.next_request_number(), Consistency::Linearizable);
    loop {
        let found = by_id::read(app.shards.clone(), request, consistency, id.clone(), deadline);
        let Some(zip) = found.await?.map(|found| found.zip) else { return Ok(None) };
        let (shard, rows) = (shard_of(app, Slot::of_zip(&zip))?, vec![(zip, id.clone())]);
        let view = app.shards.bodies(shard, request, consistency, rows, deadline).await.pop();
        // Otherwise the listing has moved or been deleted between the two reads.
        if let Some(RowView { row: Row::Live { revision, digest }, summary, frame }) =
            view.transpose()?.flatten()
        {
            // The lowest times leave the register's order as it is. The digest alone entitles the
            // message to write the row.
            let never = TimeMs(0);
            let version = Version { modified: never, sent: never, digest, zoneless: false };
            let message = Message::Upsert(Upsert { version, zip });
            let body = Some(PreparedBody { summary, frame });
            let prepared = Prepared { id: id.clone(), message, queued_at: never, body };
            let mode = Mode::Republish(revision.next());
            return Ok(Some(Delivery { mode, ..Delivery::new(prepared, true) }));
        }
    }
}
