//! Bulk writes: `POST /v1/listings`, listings or queue messages in any shape that
//! [`platbook_input`] reads.
//!
//! The body is never in memory as a whole: records are collected into batches, and a few batches
//! are being written while the next one is read. A client that sends faster than the shards accept
//! writes is slowed down, because its body is not read.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::HeaderMap;
use platbook_input::{BadRecord, Input, Options, RecordCode, Shape, ShapeError};
use platbook_parser::{ListingError, MESSAGE_BYTES_MAX, Warning, Zone};
use platbook_protocol::problem::Code;
use platbook_protocol::register::Message;
use platbook_protocol::vetting::{Policy, REPLACE_PREFERENCE};
use platbook_server::Messages;
use platbook_server::panics::contained;
use platbook_server::trace::{Traces, within};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::body::{BodyReader, Reservation};
use super::bulk_memory::{BulkMemory, reserve_bookkeeping};
use super::holding::holding;
use super::writes::{times, write_in_own_task};
use crate::app::App;
use crate::config::Limits;
use crate::params;
use crate::problem::ApiError;
use crate::write::prepare::{Outcome, PreparedMessage, Record, Times};
use crate::write::tally::Tally;
use crate::write::warned::WarningReport;
use crate::write::{Delivery, Mode, WriteResult};

/// With the value `promised`, the client undertakes to resend unacknowledged messages, so the
/// registers do not need to hold the bodies.
const RESEND: &str = "platbook-resend";
/// The header that sets the time zone for timestamps without an offset.
pub(super) const TIME_ZONE: &str = "platbook-time-zone";
/// The size in bytes at which a batch is submitted.
const BATCH_BYTES: usize = 4 << 20;
/// Maximum number of concurrent batches per request.
const BATCHES_MAX: usize = 3;
/// Smaller chunks are copied, because each may keep a whole read buffer in memory.
const SHARED_CHUNK_BYTES_MIN: usize = 4 << 10;

/// `POST /v1/listings`.
pub(crate) async fn post(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    let keep_body = match params::text(&headers, RESEND)? {
        None => true,
        Some("promised") => false,
        Some(other) => {
            let detail = format!("{RESEND}: invalid value `{other}`; expected `promised`");
            return Err(ApiError::new(Code::BadHeader, detail));
        }
    };
    app.ordering.verify().await?;
    let times = times(&app, &headers, deadline).await?;
    app.preparer.check_sent(times)?;
    let mut reader =
        BodyReader::try_new_packed(&app, &headers, body, app.limits.body_bytes_max, deadline)?;
    let zone = time_zone(&headers)?;
    let replaces = params::prefers(&headers, REPLACE_PREFERENCE);
    let policy = if replaces { Policy::Replace } else { Policy::Check };
    let mut request = Request::new(app, Plan { keep_body, policy, times, zone, deadline });
    let read = request.read(&mut reader).await;
    let messages = Messages(request.count);
    request.finish().await;
    let Request { app, mut tally, warned, tally_memory, .. } = request;
    // Earlier records may have been written, so include the counts in an error.
    let read = read.map_err(|error| error.with_members(tally.fields()));
    let response = match read.and_then(|()| tally.response(params::is_own_client(&headers))) {
        Ok(mut reply) => {
            if let Value::Object(members) = &mut reply {
                warned.add_to(members);
            }
            (Extension(messages), axum::Json(reply)).into_response()
        }
        Err(error) => error.into_response(),
    };
    let timeout = Duration::from_millis(app.limits.stalled_reader_ms);
    Ok(holding(tally.rejected.insert_into(response).await, tally_memory, timeout))
}

/// Parses `Platbook-Time-Zone` as an IANA time zone name.
pub(super) fn time_zone(headers: &HeaderMap) -> Result<Option<Zone>, ApiError> {
    let Some(name) = params::text(headers, TIME_ZONE)? else { return Ok(None) };
    let bad = |error| ApiError::new(Code::BadHeader, format!("{TIME_ZONE}: {error}"));
    name.parse().map(Some).map_err(bad)
}

#[derive(Clone)]
struct Plan {
    keep_body: bool,
    policy: Policy,
    times: Times,
    zone: Option<Zone>,
    deadline: Instant,
}

/// A bulk request in progress.
struct Request {
    app: Arc<App>,
    plan: Plan,
    input: Input,
    count: usize,
    batch: Vec<Record>,
    batch_bytes: usize,
    memory: BulkMemory,
    batches: JoinSet<BatchResult>,
    tally: Tally,
    /// The share of the router's request memory that the rejected lines use.
    tally_memory: Reservation,
    warned: WarningReport,
}

/// The result of a record, or the error for which it was not written.
type Settled = (u64, Result<WriteResult, ApiError>);

/// The results of a batch.
#[derive(Default)]
pub(super) struct BatchResult {
    pub(super) settled: Vec<Settled>,
    warned: Vec<(u64, Vec<Warning>)>,
}

impl Request {
    fn new(app: Arc<App>, plan: Plan) -> Request {
        let id_name = app.preparer.id_name().to_string();
        let options = Options {
            id_name,
            record_bytes_max: MESSAGE_BYTES_MAX,
            unpacked_bytes_max: app.limits.body_bytes_max as u64,
            ..Options::default()
        };
        let memory =
            BulkMemory::new(Reservation::new(&app), app.limits.request_bytes_in_flight_max);
        let tally_memory = Reservation::new(&app);
        Request {
            app,
            plan,
            input: Input::new(options),
            count: 0,
            batch: Vec::new(),
            batch_bytes: 0,
            memory,
            batches: JoinSet::new(),
            tally: Tally::default(),
            tally_memory,
            warned: WarningReport::default(),
        }
    }

    async fn read(&mut self, reader: &mut BodyReader) -> Result<(), ApiError> {
        while let Some(chunk) = reader.next().await? {
            let bytes = chunk.len();
            let is_small = bytes < SHARED_CHUNK_BYTES_MIN;
            self.input.push(if is_small { Bytes::copy_from_slice(&chunk) } else { chunk });
            if !self.memory.try_add_chunk(&self.input, bytes) {
                self.flush().await?;
                self.memory.add_chunk(&self.input, bytes).await?;
            }
            self.process_records().await?;
        }
        self.input.end();
        self.process_records().await?;
        self.start_batch().await;
        Ok(())
    }

    /// Processes the records that have arrived.
    async fn process_records(&mut self) -> Result<(), ApiError> {
        while let Some(record) = self.input.next().map_err(unreadable)? {
            self.memory.reserve_header(&self.input)?;
            self.count += 1;
            let Limits { bulk_lines_max, wave_messages_max, .. } = self.app.limits;
            if self.count > bulk_lines_max {
                let detail = format!("the body has more than {bulk_lines_max} messages");
                return Err(ApiError::new(Code::BodyTooLarge, detail));
            }
            let content = record.content.map_err(bad_record);
            let record = match self.input.shape() {
                Some(Shape::Lines) | None => (record.line, content),
                // Number records by index, since an array may be on a single line. A key-only
                // record is a delete in NDJSON, but in other formats it is usually a mistake.
                Some(_) => (self.count as u64, content.and_then(|record| self.no_key(record))),
            };
            let size = self.memory.measure(&self.input, &record);
            if !self.memory.try_add_record(size) {
                self.flush().await?;
                self.memory.add_record(size).await?;
            }
            self.batch_bytes += record.1.as_ref().map_or(0, Bytes::len);
            self.batch.push(record);
            if self.batch.len() >= wave_messages_max || self.batch_bytes >= BATCH_BYTES {
                self.flush().await?;
            }
        }
        self.memory.reserve_header(&self.input)
    }

    /// Starts the collected batch, and accounts for the results of earlier ones.
    async fn flush(&mut self) -> Result<(), ApiError> {
        self.start_batch().await;
        self.reserve_tally()
    }

    /// Rejects a record that contains only a key.
    fn no_key(&self, record: Bytes) -> Result<Bytes, ApiError> {
        match self.app.preparer.is_key_only(&record) {
            true => Err(ApiError::new(Code::NoListing, ListingError::KeyOnly.detail())),
            false => Ok(record),
        }
    }

    /// Starts the collected batch, once fewer than [`BATCHES_MAX`] are in progress.
    async fn start_batch(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        while self.batches.len() >= BATCHES_MAX {
            self.finish_batch().await;
        }
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let is_in_workspace = self.memory.is_batch_in_workspace();
        let permit = self.memory.take_batch();
        let (app, plan) = (self.app.clone(), self.plan.clone());
        let writing = async move { write_records(&app, plan, batch, permit).await };
        self.batches.spawn(contained(within(Traces::current(), writing)));
        while is_in_workspace && !self.batches.is_empty() {
            self.finish_batch().await;
        }
    }

    /// Waits for one batch, and adds its results.
    async fn finish_batch(&mut self) {
        let Some(carried) = self.batches.join_next().await else { return };
        let Ok(BatchResult { settled, warned }) = carried else {
            // The task panicked, and its record numbers are lost: the outcome is unknown.
            self.tally.on_lost_batch();
            return;
        };
        for (number, result) in settled {
            self.tally.on_settled(number, result);
        }
        for (number, warnings) in warned {
            self.warned.note(number, warnings);
        }
    }

    /// Counts the rejected lines towards the router's request memory.
    fn reserve_tally(&mut self) -> Result<(), ApiError> {
        reserve_bookkeeping(&mut self.tally_memory, self.tally.rejected.memory_bytes())
    }

    async fn finish(&mut self) {
        while !self.batches.is_empty() {
            self.finish_batch().await;
        }
        // The results of the last batches must be reported even if they exceed the budget.
        let _ = self.reserve_tally();
    }
}

/// Converts an error that affects the entire input.
fn unreadable(error: ShapeError) -> ApiError {
    let code = match error {
        ShapeError::Foreign { .. } => Code::UnsupportedMediaType,
        ShapeError::NoIdColumn { .. } => Code::NoId,
        ShapeError::CutOff { .. }
        | ShapeError::Damaged { .. }
        | ShapeError::NoEnd { .. }
        | ShapeError::RepeatedColumn { .. }
        | ShapeError::NoRecords { .. } => Code::BadJson,
        ShapeError::TooLarge { .. } => Code::BodyTooLarge,
    };
    ApiError::new(code, error.to_string())
}

fn bad_record(bad: BadRecord) -> ApiError {
    let code = match bad.code {
        RecordCode::BadUtf8 => Code::BadUtf8,
        RecordCode::BadJson => Code::BadJson,
        RecordCode::TooLarge => Code::ListingTooLarge,
        RecordCode::BadField | RecordCode::PartialRecord => Code::BadField,
        RecordCode::UnknownOp => Code::UnknownOp,
        RecordCode::NoListing => Code::NoListing,
    };
    ApiError::new(code, bad.detail)
}

/// Writes a batch while holding its memory reservation, `permit`.
async fn write_records(
    app: &Arc<App>,
    plan: Plan,
    records: Vec<Record>,
    permit: Reservation,
) -> BatchResult {
    let numbers: Vec<u64> = records.iter().map(|(number, _)| *number).collect();
    let is_deferred = !plan.keep_body && app.reloads.is_reloading();
    match app.preparer.records(records, plan.times, plan.zone, is_deferred).await {
        Ok(outcomes) => {
            write_prepared(app, outcomes, plan.keep_body, plan.policy, permit, plan.deadline).await
        }
        Err(error) => BatchResult { settled: failed(numbers, &error), ..BatchResult::default() },
    }
}

fn failed(numbers: Vec<u64>, error: &ApiError) -> Vec<Settled> {
    let failed = |number| (number, Err(ApiError::new(error.code(), error.detail())));
    numbers.into_iter().map(failed).collect()
}

/// Writes the messages that were prepared, and passes on the errors of the others.
pub(super) async fn write_prepared(
    app: &Arc<App>,
    outcomes: Vec<Outcome>,
    keep_body: bool,
    policy: Policy,
    permit: Reservation,
    deadline: Instant,
) -> BatchResult {
    let mut done = BatchResult::default();
    let mut carried = Vec::with_capacity(outcomes.len());
    let mut deliveries = Vec::with_capacity(outcomes.len());
    for (number, outcome) in outcomes {
        match outcome {
            Ok(PreparedMessage { prepared, uncompressed, warnings, sketch }) => {
                carried.push(number);
                deliveries.push(match (&prepared.message, &prepared.body) {
                    (Message::Upsert(_), None) => Delivery::if_unchanged(prepared),
                    _ => Delivery { uncompressed, ..Delivery::new(prepared, keep_body) }
                        .vetted(sketch, policy),
                });
                if !warnings.is_empty() {
                    done.warned.push((number, warnings));
                }
            }
            Err(error) => done.settled.push((number, Err(error))),
        }
    }
    let has_digests = deliveries.iter().any(|delivery| delivery.mode == Mode::Digest);
    match write_in_own_task(app, deliveries, permit, deadline).await {
        Ok(results) => {
            // The listings that follow rejected digests have all changed.
            if !has_digests {
                app.reloads.observe(&results);
            }
            done.settled.extend(carried.into_iter().zip(results.into_iter().map(Ok)));
        }
        // A panic, perhaps caused by one of the messages: report the whole batch as lost.
        Err(lost) if lost.is_panic() => resume_unwind(lost.into_panic()),
        Err(lost) => {
            let error = ApiError::new(Code::OutcomeUnknown, lost.to_string());
            done.settled.extend(failed(carried, &error));
        }
    }
    done
}
