//! The backoff limits and the retry loop that all sinks share.

use std::time::Duration;

use platbook_protocol::backoff;
use tokio_util::sync::CancellationToken;

use crate::{Monitor, SinkError};

const DELAY_MIN: Duration = Duration::from_millis(200);
const DELAY_MAX: Duration = Duration::from_secs(10);

/// Delays between retries, doubling from 200 ms to 10 s. Jitter shortens each by up to half.
#[derive(Clone, Debug)]
pub struct Backoff {
    delays: backoff::Backoff,
}

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff { delays: backoff::Backoff::new(DELAY_MIN, DELAY_MAX) }
    }
}

impl Backoff {
    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.delays.next_delay(rand::random())
    }

    /// Sleeps for the next delay. Returns `false` if `stop` was cancelled first.
    pub async fn wait(&mut self, stop: &CancellationToken) -> bool {
        stop.run_until_cancelled(tokio::time::sleep(self.next_delay())).await.is_some()
    }

    /// Returns to the shortest delay after a success.
    pub fn reset(&mut self) {
        self.delays.reset();
    }
}

/// Repeats an idempotent operation while it fails with a transient error.
///
/// # Errors
///
/// Returns a fatal error immediately, and the last transient error once `stop` is cancelled.
pub async fn retry<T, F: Future<Output = Result<T, SinkError>>>(
    monitor: &Monitor,
    stop: &CancellationToken,
    mut operation: impl FnMut() -> F,
) -> Result<T, SinkError> {
    let mut backoff = Backoff::default();
    loop {
        let error = match operation().await {
            Err(SinkError::Transient(error)) => error,
            result => return result,
        };
        monitor.record_error(&error);
        if !backoff.wait(stop).await {
            return Err(SinkError::Transient(error));
        }
    }
}

/// Runs a service, and starts it again whenever it fails with an error that `is_outage` accepts.
/// This equals a restart of the process, except that the probes stay up and show the error.
///
/// # Errors
///
/// Returns any other error of the service.
pub async fn outlast<F: Future<Output = anyhow::Result<()>>>(
    monitor: &Monitor,
    stop: &CancellationToken,
    is_outage: impl Fn(&anyhow::Error) -> bool,
    mut service: impl FnMut() -> F,
) -> anyhow::Result<()> {
    let mut backoff = Backoff::default();
    loop {
        match Box::pin(service()).await {
            Err(error) if is_outage(&error) => monitor.record_error(&error),
            ended => return ended,
        }
        if !backoff.wait(stop).await {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_the_limit_and_reset() {
        let mut backoff = Backoff::default();
        let delays: Vec<Duration> = (0..100).map(|_| backoff.next_delay()).collect();
        assert!(delays[0] <= DELAY_MIN);
        assert!(delays[6..].iter().all(|delay| (DELAY_MAX / 2..=DELAY_MAX).contains(delay)));
        backoff.reset();
        assert!(backoff.next_delay() <= DELAY_MIN);
    }
}
