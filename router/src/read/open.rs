//! Opens a scan on a shard's leader and reads it incrementally.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use platbook_protocol::ShardId;
use platbook_protocol::codec::{self, ExpectedSlots};
use platbook_protocol::rpc::scan::ResumeScan;
use platbook_protocol::rpc::{Consistency, Scan, ScanShard, ZipState};
use tokio::time::Instant;

use super::scan::{ScanDecoder, ScanError, ScannedRow};
use crate::error::Failure;
use crate::nodes::Leaders;
use crate::nodes::call::{self, CallError};
use crate::nodes::leader::Attempt;
use crate::nodes::link::Traffic;

/// How long a node may pause in the middle of a scan.
const NODE_PAUSE_MS_MAX: u64 = 10_000;

/// A scan whose header has been received.
pub(crate) struct OpenScan {
    /// The state of the ZIP in the scanned snapshot.
    pub(crate) state: ZipState,
    body: Incoming,
    decoder: ScanDecoder,
}

/// Requests `scan` from the leader of `shard`; its deadline is filled in.
pub(crate) async fn open(
    leaders: &Leaders,
    shard: ShardId,
    scan: &Scan,
    deadline: Instant,
) -> Result<OpenScan, Failure> {
    let encode = |deadline_ms| codec::encode(&Scan { deadline_ms, ..scan.clone() }).into();
    ask(leaders, shard, "scan", deadline, encode).await
}

/// Requests all listings from the leader of `shard`. With a `cursor`, the scan starts there and
/// reports further cursors.
pub(crate) async fn open_shard(
    leaders: &Leaders,
    (shard, slots): (ShardId, ExpectedSlots),
    consistency: Consistency,
    cursor: Option<&[u8]>,
    deadline: Instant,
) -> Result<OpenScan, Failure> {
    let encode = |deadline_ms| {
        let scan = ScanShard { shard, deadline_ms, consistency, slots };
        match cursor {
            Some(cursor) => codec::encode(&ResumeScan { cursor: cursor.to_vec(), scan }).into(),
            None => codec::encode(&scan).into(),
        }
    };
    let name = if cursor.is_some() { "resume-scan" } else { "scan-shard" };
    ask(leaders, shard, name, deadline, encode).await
}

async fn ask(
    leaders: &Leaders,
    shard: ShardId,
    name: &'static str,
    deadline: Instant,
    encode: impl Fn(u32) -> Bytes,
) -> Result<OpenScan, Failure> {
    let attempt = |attempt: Attempt| {
        let request = encode(attempt.deadline_ms());
        async move {
            let Attempt { link, cluster, deadline } = attempt;
            let opened = call::open(&link, Traffic::Scans, name, Some(cluster), request, deadline);
            let response = opened.await?;
            let begun = begin(response.into_body());
            match tokio::time::timeout_at(deadline, begun).await {
                Ok(opened) => opened,
                Err(_) => Err(CallError::Broken("no scan header before the deadline".into())),
            }
        }
    };
    leaders.ask(shard, deadline, None, attempt).await
}

async fn begin(mut body: Incoming) -> Result<OpenScan, CallError> {
    let broken = |error: &dyn std::error::Error| CallError::Broken(error.to_string().into());
    let mut decoder = ScanDecoder::default();
    loop {
        match decoder.head().map_err(|error| broken(&error))? {
            Some(Ok(state)) => {
                return Ok(OpenScan { state, body, decoder });
            }
            Some(Err(refusal)) => return Err(CallError::Node(refusal)),
            None => {}
        }
        match body.frame().await {
            Some(Ok(frame)) => {
                if let Ok(chunk) = frame.into_data() {
                    decoder.push(&chunk);
                }
            }
            Some(Err(error)) => return Err(broken(&error)),
            None => return Err(broken(&ScanError::Cut)),
        }
    }
}

impl OpenScan {
    /// Returns the next available rows, or `None` once the scan has completed.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<ScannedRow>>, ScanError> {
        loop {
            let rows = self.decoder.rows()?;
            match (rows.is_empty(), self.decoder.end()) {
                (false, _) => return Ok(Some(rows)),
                (true, Some(_)) => return Ok(None),
                (true, None) => {}
            }
            let timeout = Duration::from_millis(NODE_PAUSE_MS_MAX);
            match tokio::time::timeout(timeout, self.body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    if let Ok(chunk) = frame.into_data() {
                        self.decoder.push(&chunk);
                    }
                }
                Ok(Some(Err(_)) | None) | Err(_) => {
                    self.decoder.finish()?;
                    return Err(ScanError::Cut);
                }
            }
        }
    }

    /// Whether the limit stopped the scan, so that more may follow; known at the end.
    pub(crate) fn is_limited(&self) -> bool {
        self.decoder.end().is_some_and(|end| end.is_limited)
    }
}
