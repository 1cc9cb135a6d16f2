//! Limits the age of TLS connections. Certificates are exchanged only during the handshake, so
//! clients must reconnect for renewed certificates to take effect.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderMap, HeaderValue, Version};
use rand::RngExt;

use crate::connection::Peer;
use crate::limits::Limits;

/// Tracks whether the client must be told to reconnect.
#[derive(Debug, Default)]
pub(crate) struct Renewal {
    is_http2: AtomicBool,
    is_due: AtomicBool,
}

impl Renewal {
    /// Completes when the connection reaches its maximum age or the client certificate expires.
    /// Jitter keeps clients from reconnecting simultaneously. `now` is in Unix seconds.
    pub(crate) fn due(
        limits: &Limits,
        peer: &Peer,
        now: u64,
    ) -> impl Future<Output = ()> + Send + use<> {
        let ends = peer.certificate.as_ref().map_or(u64::MAX, |shown| shown.ends);
        let left = Duration::from_secs(ends.saturating_sub(now));
        let age = limits.encrypted_age_max.filter(|_| peer.is_encrypted);
        let age = age.map(|age| age.min(left));
        async move {
            match age {
                Some(age) => tokio::time::sleep(jitter(age)).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Marks the connection for renewal. Returns `true` for HTTP/2, where a graceful shutdown can
    /// start immediately. On HTTP/1.1 that could race with a request, so the next response carries
    /// `Connection: close` instead.
    pub(crate) fn begin(&self) -> bool {
        self.is_due.store(true, Ordering::Relaxed);
        self.is_http2.load(Ordering::Relaxed)
    }

    /// Records the HTTP version, and adds `Connection: close` to an HTTP/1 response if renewal is
    /// due.
    pub(crate) fn on_response(&self, version: Version, headers: &mut HeaderMap) {
        if version == Version::HTTP_2 {
            self.is_http2.store(true, Ordering::Relaxed);
        } else if self.is_due.load(Ordering::Relaxed) {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

fn jitter(age: Duration) -> Duration {
    age.mul_f64(rand::rng().random_range(0.9..1.1))
}
