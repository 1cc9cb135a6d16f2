//! Gives large ZIP reads priority over bulk writes.
//!
//! A feed keeps every core busy, in the router and in the nodes, but a short delay does not harm
//! it. Bulk writes therefore pause while there are enough reads to use the router's cores. A pause
//! is limited, and is followed by an equally long period without one, so that readers can never
//! take more than half of the feed's time.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The number of cores that one read can use.
const CORES_PER_READ: usize = 2;

/// Tracks the running reads. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct ReadPriority {
    cores: usize,
    state: watch::Sender<State>,
}

#[derive(Debug)]
struct State {
    reads: usize,
    /// The start and end of the current or last pause.
    paused_from: Instant,
    paused_until: Instant,
}

/// Counts as a running read until it is dropped.
#[derive(Debug)]
pub(crate) struct PriorityRead(ReadPriority);

impl ReadPriority {
    pub(crate) fn new(cores: usize) -> ReadPriority {
        let now = Instant::now();
        let state = State { reads: 0, paused_from: now, paused_until: now };
        ReadPriority { cores, state: watch::Sender::new(state) }
    }

    pub(crate) fn begin_read(&self) -> PriorityRead {
        let now = Instant::now();
        self.state.send_modify(|state| {
            state.reads += 1;
            let is_allowed = now >= state.paused_until + (state.paused_until - state.paused_from);
            if is_allowed && state.reads * CORES_PER_READ >= self.cores {
                state.paused_from = now;
                state.paused_until = now + PAUSE_MAX;
            }
        });
        PriorityRead(self.clone())
    }

    /// Waits until bulk writes may continue.
    pub(crate) async fn yield_to_reads(&self) {
        let until = self.state.borrow().paused_until;
        if Instant::now() < until {
            let mut state = self.state.subscribe();
            let ended = state.wait_for(|state| state.paused_until != until);
            // The timeout is the end of the pause.
            let _ = tokio::time::timeout_at(until, ended).await;
        }
    }
}

impl Drop for PriorityRead {
    fn drop(&mut self) {
        self.0.state.send_modify(|state| {
            state.reads -= 1;
            if state.reads * CORES_PER_READ < self.0.cores {
                state.paused_until = state.paused_until.min(Instant::now());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    async fn pause(priority: &ReadPriority) -> Duration {
        let began = Instant::now();
        priority.yield_to_reads().await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn writes_pause_only_while_reads_can_use_every_core() {
        let priority = ReadPriority::new(4);
        let _first = priority.begin_read();
        assert_eq!(pause(&priority).await, Duration::ZERO);
        let second = priority.begin_read();
        let read = async move {
            advance(PAUSE_MAX / 5).await;
            drop(second);
        };
        assert_eq!(tokio::join!(pause(&priority), read).0, PAUSE_MAX / 5);
    }

    #[tokio::test(start_paused = true)]
    async fn endless_reads_leave_half_of_the_time_to_writes() {
        let priority = ReadPriority::new(2);
        let (began, mut paused, mut reads) = (Instant::now(), Duration::ZERO, Vec::new());
        while began.elapsed() < 20 * PAUSE_MAX {
            reads.push(priority.begin_read());
            paused += pause(&priority).await;
            advance(PAUSE_MAX / 10).await;
        }
        assert_eq!(paused, 10 * PAUSE_MAX);
    }
}
