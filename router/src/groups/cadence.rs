//! Lets the acknowledgements of different groups share log entries.
//!
//! A member that keeps up receives a token every second and acknowledges it. All groups see the
//! same shards move. The router therefore issues these tokens at the same moment, and holds the
//! acknowledgements that follow for a short time, so that they reach each shard's batcher together.

use std::time::Duration;

use tokio::time::Instant;

/// Interval between resume tokens while events are flowing.
pub(crate) const TOKEN_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the tokens acknowledgements are held. Later ones are not delayed, so a member
/// with a backlog waits at most this long in each interval.
const GATHERING: Duration = Duration::from_millis(40);

/// The moments at which one router issues tokens to members.
pub(crate) struct Cadence {
    origin: Instant,
}

impl Cadence {
    pub(crate) fn new() -> Cadence {
        Cadence { origin: Instant::now() }
    }

    /// Returns when the next tokens are due.
    pub(crate) fn next_tokens(&self) -> Instant {
        self.last_tokens() + TOKEN_INTERVAL
    }

    /// Waits for the acknowledgements of other groups, unless `deadline` is close.
    pub(crate) async fn gather(&self, deadline: Instant) {
        let until = self.last_tokens() + GATHERING;
        if Instant::now() < until && until + TOKEN_INTERVAL < deadline {
            tokio::time::sleep_until(until).await;
        }
    }

    fn last_tokens(&self) -> Instant {
        let now = Instant::now();
        let since = (now - self.origin).as_nanos() % TOKEN_INTERVAL.as_nanos();
        now - Duration::from_nanos(since as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_acknowledgements_that_closely_follow_the_tokens_wait() {
        let ms = Duration::from_millis;
        for (arrives, deadline, leaves) in [
            (2_005, 9_000, 2_040),
            (2_030, 9_000, 2_040),
            (2_050, 9_000, 2_050),
            (2_005, 2_100, 2_005),
        ] {
            let cadence = Cadence::new();
            tokio::time::advance(ms(arrives)).await;
            cadence.gather(cadence.origin + ms(deadline)).await;
            assert_eq!(cadence.origin.elapsed(), ms(leaves));
            assert_eq!(cadence.next_tokens(), cadence.origin + ms(3_000));
        }
    }
}
