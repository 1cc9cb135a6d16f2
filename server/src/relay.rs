//! The parts of a relayed connection that routers and nodes share.
//!
//! A router that cannot connect to a node sends `PUT /rpc/relay` to another one. The bodies of the
//! request and the response then carry the bytes of a TCP connection to the first node.

use std::convert::Infallible;

use bytes::{Bytes, BytesMut};
use futures_util::Stream;
use http_body::Frame;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The path of the request. Its method is `PUT`, which an earlier release refuses at once, whereas
/// it would wait for the end of a `POST`.
pub const RELAY_PATH: &str = "/rpc/relay";
/// The header with the address of the node to connect to, as the shard map has it.
pub const RELAY_TO_HEADER: &str = "platbook-relay-to";

const CHUNK_BYTES: usize = 64 << 10;

/// Returns the bytes of `reader` as the frames of a body, which ends when reading ends or fails.
pub fn frames_of(
    reader: impl AsyncRead + Send + Unpin,
) -> impl Stream<Item = Result<Frame<Bytes>, Infallible>> + Send {
    futures_util::stream::unfold((reader, BytesMut::new()), |(mut reader, mut chunk)| async {
        if chunk.capacity() < CHUNK_BYTES / 4 {
            chunk.reserve(CHUNK_BYTES);
        }
        reader.read_buf(&mut chunk).await.ok().filter(|bytes| *bytes > 0)?;
        Some((Ok(Frame::data(chunk.split().freeze())), (reader, chunk)))
    })
}

/// Writes `body` until it ends or either side fails, and then closes `writer`.
pub async fn write_body(mut body: Incoming, mut writer: impl AsyncWrite + Unpin) {
    while let Some(Ok(frame)) = body.frame().await {
        if writer.write_all(&frame.into_data().unwrap_or_default()).await.is_err() {
            break;
        }
    }
    // The protocol inside the connection notices any bytes that are missing.
    let _ = writer.shutdown().await;
}
