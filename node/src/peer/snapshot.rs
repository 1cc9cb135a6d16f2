//! Snapshot transfer to a replica that is new or too far behind to catch up from the log.
//!
//! Each transfer uses a separate connection so that it cannot delay heartbeats. The body is a
//! sequence of length-prefixed (u32 LE) parts: a header with the vote and log position, then the
//! store's checksummed chunks. The store's end marker terminates the stream.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use platbook_engine::error::StoreError;
use platbook_engine::store::{ShardSnapshot, ShardStore};
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use platbook_server::blocking::blocking;
use tokio::sync::{Notify, mpsc};

use super::Peers;
use super::link::LinkError;

/// The HTTP path for snapshots. The query string identifies the shard and replica, and estimates
/// the size, so that the receiver can refuse at once what would not fit.
pub(crate) const SNAPSHOT_PATH: &str = "/raft/snapshot";

/// The pause before a snapshot is offered again to a receiver that had no room for it.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(2);

const CHUNKS_AHEAD: usize = 2;
const PART_BYTES_MAX: usize = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const WINDOW_BYTES: u32 = 8 << 20;
/// Maximum size of the response, which is a vote or an error message.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// A transfer fails after this long without progress, which includes the installation. A peer whose
/// disk hangs still acknowledges pings, and a fixed deadline would limit the size of a shard.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// An error from a snapshot transfer.
pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A snapshot to send, and the replica from which it was taken.
pub(crate) struct Source {
    pub(crate) snapshot: ShardSnapshot,
    pub(crate) store: ShardStore,
}

/// Estimates a snapshot's size on the receiver's disk. The tables alone would include the old
/// versions of rows, and lack the rows that are still in memory.
fn estimate_bytes(store: &ShardStore) -> Result<u64, StoreError> {
    let usage = store.slots().map(|slots| store.slot_usage(slots)).transpose()?;
    let stored: u64 = usage.iter().flatten().map(|slot| slot.stored_bytes).sum();
    let live: u64 = usage.iter().flatten().map(|slot| slot.live_bytes).sum();
    Ok(store.file_bytes().saturating_sub(stored) + live)
}

/// Sends a snapshot, waits until it is installed and returns the receiver's vote.
pub(crate) async fn send(
    peers: &Peers,
    peer: NodeId,
    (shard, replica): (ShardId, ReplicaId),
    head: Bytes,
    Source { snapshot, store }: Source,
) -> Result<Bytes, Failure> {
    let cluster_view = peers.cluster_view();
    let address = cluster_view.address(peer).ok_or(LinkError::Down { peer })?;
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, cluster_view.connect(&address)).await??;
    let (mut client, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(10))
        .initial_stream_window_size(WINDOW_BYTES)
        .handshake(TokioIo::new(stream))
        .await?;
    let driver = tokio::spawn(connection);
    let _stop = AbortOnDrop(driver.abort_handle());
    let mut path = format!("{SNAPSHOT_PATH}?shard={shard}&replica={replica}");
    if peers.announces_sizes {
        let bytes = blocking(move || estimate_bytes(&store)).await??;
        path = format!("{path}&bytes={bytes}");
    }
    let (chunks, queue) = mpsc::channel(CHUNKS_AHEAD);
    let reader = tokio::spawn(scan(snapshot, head, peers.snapshot_pace().chunk_bytes(), chunks));
    let source = (queue, peers.clone());
    let frames = futures_util::stream::unfold(source, |(mut queue, peers)| async move {
        let chunk: Bytes = queue.recv().await?;
        peers.snapshot_pace().wait(chunk.len()).await;
        Some((Ok::<_, std::convert::Infallible>(Frame::data(chunk)), (queue, peers)))
    });
    let progress = Arc::new(Notify::new());
    let sent = progress.clone();
    let frames = futures_util::StreamExt::inspect(frames, move |_| sent.notify_one());
    let request = cluster_view.request(&address, &path).body(StreamBody::new(Box::pin(frames)))?;
    let exchange = async {
        let response = client.send_request(request).await?;
        if response.status() == http::StatusCode::INSUFFICIENT_STORAGE {
            // Further chunks would only take the turns of other transfers.
            reader.abort();
            tokio::time::sleep(NO_ROOM_PAUSE).await;
        }
        let vote = read_vote(response).await?;
        reader.await??;
        Ok(vote)
    };
    unless_stalled(&progress, exchange).await
}

/// Returns the vote in the receiver's response, or its error message.
async fn read_vote<B>(response: http::Response<B>) -> Result<Bytes, Failure>
where
    B: hyper::body::Body<Error: std::error::Error + Send + Sync + 'static>,
{
    let status = response.status();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?.to_bytes();
    if status != http::StatusCode::OK {
        return Err(String::from_utf8_lossy(&body).into_owned().into());
    }
    Ok(body)
}

/// Runs `transfer` for as long as `progress` is notified within every [`STALL_TIMEOUT`].
async fn unless_stalled(
    progress: &Notify,
    transfer: impl Future<Output = Result<Bytes, Failure>>,
) -> Result<Bytes, Failure> {
    let stalled =
        async { while tokio::time::timeout(STALL_TIMEOUT, progress.notified()).await.is_ok() {} };
    tokio::select! {
        biased;
        result = transfer => result,
        () = stalled => Err("the snapshot transfer stalled".into()),
    }
}

pub(super) struct AbortOnDrop(pub(super) tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Reads the snapshot into `chunks`, staying ahead of the network.
async fn scan(
    mut snapshot: ShardSnapshot,
    head: Bytes,
    chunk_bytes: usize,
    chunks: mpsc::Sender<Bytes>,
) -> Result<(), Failure> {
    let mut next = Some(head.to_vec());
    while let Some(part) = next {
        let mut framed = BytesMut::with_capacity(4 + part.len());
        framed.extend_from_slice(&(part.len() as u32).to_le_bytes());
        framed.extend_from_slice(&part);
        if chunks.send(framed.freeze()).await.is_err() {
            return Err("the snapshot receiver disconnected".into());
        }
        let read;
        (read, snapshot) = blocking(move || (snapshot.next_chunk(chunk_bytes), snapshot)).await?;
        next = read?;
    }
    Ok(())
}

/// Reads the parts of a snapshot body, starting with the header.
pub(crate) struct Parts {
    body: Incoming,
    buffer: BytesMut,
}

impl Parts {
    pub(crate) fn new(body: Incoming) -> Parts {
        Parts { body, buffer: BytesMut::new() }
    }

    /// Returns the next part, or `None` if the body ends at a part boundary.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            if let Some(len) = self.buffer.first_chunk::<4>() {
                let len = u32::from_le_bytes(*len) as usize;
                if len > PART_BYTES_MAX {
                    return Err(format!(
                        "snapshot part has {len} bytes, the limit is {PART_BYTES_MAX}"
                    )
                    .into());
                }
                if self.buffer.len() >= 4 + len {
                    return Ok(Some(self.buffer.split_to(4 + len).freeze().slice(4..)));
                }
            }
            let frame = tokio::time::timeout(STALL_TIMEOUT, self.body.frame()).await;
            match frame.map_err(|_| "the snapshot sender stalled")? {
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err("the snapshot body is truncated".into()),
                Some(frame) => {
                    if let Ok(data) = frame?.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_may_be_slow_but_must_not_stall() {
        let progress = Notify::new();
        let slow = async {
            let mut ticks = tokio::time::interval(STALL_TIMEOUT / 2);
            for _ in 0..10 {
                ticks.tick().await;
                progress.notify_one();
            }
            Ok(Bytes::new())
        };
        assert!(unless_stalled(&progress, slow).await.is_ok());
        assert!(unless_stalled(&progress, std::future::pending()).await.is_err());
    }

    #[tokio::test]
    async fn an_oversized_response_is_rejected() {
        let response = |bytes| http::Response::new("x".repeat(bytes));
        assert!(read_vote(response(RESPONSE_BYTES_MAX)).await.is_ok());
        assert!(read_vote(response(RESPONSE_BYTES_MAX + 1)).await.is_err());
    }
}
