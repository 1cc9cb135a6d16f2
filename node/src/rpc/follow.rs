//! Serves one shard's change stream to a router.
//!
//! Each consumer reads the replica's log at its own pace and is woken when new changes are applied.
//! There is no per-consumer queue: the next chunk is produced only when the connection accepts it,
//! so a stalled consumer buffers one chunk and does not slow down writes.
//!
//! A stream optionally starts with the current rows and then continues from the log. Any replica
//! can serve it, because only applied changes are delivered. Changes arrive in sequence order, and
//! gaps are explicit: `Skip` covers filtered changes, and `Gone` reports purged ones.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use platbook_engine::error::StoreError;
use platbook_engine::follow::events::{Event, Events, FollowedReport, read_events};
use platbook_engine::follow::{self, CatchUpPlan, Followed, RetainedChanges};
use platbook_engine::log::SharedLog;
use platbook_engine::store::{PhaseContent, PhasePosition, PhaseRow, PhaseRows};
use platbook_protocol::follow::{
    FOLLOW_ZIPS_MAX, Follow, FollowMessage, FollowStart, NewestChange,
};
use platbook_protocol::history::calls::{EraStart, FollowEras, push_era, push_start};
use platbook_protocol::history::{Era, Point};
use platbook_protocol::late::Origin;
use platbook_protocol::late::stream::{LateEvent, Note, push_noted_message};
use platbook_protocol::op::Body;
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::token::Position;
use platbook_protocol::{Seq, TimeMs, Zip, codec};
use platbook_server::blocking;
use tokio::sync::watch;
use tokio::time::Instant;

use super::data::shard_of;
use super::history;
use super::rows::{Rows, RowsError};
use super::service::{RpcResponse, bad_request, bytes, deadline, note_bad};
use super::trimming::Warning;
use crate::node::Node;
use crate::rejections::Caller;
use crate::shard::{ResolvedTimestamp, Shard};

/// Target bytes of log entries or rows per chunk. A single entry or row may exceed this.
const CHUNK_BYTES: usize = 256 << 10;
/// Interval between heartbeats on an idle stream.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Minimum interval between retention warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a lagging replica waits to catch up with a consumer's position.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Handles a [`NewestChange`] request.
pub(super) async fn newest_change(node: &Arc<Node>, body: Bytes) -> Result<Seq, RpcError> {
    let request: NewestChange = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, request.shard)?;
    shard.barrier(Consistency::Linearizable, deadline(request.deadline_ms)).await?;
    Ok(shard.store().applied().seq)
}

/// Handles a [`FollowEras`] request.
pub(super) async fn follow_eras(node: &Arc<Node>, caller: Caller, body: Bytes) -> RpcResponse {
    let (start, reader) = match open_in_era(node, body).await {
        Ok((start, reader)) => (Ok(start), reader),
        Err(refusal) => {
            note_bad(node, caller, &refusal);
            (Err(refusal), None)
        }
    };
    let mut first = Vec::new();
    push_start(&start, &mut first);
    stream(first, reader)
}

async fn open_in_era(
    node: &Arc<Node>,
    body: Bytes,
) -> Result<(EraStart, Option<Reader>), RpcError> {
    let FollowEras { era, follow } = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, follow.shard)?;
    let seen = era.map(|era| Point { era, seq: follow.from.seq() });
    if history::end_after(&shard, seen)?.is_none() {
        // A follower may only be behind, so only the leader can report a loss.
        let until = deadline(follow.deadline_ms).min(Instant::now() + CATCH_UP_TIMEOUT);
        history::confirm(&shard, until).await?;
        if history::end_after(&shard, seen)?.is_none() {
            return Ok((EraStart::Lost, None));
        }
    }
    let (start, reader) = match open(node, follow).await? {
        Ok(reader) => (FollowStart::Serving, Some(reader)),
        Err(start) => (start, None),
    };
    Ok((EraStart::Found { start, era: history::eras(&shard)?.current() }, reader))
}

/// Responds with the first message, and then with those of the reader.
fn stream(first: Vec<u8>, reader: Option<Reader>) -> RpcResponse {
    let Some(reader) = reader else { return bytes(StatusCode::OK, first.into()) };
    let chunks = futures_util::stream::unfold((first, Some(reader)), |(first, reader)| async {
        if !first.is_empty() {
            return Some((chunk(first), (Vec::new(), reader)));
        }
        let (bytes, reader) = reader?.next().await?;
        Some((chunk(bytes), (Vec::new(), reader)))
    });
    Response::new(StreamBody::new(chunks).boxed_unsync())
}

fn chunk(bytes: Vec<u8>) -> Result<Frame<Bytes>, Infallible> {
    Ok(Frame::data(bytes.into()))
}

/// Opens a reader. The inner `Err` explains why the requested position cannot be served.
async fn open(node: &Arc<Node>, request: Follow) -> Result<Result<Reader, FollowStart>, RpcError> {
    if request.zips.len() > FOLLOW_ZIPS_MAX {
        let found = request.zips.len();
        let reason = format!("{found} ZIPs in one request, the limit is {FOLLOW_ZIPS_MAX}");
        return Err(RpcError::BadRequest { reason });
    }
    let shard = shard_of(node, request.shard)?;
    let until = deadline(request.deadline_ms).min(Instant::now() + CATCH_UP_TIMEOUT);
    if let Some(newest) = await_change(&shard, request.from.seq(), until).await? {
        return Ok(Err(FollowStart::Future { newest }));
    }
    let newest = shard.store().newest_change();
    let Follow { from, mut zips, is_live, with_bodies, slots, .. } = request;
    zips.sort_unstable();
    let mut reader = Reader {
        shard: shard.clone(),
        newest,
        zips,
        is_live,
        with_bodies,
        at: from.seq(),
        rows: None,
        log: node.disk().log.clone(),
        warned: None,
        era: None,
    };
    let (after, seq, cursor) = match from {
        Position::Follow { seq } => {
            let retained = retained_changes(&shard).await?;
            return Ok(match retained.plan(seq) {
                CatchUpPlan::Gone { earliest } => {
                    Err(FollowStart::Gone { earliest, newest: retained.newest })
                }
                CatchUpPlan::Log | CatchUpPlan::UpToDate | CatchUpPlan::Ahead { .. } => Ok(reader),
            });
        }
        Position::State { seq, cursor } => (None, seq, cursor),
        Position::CatchUp { after, seq, cursor } => (Some(after), seq, cursor),
    };
    let (store, wanted) = (shard.store().clone(), (reader.only_zip(), slots));
    let begin = move || {
        let mut rows = Rows::new(store, wanted, PhasePosition { after, seq, cursor: &cursor });
        let error = rows.open()?.err();
        Ok::<_, StoreError>((error, rows))
    };
    let (error, rows) = blocking(&shard, begin).await?;
    match error {
        None => reader.rows = Some(rows),
        Some(RowsError::Behind) => return Err(behind(&shard)),
        Some(RowsError::Foreign) => return Ok(Err(FollowStart::Foreign)),
        Some(RowsError::Split) => return Err(RpcError::Split { shard: shard.id() }),
        Some(RowsError::Forgotten) => {
            let retained = retained_changes(&shard).await?;
            let (earliest, newest) = (retained.earliest(), retained.newest);
            return Ok(Err(FollowStart::Gone { earliest, newest }));
        }
    }
    Ok(Ok(reader))
}

/// Reads the changes after `at`, together with any other consumers at that position.
async fn read_after(shard: &Shard, at: Seq) -> Result<Arc<Events>, RpcError> {
    if shard.store().applied().seq == at {
        return Ok(Arc::new(Err(CatchUpPlan::UpToDate)));
    }
    let start = || {
        let (shard, store, log) =
            (shard.clone(), shard.store().clone(), shard.group().log().clone());
        let read = move || read_events(&store, &log, at, CHUNK_BYTES).map(Arc::new);
        async move { blocking(&shard, read).await }
    };
    shard.change_reads().join_or_start(at, start).await
}

async fn retained_changes(shard: &Shard) -> Result<RetainedChanges, RpcError> {
    let (store, log) = (shard.store().clone(), shard.group().log().clone());
    blocking(shard, move || follow::retained_changes(&store, &log)).await
}

fn behind(shard: &Shard) -> RpcError {
    let reason = "this replica is behind the reader".to_string();
    RpcError::Unavailable { shard: shard.id(), reason }
}

/// Waits until change `seq` is applied locally. Returns the newest sequence number if `seq` does
/// not exist, which only a confirmed leader can determine.
async fn await_change(shard: &Shard, seq: Seq, until: Instant) -> Result<Option<Seq>, RpcError> {
    if shard.store().applied().seq >= seq {
        return Ok(None);
    }
    if shard.group().is_leader() {
        shard.barrier(Consistency::Linearizable, until).await?;
        let newest = shard.store().applied().seq;
        return Ok((newest < seq).then_some(newest));
    }
    let mut applied = shard.store().newest_change();
    let reached = applied.wait_for(|newest| *newest >= seq);
    match tokio::time::timeout_at(until, reached).await {
        Ok(Ok(_)) => Ok(None),
        Ok(Err(_)) | Err(_) => Err(behind(shard)),
    }
}

/// Runs a read on the blocking pool.
async fn blocking<T: Send + 'static, E: std::fmt::Display + Send + 'static>(
    shard: &Shard,
    read: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, RpcError> {
    let done = shard.group().unless_hung(blocking::blocking(read)).await?;
    let failed = |reason: String| {
        tracing::error!(shard = %shard.id(), %reason, "failed to read changes");
        RpcError::Unavailable { shard: shard.id(), reason }
    };
    done.map_err(|e| failed(e.to_string()))?.map_err(|e| failed(e.to_string()))
}

/// One reader of one shard.
struct Reader {
    shard: Shard,
    newest: watch::Receiver<Seq>,
    /// The sorted ZIP filter. An empty filter matches all ZIPs.
    zips: Vec<Zip>,
    is_live: bool,
    with_bodies: bool,
    /// The last change delivered, or the last change covered by the state phase.
    at: Seq,
    /// The remaining rows of a state or catch-up phase.
    rows: Option<Rows>,
    log: SharedLog,
    /// When the last retention warning was sent.
    warned: Option<Instant>,
    /// The last era that was sent.
    era: Option<Era>,
}

impl Reader {
    fn only_zip(&self) -> Option<Zip> {
        match self.zips.as_slice() {
            [zip] => Some(*zip),
            _ => None,
        }
    }

    fn wants(&self, zip: &Zip) -> bool {
        self.zips.is_empty() || self.zips.binary_search(zip).is_ok()
    }

    /// Returns the next chunk, and the reader if more follow. `None` closes the stream without an
    /// end marker, which makes the router resume on another replica.
    async fn next(mut self) -> Option<(Vec<u8>, Option<Reader>)> {
        let stopped = self.shard.stopped().clone();
        let mut out = Vec::new();
        let goes_on = stopped.run_until_cancelled(self.fill(&mut out)).await?.ok()?;
        self.shard.group().check_trusted().ok()?;
        // The era is read after the chunk and sent before it, so it covers the whole chunk.
        let era = history::eras(&self.shard).ok()?.current();
        if self.era.replace(era) != Some(era) {
            let chunk = std::mem::take(&mut out);
            push_era(era, &mut out);
            out.extend_from_slice(&chunk);
        }
        Some((out, goes_on.then_some(self)))
    }

    /// Fills a chunk, waiting for data if necessary. Returns `false` for the last chunk.
    async fn fill(&mut self, out: &mut Vec<u8>) -> Result<bool, RpcError> {
        while out.is_empty() {
            let goes_on = match self.rows.take() {
                Some(rows) => self.emit_state(rows, out).await?,
                None => self.emit_changes(out).await?,
            };
            if !goes_on {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Delivers the next rows; `false` after the last message.
    async fn emit_state(&mut self, mut left: Rows, out: &mut Vec<u8>) -> Result<bool, RpcError> {
        let read = move || left.next(CHUNK_BYTES).map(|found| (found, left));
        let (found, left) = blocking(&self.shard, read).await?;
        let PhaseRows { rows, passed } = match found {
            Ok(Some(found)) => found,
            Ok(None) => {
                FollowMessage::StateEnd { seq: self.at }.push(out);
                return Ok(true);
            }
            Err(RowsError::Forgotten) => {
                let retained = retained_changes(&self.shard).await?;
                FollowMessage::Gone { earliest: retained.earliest(), newest: retained.newest }
                    .push(out);
                return Ok(false);
            }
            // The state was replaced and no longer matches the consumer's position.
            Err(RowsError::Behind | RowsError::Foreign | RowsError::Split) => {
                return Err(behind(&self.shard));
            }
        };
        for row in rows.iter().filter(|row| self.wants(&row.zip)) {
            self.emit_row(row, out);
        }
        // Send the cursor even if no rows matched, so that a consumer with a selective filter can
        // resume without rescanning.
        FollowMessage::Passed { cursor: &passed }.push(out);
        self.rows = Some(left);
        Ok(true)
    }

    fn emit_row(&self, row: &PhaseRow, out: &mut Vec<u8>) {
        let PhaseRow { key: cursor, id, content, .. } = row;
        let (zip, revision, seq) = (row.zip, row.revision, row.seq);
        match content {
            PhaseContent::Listing { summary, frame } => {
                let frame = if self.with_bodies { frame.as_slice() } else { &[] };
                let body = Body { summary, frame };
                FollowMessage::Row { cursor, zip, id, revision, seq, body }.push(out);
            }
            PhaseContent::Gone { moved_to } => {
                let moved_to = *moved_to;
                FollowMessage::Erased { cursor, zip, id, revision, seq, moved_to }.push(out);
            }
            PhaseContent::Later => {
                FollowMessage::Later { cursor, zip, id, revision, seq }.push(out)
            }
        }
    }

    /// Delivers the next changes or a heartbeat. Returns `false` after the last message.
    async fn emit_changes(&mut self, out: &mut Vec<u8>) -> Result<bool, RpcError> {
        // Mark the value as seen first, so that a change applied during the read ends the wait
        // below.
        self.newest.borrow_and_update();
        match *read_after(&self.shard, self.at).await? {
            Ok(ref changes) => {
                self.warn_in_time(changes, out).await?;
                self.emit_all(changes, out);
                let at = self.resolved(self.shard.last_resolved());
                FollowMessage::Resolved { seq: self.at, at }.push(out);
                Ok(true)
            }
            Err(CatchUpPlan::Gone { earliest }) => {
                let newest = self.shard.store().applied().seq;
                FollowMessage::Gone { earliest, newest }.push(out);
                Ok(false)
            }
            Err(CatchUpPlan::UpToDate | CatchUpPlan::Log) if self.is_live => {
                self.await_news(out).await?;
                Ok(true)
            }
            Err(CatchUpPlan::UpToDate | CatchUpPlan::Log) => {
                FollowMessage::Resolved { seq: self.at, at: None }.push(out);
                FollowMessage::End.push(out);
                Ok(false)
            }
            // The state was replaced by an older one, which must not be served.
            Err(CatchUpPlan::Ahead { .. }) => Err(behind(&self.shard)),
        }
    }

    /// Sends a rate-limited warning if the consumer's next changes will soon be purged.
    async fn warn_in_time(&mut self, next: &[Event], out: &mut Vec<u8>) -> Result<(), RpcError> {
        let Some(first) = next.first() else { return Ok(()) };
        let is_due = self.warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        let age = self.shard.clock().estimate().0.saturating_sub(first.clock().0);
        let (log_bytes_max, retention) = self.log.limits();
        let (warning, log_bytes) = (Warning { retention, log_bytes_max }, self.log.disk_bytes());
        if !is_due || !warning.may_be_due(age, log_bytes) {
            return Ok(());
        }
        let retained = retained_changes(&self.shard).await?;
        if warning.is_due(retained, first.seq(), age, log_bytes) {
            self.warned = Some(Instant::now());
            FollowMessage::TrimmingSoon { oldest: retained.oldest }.push(out);
        }
        Ok(())
    }

    fn emit_all(&mut self, events: &[Event], out: &mut Vec<u8>) {
        let mut skipped: Option<(Seq, Seq)> = None;
        for event in events {
            let seq = event.seq();
            self.at = seq;
            match event {
                Event::Change(followed, origin) if self.wants(&followed.change.zip) => {
                    emit_skip(skipped.take(), out);
                    emit_change(followed, *origin, self.with_bodies, out);
                }
                Event::Late(late) if self.zips.is_empty() => {
                    emit_skip(skipped.take(), out);
                    self.emit_report(late, out);
                }
                Event::Change(..) | Event::Late(_) => {
                    skipped = Some((skipped.map_or(seq, |(first, _)| first), seq));
                }
            }
        }
        emit_skip(skipped, out);
    }

    fn emit_report(&self, late: &FollowedReport, out: &mut Vec<u8>) {
        let note = Note::Late(LateEvent {
            shard: self.shard.id(),
            seq: late.seq,
            id: &late.id,
            at: late.clock,
            rule: late.rule,
            report: late.report.clone(),
            frame: if self.with_bodies { &late.frame } else { &[] },
        });
        push_noted_message(&FollowMessage::Skip { first: late.seq, last: late.seq }, &note, out);
    }

    /// Waits for a change, or sends a heartbeat if none arrives in time.
    async fn await_news(&mut self, out: &mut Vec<u8>) -> Result<(), RpcError> {
        let news = tokio::time::timeout(self.shard.aligned(HEARTBEAT), self.newest.changed());
        // Ending the stream makes the router continue it on a replica that still applies entries.
        match self.shard.group().unless_hung(news).await? {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(behind(&self.shard)),
            Err(_) => {
                let soon = Instant::now() + HEARTBEAT;
                // The timestamp of the previous heartbeat must not pass for a fresh one.
                let at = self.resolved(self.shard.resolved(HEARTBEAT / 2, soon).await);
                FollowMessage::Resolved { seq: self.at, at }.push(out);
                if at.is_some() {
                    FollowMessage::Quiet.push(out);
                }
                Ok(())
            }
        }
    }

    /// Returns the resolved timestamp if all changes that it covers have been delivered.
    fn resolved(&self, timestamp: Option<ResolvedTimestamp>) -> Option<TimeMs> {
        timestamp.filter(|timestamp| timestamp.seq <= self.at).map(|timestamp| timestamp.at)
    }
}

fn emit_skip(skipped: Option<(Seq, Seq)>, out: &mut Vec<u8>) {
    if let Some((first, last)) = skipped {
        FollowMessage::Skip { first, last }.push(out);
    }
}

fn emit_change(followed: &Followed, origin: Option<Origin>, with_bodies: bool, out: &mut Vec<u8>) {
    let change = &followed.change;
    let after = followed.body.as_ref().map(|body| Body {
        summary: &body.summary,
        frame: if with_bodies { &body.frame } else { &[] },
    });
    let message = FollowMessage::Change {
        seq: change.seq,
        prev: change.prev,
        kind: change.kind,
        zip: change.zip,
        id: &change.id,
        revision: change.revision,
        at: followed.clock,
        before: change.before.as_deref(),
        after,
    };
    match origin {
        Some(origin) => push_noted_message(&message, &Note::Origin(origin), out),
        None => message.push(out),
    }
}
