//! Limits the combined rate of outgoing snapshots, which compete with client requests for disk and
//! network bandwidth.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const CHUNK_BYTES_MAX: u64 = 1 << 20;
const CHUNKS_PER_SECOND: u64 = 32;

/// A rate limiter that serves callers in order.
pub(crate) struct Pace {
    bytes_per_second: u64,
    free_at: Mutex<Option<Instant>>,
}

impl Pace {
    pub(crate) fn new(bytes_per_second: u64) -> Pace {
        Pace { bytes_per_second: bytes_per_second.max(1), free_at: Mutex::default() }
    }

    /// Returns a chunk size at which transfers that share a low rate do not appear to stall.
    pub(crate) fn chunk_bytes(&self) -> usize {
        (self.bytes_per_second / CHUNKS_PER_SECOND).clamp(1, CHUNK_BYTES_MAX) as usize
    }

    /// Waits until `bytes` may be sent.
    pub(crate) async fn wait(&self, bytes: usize) {
        let turn = {
            let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
            let now = Instant::now();
            let turn = free_at.map_or(now, |at| at.max(now));
            *free_at = Some(
                turn + Duration::from_micros(bytes as u64 * 1_000_000 / self.bytes_per_second),
            );
            turn
        };
        tokio::time::sleep_until(turn).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn snapshots_share_the_rate_and_idle_time_allows_no_burst() {
        let (pace, began) = (Pace::new(1_000), Instant::now());
        let half = 500;
        let send = async || {
            for _ in 0..4 {
                pace.wait(half).await;
            }
        };
        tokio::join!(send(), send());
        assert_eq!(began.elapsed().as_millis(), 3_500, "the last of eight halves begins");
        tokio::time::advance(Duration::from_secs(60)).await;
        let again = Instant::now();
        send().await;
        assert_eq!(again.elapsed().as_millis(), 1_500);
    }
}
