//! Read and write timeouts that keep slow or idle clients from holding a connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::limits::Limits;

/// The number of bytes needed to detect the HTTP version: the length of the HTTP/2 preface.
const FIRST_BYTES: usize = 24;

/// Adds timeouts to a stream. They fire only while a read or write is waiting for the client.
#[derive(Debug)]
pub struct TimedStream<S> {
    stream: S,
    idle_timeout: Option<Duration>,
    write_timeout: Option<Duration>,
    read_bytes: usize,
    /// The header or idle timer, or `None` if the connection may stay idle.
    silence: Option<Pin<Box<Sleep>>>,
    /// The timer of the currently blocked write.
    stall: Option<Pin<Box<Sleep>>>,
}

impl<S> TimedStream<S> {
    /// Wraps `stream` and starts the timeout for its first bytes.
    pub fn new(stream: S, limits: &Limits) -> TimedStream<S> {
        let Limits { header_timeout, idle_timeout, write_timeout, .. } = *limits;
        let silence = Some(Box::pin(tokio::time::sleep(header_timeout)));
        TimedStream { stream, idle_timeout, write_timeout, read_bytes: 0, silence, stall: None }
    }

    /// Restarts the idle timer after a read or write.
    fn on_progress(&mut self) {
        if self.read_bytes < FIRST_BYTES {
            return;
        }
        match (&mut self.silence, self.idle_timeout) {
            (Some(silence), Some(idle)) => silence.as_mut().reset(Instant::now() + idle),
            (None, _) | (Some(_), None) => self.silence = None,
        }
    }

    fn after_write<T>(
        &mut self,
        polled: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.stall = None;
            self.on_progress();
            return polled;
        }
        let Some(timeout) = self.write_timeout else { return Poll::Pending };
        let stall = self.stall.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        ready!(stall.as_mut().poll(cx));
        Poll::Ready(Err(timed_out("write timed out: the client stopped reading")))
    }
}

fn timed_out(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, what)
}

impl<S: AsyncRead + Unpin> AsyncRead for TimedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let this = &mut *self;
        match Pin::new(&mut this.stream).poll_read(cx, buf) {
            Poll::Ready(result) => {
                this.read_bytes = this.read_bytes.saturating_add(buf.filled().len() - before);
                this.on_progress();
                Poll::Ready(result)
            }
            Poll::Pending => {
                let Some(silence) = &mut this.silence else { return Poll::Pending };
                ready!(silence.as_mut().poll(cx));
                Poll::Ready(Err(timed_out("read timed out: the client stopped sending")))
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.after_write(polled, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.after_write(polled, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Flushing a socket transfers no data, so it does not restart the idle timer.
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    const FIRST: Duration = Duration::from_secs(1);
    const IDLE: Duration = Duration::from_secs(60);
    const WRITE: Duration = Duration::from_secs(5);

    /// A client, and the server's end of its connection.
    fn connected(idle_timeout: Option<Duration>) -> (DuplexStream, TimedStream<DuplexStream>) {
        let (client, server) = tokio::io::duplex(32);
        let write_timeout = Some(WRITE);
        let limits =
            Limits { header_timeout: FIRST, idle_timeout, write_timeout, ..Limits::default() };
        (client, TimedStream::new(server, &limits))
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_trickles_its_first_bytes_times_out() {
        let (mut client, mut server) = connected(Some(IDLE));
        client.write_all(b"PRI *").await.unwrap();
        let started = Instant::now();
        let error = server.read_to_end(&mut Vec::new()).await.expect_err("silence");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(started.elapsed(), FIRST);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_may_wait_for_its_response() {
        let (mut client, mut server) = connected(Some(IDLE));
        client.write_all(&[b'x'; FIRST_BYTES]).await.unwrap();
        let started = Instant::now();
        let error = server.read_to_end(&mut Vec::new()).await.expect_err("silence");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(started.elapsed(), IDLE);
    }

    #[tokio::test(start_paused = true)]
    async fn without_an_idle_timeout_a_client_may_wait_indefinitely() {
        let (mut client, mut server) = connected(None);
        client.write_all(&[b'x'; FIRST_BYTES]).await.unwrap();
        let mut bytes = Vec::new();
        let reading = tokio::time::timeout(100 * IDLE, server.read_to_end(&mut bytes));
        assert!(reading.await.is_err(), "the connection is open");
        drop(client);
        server.read_to_end(&mut bytes).await.expect("the client closed it");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_times_out() {
        let (_client, mut server) = connected(Some(IDLE));
        let started = Instant::now();
        let error = server.write_all(&[0; 64]).await.expect_err("nobody reads");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(started.elapsed(), WRITE);
    }
}
