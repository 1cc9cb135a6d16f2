//! Client defaults and limits.

use std::time::Duration;

/// The default router URL.
pub const ROUTER: &str = "http://127.0.0.1:8080";
/// The default deadline for a call, including retries.
pub const DEADLINE: Duration = Duration::from_secs(10);

/// Time to set up a connection before the attempt counts as failed.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The same including the TLS handshake, because the kernel accepts connections for a hung router.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A router is pinged after this much silence, and abandoned if it does not answer within
/// [`PING_TIMEOUT`]. Their sum leaves time to call another router before the default deadline.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(2);
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Extra time allowed after the deadline, so that the router's 503 or 504 response arrives before
/// the client times out.
pub(crate) const RESPONSE_GRACE: Duration = Duration::from_millis(500);
/// Initial retry backoff, which doubles on each retry and is jittered.
pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// Maximum retry backoff, which also caps `Retry-After`.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// A stream that delivers nothing for this long is closed.
pub(crate) const STREAM_IDLE: Duration = Duration::from_secs(30);
/// Maximum size of a buffered response in bytes.
pub(crate) const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// Maximum size of an error response in bytes. It may list every line of a bulk request.
pub(crate) const PROBLEM_BYTES_MAX: usize = 16 << 20;
/// Longest line of a stream, in bytes: no listing is longer than 1 MiB.
pub(crate) const LINE_BYTES_MAX: usize = 4 << 20;
/// HTTP/2 receive window of one stream, in bytes.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// HTTP/2 receive window of a connection in bytes. It is the protocol maximum, so that slowly read
/// streams cannot block other responses. Each stream is still bounded by its own window.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = i32::MAX as u32;
/// Maximum HTTP/2 frame size in bytes. With the default of 16 KiB, large responses need many small
/// writes and cost the router about 33% more CPU time.
pub(crate) const FRAME_BYTES_MAX: u32 = 256 << 10;
/// Maximum number of queued messages in a bulk write. At the limit, `push` waits.
pub(crate) const BULK_QUEUE_MESSAGES: usize = 1_024;
/// A change stream that delivers nothing for this long, not even a heartbeat, is opened again.
pub(crate) const CHANGES_IDLE: Duration = Duration::from_secs(30);
/// Decoded size in bytes of one parallel decoding job, which takes a fraction of a millisecond.
pub(crate) const PART_BYTES: usize = 128 << 10;
/// Smaller parts are decoded inline, because a thread handoff would take longer.
pub(crate) const PART_BYTES_MIN: usize = 32 << 10;
/// Maximum number of parts decoded ahead of the caller.
pub(crate) const PARTS_MAX: usize = 4;
/// Number of consecutive connections without an event after which a change stream warns.
pub(crate) const CHANGES_FRUITLESS_WARNING: u32 = 6;
/// How long a member that has never connected tries to leave its group when it stops.
pub(crate) const UNJOINED_LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change stream tries to reconnect by default, which is effectively forever.
pub(crate) const CHANGES_RETRY_TIMEOUT: Duration = Duration::from_secs(30 * 365 * 86_400);
/// Maximum number of consecutive connections that may end in a gap before the stream fails.
pub(crate) const CHANGES_GAPS_MAX: u32 = 3;
/// Maximum number of snapshot rows remembered per shard to drop duplicates between tokens. The
/// store sends a token at least every 1,000 rows.
pub(crate) const STATE_ROWS_SINCE_TOKEN_MAX: usize = 10_000;
/// Maximum backoff before a failed handler is retried.
pub(crate) const HANDLER_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Maximum number of failures listed in a bulk report. The rest are only counted.
pub(crate) const BULK_FAILURES_MAX: usize = 100;
/// Minimum number of bytes that a message is charged against the bulk memory limit.
pub(crate) const BULK_MESSAGE_BYTES_MIN: usize = 256;
