//! Connection, time and memory limits of a server.

use std::time::Duration;

use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto;

use crate::tasks::Tasks;

/// The resource limits of a server. The defaults are suitable for untrusted clients.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of concurrent connections. Further connections wait in the listen backlog.
    pub connections_max: usize,
    /// Timeout for the first bytes after accepting a connection, and then for the complete request
    /// headers. It is also the keep-alive timeout of HTTP/1.1 connections.
    pub header_timeout: Duration,
    /// Time without traffic after which a connection is closed, even if a request is in progress.
    /// `None` disables the timeout.
    pub idle_timeout: Option<Duration>,
    /// Time after which a client that has stopped reading is disconnected. `None` disables the
    /// timeout.
    pub write_timeout: Option<Duration>,
    /// Maximum age of a TLS connection, after which the client must reconnect and present its
    /// certificate again. `None` disables the limit.
    pub encrypted_age_max: Option<Duration>,
    /// Grace period for in-flight requests during shutdown.
    pub drain_timeout: Duration,
    /// Maximum size of the read and write buffers of an HTTP/1.1 connection. This also limits the
    /// size of the request headers.
    pub http1_buffer_bytes: usize,
    /// Limits of an HTTP/2 connection.
    pub http2: Http2Limits,
}

/// The resource limits of one HTTP/2 connection.
#[derive(Clone, Debug)]
pub struct Http2Limits {
    /// Maximum size of the request headers.
    pub header_bytes_max: u32,
    /// Maximum number of concurrent requests.
    pub streams_max: u32,
    /// Receive window of one stream. Smaller bodies never wait for flow control.
    pub stream_window_bytes: u32,
    /// Receive window of the connection.
    pub connection_window_bytes: u32,
    /// Maximum size of a received frame.
    pub frame_bytes_max: u32,
    /// Bytes buffered for one response.
    pub send_buffer_bytes: usize,
    /// Time without incoming data after which a keep-alive ping is sent.
    pub ping_interval: Duration,
    /// Time to wait for a ping acknowledgement before closing the connection.
    pub ping_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections_max: 1_024,
            header_timeout: Duration::from_secs(10),
            idle_timeout: Some(Duration::from_secs(90)),
            write_timeout: Some(Duration::from_secs(30)),
            encrypted_age_max: Some(Duration::from_secs(10 * 60)),
            drain_timeout: Duration::from_secs(5),
            http1_buffer_bytes: 64 << 10,
            http2: Http2Limits::default(),
        }
    }
}

impl Default for Http2Limits {
    fn default() -> Http2Limits {
        Http2Limits {
            header_bytes_max: 32 << 10,
            streams_max: 256,
            stream_window_bytes: 1 << 20,
            connection_window_bytes: 4 << 20,
            frame_bytes_max: 16 << 10,
            send_buffer_bytes: 256 << 10,
            ping_interval: Duration::from_secs(20),
            ping_timeout: Duration::from_secs(20),
        }
    }
}

impl Limits {
    /// Returns the limits for a server that has a few known clients.
    pub fn for_known_clients() -> Limits {
        Limits {
            // Longer than the 90 s for which clients keep idle connections, so that clients close
            // them.
            header_timeout: Duration::from_secs(120),
            idle_timeout: None,
            write_timeout: None,
            // Large enough to read a batch of messages in a few system calls.
            http1_buffer_bytes: 408 << 10,
            ..Limits::default()
        }
    }

    /// Returns an HTTP/1.1 and HTTP/2 connection builder that applies these limits.
    pub(crate) fn http(&self, tasks: Tasks) -> auto::Builder<Tasks> {
        let mut builder = auto::Builder::new(tasks);
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(self.header_timeout)
            .max_buf_size(self.http1_buffer_bytes);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_header_list_size(self.http2.header_bytes_max)
            .max_concurrent_streams(self.http2.streams_max)
            // A client whose requests time out during a stall cancels all of them at once. The
            // default of 20 would close its connection, and fail its other requests too.
            .max_pending_accept_reset_streams(self.http2.streams_max as usize)
            .initial_stream_window_size(self.http2.stream_window_bytes)
            .initial_connection_window_size(self.http2.connection_window_bytes)
            .max_frame_size(self.http2.frame_bytes_max)
            .max_send_buf_size(self.http2.send_buffer_bytes)
            .keep_alive_interval(self.http2.ping_interval)
            .keep_alive_timeout(self.http2.ping_timeout);
        builder
    }
}
