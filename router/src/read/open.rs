//! Opens a scan on a shard's leader and reads it incrementally.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use platbook_protocol::ShardId;
use platbook_protocol::codec::{self, ExpectedSlots};
use platbook_protocol::history::calls::{ZIP_ERAS_HEADER, ZipEras};
use platbook_protocol::rpc::scan::{Rescan, ResumeScan};
use platbook_protocol::rpc::{Consistency, Scan, ScanShard, ZipState};
use tokio::time::Instant;

use super::scan::{ScanDecoder, ScanError, Scanned, ScannedRow};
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
    /// Its eras.
    pub(crate) eras: ZipEras,
    body: Incoming,
    decoder: ScanDecoder,
}

/// Sends `request` to the leader of its shard. Its deadline is filled in.
pub(crate) async fn open(
    leaders: &Leaders,
    request: &Rescan,
    deadline: Instant,
) -> Result<OpenScan, Failure> {
    let attempt = |attempt: Attempt| async move {
        let scan = Scan { deadline_ms: attempt.deadline_ms(), ..request.scan.clone() };
        let request = Rescan { scan, ..request.clone() };
        call_once(&attempt, "rescan", codec::encode(&request).into()).await
    };
    leaders.ask(request.scan.shard, deadline, None, attempt).await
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
    let attempt = |attempt: Attempt| {
        let request = encode(attempt.deadline_ms());
        async move { call_once(&attempt, name, request).await }
    };
    leaders.ask(shard, deadline, None, attempt).await
}

async fn call_once(attempt: &Attempt, name: &str, request: Bytes) -> Result<OpenScan, CallError> {
    let Attempt { ref link, cluster, deadline } = *attempt;
    let response = call::open(link, Traffic::Scans, name, Some(cluster), request, deadline).await?;
    let eras = response.headers().get(ZIP_ERAS_HEADER);
    let eras = eras.and_then(|value| ZipEras::from_header(value.to_str().ok()?));
    match tokio::time::timeout_at(deadline, begin(response.into_body(), eras)).await {
        Ok(opened) => opened,
        Err(_) => Err(CallError::Broken("no scan header before the deadline".into())),
    }
}

async fn begin(mut body: Incoming, eras: Option<ZipEras>) -> Result<OpenScan, CallError> {
    let broken = |error: &dyn std::error::Error| CallError::Broken(error.to_string().into());
    let mut decoder = ScanDecoder::default();
    loop {
        match decoder.head().map_err(|error| broken(&error))? {
            Some(Ok(state)) => {
                // Only a refusal lacks them.
                let eras = eras.ok_or_else(|| CallError::Broken("the scan has no eras".into()))?;
                return Ok(OpenScan { state, eras, body, decoder });
            }
            Some(Err(refusal)) => return Err(CallError::Node(refusal)),
            None => {}
        }
        match body.frame().await {
            Some(Ok(frame)) => {
                if let Ok(chunk) = frame.into_data() {
                    decoder.push(chunk);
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
                (true, None) => self.receive().await?,
            }
        }
    }

    /// Returns the next row or unchanged range, and [`Scanned::End`] from the end on.
    pub(crate) async fn next_item(&mut self) -> Result<Scanned, ScanError> {
        while self.decoder.end().is_none() {
            match self.decoder.next()? {
                Scanned::Nothing => self.receive().await?,
                item => return Ok(item),
            }
        }
        Ok(Scanned::End)
    }

    async fn receive(&mut self) -> Result<(), ScanError> {
        let timeout = Duration::from_millis(NODE_PAUSE_MS_MAX);
        let Ok(Some(Ok(frame))) = tokio::time::timeout(timeout, self.body.frame()).await else {
            return self.decoder.finish();
        };
        if let Ok(chunk) = frame.into_data() {
            self.decoder.push(chunk);
        }
        Ok(())
    }

    /// Whether the limit stopped the scan, so that more may follow; known at the end.
    pub(crate) fn is_limited(&self) -> bool {
        self.decoder.end().is_some_and(|end| end.is_limited)
    }
}
