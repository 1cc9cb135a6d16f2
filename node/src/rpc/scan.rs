//! Streams a ZIP or a shard from one RocksDB snapshot, with backpressure from the caller.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use platbook_engine::error::StoreError;
use platbook_engine::store::{Keep, RowScan, ShardStore};
use platbook_protocol::history::calls::{ZIP_ERAS_HEADER, ZipEras};
use platbook_protocol::rpc::scan::{Rescan, ResumeScan};
use platbook_protocol::rpc::{RpcError, Scan, ScanShard, ZipState};
use platbook_protocol::summary::Matcher;
use platbook_protocol::{Slot, codec};
use platbook_server::blocking::blocking;
use tokio::time::Instant;

use super::data::{check_slots, check_whole, if_present, shard_of};
use super::history;
use super::service::{RpcResponse, bad_request, bytes, deadline, note_bad};
use crate::health::Health;
use crate::node::Node;
use crate::raft::RaftGroup;
use crate::rejections::Caller;
use crate::shard::Shard;

/// The first chunk is small to reduce the time to the first listing.
const FIRST_CHUNK_BYTES: usize = 16 << 10;
/// Size of later chunks. Each scan holds one chunk in memory.
const CHUNK_BYTES: usize = 256 << 10;
/// A scan's snapshot keeps every overwritten row on disk, so its age must be limited.
const AGE_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// The limit while the node is short of disk space.
const AGE_MAX_ON_A_FULL_DISK: Duration = Duration::from_secs(10 * 60);

/// Handles a [`Rescan`] request by streaming a header, the rows and an end marker.
pub(super) async fn rescan(node: &Arc<Node>, caller: Caller, body: Bytes) -> RpcResponse {
    let opened = async {
        let request: Rescan = codec::decode(&body).map_err(bad_request)?;
        open_zip(node, request.scan.clone(), move |store, keep| store.rescan(&request, keep)).await
    };
    stream(node, caller, opened.await)
}

/// Handles a [`ScanShard`] request, with the same response format.
pub(super) async fn scan_shard(node: &Arc<Node>, caller: Caller, body: Bytes) -> RpcResponse {
    let opened = match codec::decode(&body) {
        Ok(request) => open_shard(node, request, None).await,
        Err(error) => Err(bad_request(error)),
    };
    stream(node, caller, opened)
}

/// Handles a [`ResumeScan`] request.
pub(super) async fn resume_scan(node: &Arc<Node>, caller: Caller, body: Bytes) -> RpcResponse {
    let opened = match codec::decode(&body) {
        Ok(ResumeScan { cursor, scan }) => open_shard(node, scan, Some(cursor)).await,
        Err(error) => Err(bad_request(error)),
    };
    stream(node, caller, opened)
}

fn stream(node: &Node, caller: Caller, opened: Result<Rows, RpcError>) -> RpcResponse {
    match opened {
        Err(refusal) => {
            note_bad(node, caller, &refusal);
            bytes(StatusCode::OK, head(Err(refusal)).into())
        }
        Ok(rows) => {
            let eras = HeaderValue::try_from(rows.eras.to_header()).expect("digits are valid");
            let first = Stage::Head(rows.scan.state(), rows);
            let chunks =
                futures_util::stream::unfold(first, |stage| async move { stage.next().await });
            let mut response = Response::new(StreamBody::new(chunks).boxed_unsync());
            response.headers_mut().insert(ZIP_ERAS_HEADER, eras);
            response
        }
    }
}

fn head(response: Result<ZipState, RpcError>) -> Vec<u8> {
    let encoded = codec::encode(&response);
    let mut head = (encoded.len() as u32).to_le_bytes().to_vec();
    head.extend_from_slice(&encoded);
    head
}

async fn open_zip(
    node: &Arc<Node>,
    request: Scan,
    begin: impl FnOnce(&ShardStore, Keep) -> Result<RowScan, StoreError> + Send + 'static,
) -> Result<Rows, RpcError> {
    let shard = shard_of(node, request.shard)?;
    shard.barrier(request.consistency, deadline(request.deadline_ms)).await?;
    let (own, slot) = (shard.clone(), Slot::of_zip(&request.zip));
    let opened = open(node, shard, move |store| {
        let wanted = Matcher::new(&request.filter);
        begin(store, Box::new(move |summary: &[u8]| wanted.matches(summary)))
    })
    .await?;
    check_slots(&own, [slot].into_iter())?;
    Ok(opened)
}

async fn open_shard(
    node: &Arc<Node>,
    request: ScanShard,
    cursor: Option<Vec<u8>>,
) -> Result<Rows, RpcError> {
    let shard = shard_of(node, request.shard)?;
    shard.barrier(request.consistency, deadline(request.deadline_ms)).await?;
    let own = shard.clone();
    let begin = move |store: &ShardStore| match cursor {
        Some(cursor) => store.scan_from(&cursor),
        None => store.scan_all(),
    };
    let opened = open(node, shard, begin).await?;
    check_whole(&own, request.slots)?;
    Ok(opened)
}

/// Opens a scan on the blocking pool.
async fn open(
    node: &Node,
    shard: Shard,
    begin: impl FnOnce(&ShardStore) -> Result<RowScan, StoreError> + Send + 'static,
) -> Result<Rows, RpcError> {
    let (id, group, own) = (shard.id(), shard.group().clone(), shard.clone());
    let opened = blocking(move || begin(own.store())).await;
    let failed = |reason: String| RpcError::Unavailable { shard: id, reason };
    let opened = opened.map_err(|e| failed(e.to_string()))?;
    match opened {
        Ok(scan) => {
            let (health, opened) = (node.health().clone(), Instant::now());
            let eras = history::zip_eras(&shard, &scan.state())?;
            if_present(&shard, Rows { scan, eras, group, health, opened })
        }
        Err(error) => {
            group.on_read_error(&error);
            Err(failed(error.to_string()))
        }
    }
}

/// A running scan and the replica that it reads.
struct Rows {
    scan: RowScan,
    eras: ZipEras,
    group: RaftGroup,
    health: Health,
    opened: Instant,
}

/// Returns whether a scan of this age must release its snapshot.
fn is_too_old(age: Duration, is_short_of_space: bool) -> bool {
    age > if is_short_of_space { AGE_MAX_ON_A_FULL_DISK } else { AGE_MAX }
}

/// The stage of a response stream.
enum Stage {
    Head(ZipState, Rows),
    Rows(Rows),
}

impl Stage {
    async fn next(self) -> Option<(Result<Frame<Bytes>, Infallible>, Stage)> {
        match self {
            Stage::Head(state, rest) => {
                let (rows, stage) = rows(rest, FIRST_CHUNK_BYTES).await?;
                let mut first = head(Ok(state));
                first.extend_from_slice(&rows);
                Some((Ok(Frame::data(first.into())), stage))
            }
            Stage::Rows(rest) => {
                let (rows, stage) = rows(rest, CHUNK_BYTES).await?;
                Some((Ok(Frame::data(rows.into())), stage))
            }
        }
    }
}

/// Returns the next chunk. After a failure, the stream closes without an end marker so that the
/// caller can detect the truncation.
async fn rows(mut rest: Rows, bytes_max: usize) -> Option<(Vec<u8>, Stage)> {
    let (space, age) = (rest.health.space(), rest.opened.elapsed());
    if is_too_old(age, space.is_read_only() || space.are_compactions_paused()) {
        tracing::warn!(seconds = age.as_secs(), "ending a slow scan to release its snapshot");
        return None;
    }
    let read = blocking(move || (rest.scan.next_chunk(bytes_max), rest)).await;
    match read {
        Ok((Ok(Some(rows)), rest)) => Some((rows, Stage::Rows(rest))),
        // The previous chunk contained the end marker.
        Ok((Ok(None), _)) => None,
        Ok((Err(error), rest)) => {
            tracing::error!(%error, "scan failed");
            rest.group.on_read_error(&error);
            None
        }
        Err(error) => {
            tracing::error!(%error, "scan failed");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_scan_ends_sooner_when_the_disk_fills() {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        for (age, with_space, without) in [(9, false, false), (11, false, true), (721, true, true)]
        {
            let ends = [false, true].map(|is_short| is_too_old(minutes(age), is_short));
            assert_eq!(ends, [with_space, without], "{age} minutes");
        }
    }
}
