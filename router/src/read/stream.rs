//! A response body with backpressure: the router reads from a node only as fast as the client.
//!
//! The body completes only after [`Pump::end`]. Dropping the pump aborts the response, so a client
//! cannot mistake a truncated response for a complete one.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::Frame;
use tokio::sync::mpsc;

/// Number of chunks buffered between the pump and the connection.
const CHUNKS_MAX: usize = 2;

/// The reason a response was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StreamError {
    /// The client stopped reading.
    #[error("write timed out: the client stopped reading")]
    Stalled,
    /// The client disconnected.
    #[error("the client disconnected")]
    Gone,
    /// The pump stopped before the end.
    #[error("the response was aborted")]
    Cut,
}

enum Piece {
    Chunk(Bytes),
    End,
}

/// The sending half of a streamed body.
pub(crate) struct Pump {
    pieces: mpsc::Sender<Piece>,
    timeout: Duration,
}

/// The receiving half, which is used as the response body.
pub(crate) struct Streamed {
    pieces: mpsc::Receiver<Piece>,
    is_ended: bool,
}

/// Creates a streamed body. A client that reads nothing for `timeout` is disconnected.
pub(crate) fn stream(timeout: Duration) -> (Pump, Streamed) {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    (Pump { pieces: sender, timeout }, Streamed { pieces: receiver, is_ended: false })
}

impl Pump {
    /// Sends a chunk, waiting for buffer capacity.
    pub(crate) async fn send(&self, chunk: Bytes) -> Result<(), StreamError> {
        if chunk.is_empty() {
            return Ok(());
        }
        self.put(Piece::Chunk(chunk)).await
    }

    /// Completes when the client disconnects, which an idle pump would not otherwise detect.
    pub(crate) async fn gone(&self) {
        self.pieces.closed().await;
    }

    /// Marks the response as complete.
    pub(crate) async fn end(self) -> Result<(), StreamError> {
        self.put(Piece::End).await
    }

    async fn put(&self, piece: Piece) -> Result<(), StreamError> {
        match self.pieces.send_timeout(piece, self.timeout).await {
            Ok(()) => Ok(()),
            Err(mpsc::error::SendTimeoutError::Timeout(_)) => Err(StreamError::Stalled),
            Err(mpsc::error::SendTimeoutError::Closed(_)) => Err(StreamError::Gone),
        }
    }
}

impl http_body::Body for Streamed {
    type Data = Bytes;
    type Error = StreamError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StreamError>>> {
        if self.is_ended {
            return Poll::Ready(None);
        }
        let piece = ready!(self.pieces.poll_recv(cx));
        Poll::Ready(match piece {
            Some(Piece::Chunk(chunk)) => Some(Ok(Frame::data(chunk))),
            Some(Piece::End) => {
                self.is_ended = true;
                None
            }
            None => {
                self.is_ended = true;
                Some(Err(StreamError::Cut))
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.is_ended
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    #[tokio::test]
    async fn dropping_the_pump_aborts_the_response() {
        let (pump, body) = stream(TIMEOUT);
        pump.send(Bytes::from_static(b"a")).await.unwrap();
        drop(pump);
        assert_eq!(body.collect().await.unwrap_err(), StreamError::Cut);
    }

    #[tokio::test]
    async fn an_ended_response_is_complete() {
        let (pump, body) = stream(TIMEOUT);
        pump.send(Bytes::from_static(b"a")).await.unwrap();
        pump.send(Bytes::new()).await.unwrap();
        let (_, collected) = tokio::join!(pump.end(), body.collect());
        assert_eq!(collected.unwrap().to_bytes(), "a");
    }

    #[tokio::test]
    async fn an_idle_pump_detects_a_disconnect() {
        let (pump, body) = stream(TIMEOUT);
        assert_eq!(futures_util::FutureExt::now_or_never(pump.gone()), None);
        drop(body);
        pump.gone().await;
        assert_eq!(pump.end().await, Err(StreamError::Gone));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_client_times_out_with_bounded_buffering() {
        let (pump, _body) = stream(TIMEOUT);
        let started = tokio::time::Instant::now();
        let mut sent = 0;
        while pump.send(Bytes::from_static(b"a")).await.is_ok() {
            sent += 1;
        }
        assert_eq!(sent, CHUNKS_MAX);
        assert_eq!(started.elapsed(), TIMEOUT);
    }
}
