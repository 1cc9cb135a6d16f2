//! Decides which messages of a request advance to their next step together. Performs no I/O.
//!
//! A request with 500 listings may touch registers in 16 shards, and each response leads to rows in
//! 16 shards. Advancing immediately would produce 256 groups of two. Completed messages therefore
//! linger for as long as the first response took, up to [`LINGER_MAX`], so that a leaderless shard
//! cannot block the others.

use std::time::Duration;

use tokio::time::Instant;

/// Maximum time that messages wait for the rest of their step.
const LINGER_MAX: Duration = Duration::from_millis(100);

/// Tracks the groups in flight and the messages that have received a response.
pub(crate) struct BatchStep {
    began: Instant,
    /// Groups in flight, including those of earlier steps.
    open: usize,
    go: Vec<usize>,
    responded: Vec<usize>,
    until: Option<Instant>,
}

impl BatchStep {
    /// A step without calls.
    pub(crate) fn new(now: Instant) -> BatchStep {
        BatchStep { began: now, open: 0, go: Vec::new(), responded: Vec::new(), until: None }
    }

    /// Returns when the next step starts regardless of outstanding responses, if any message waits.
    pub(crate) fn until(&self) -> Option<Instant> {
        self.until
    }

    /// Counts one more group in flight.
    pub(crate) fn on_asked(&mut self) {
        self.open += 1;
    }

    /// Records a group's response; the messages in `go` need another step. Returns `true` if no
    /// groups remain in flight.
    pub(crate) fn on_group(&mut self, responded: &[usize], go: Vec<usize>, now: Instant) -> bool {
        self.open -= 1;
        self.responded.extend(responded);
        self.go.extend(go);
        self.until.get_or_insert(now + (now - self.began).min(LINGER_MAX));
        self.open == 0
    }

    /// Starts the next step. Returns the messages that continue and all that received a response.
    pub(crate) fn next(&mut self, now: Instant) -> (Vec<usize>, Vec<usize>) {
        let next = BatchStep { open: self.open, ..BatchStep::new(now) };
        let BatchStep { go, responded, .. } = std::mem::replace(self, next);
        (go, responded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn asked(groups: usize, now: Instant) -> BatchStep {
        let mut step = BatchStep::new(now);
        (0..groups).for_each(|_| step.on_asked());
        step
    }

    #[test]
    fn answered_messages_continue_together() {
        let began = Instant::now();
        let mut step = asked(3, began);
        assert_eq!(step.until(), None);
        assert!(!step.on_group(&[0, 1], vec![1], began + 4 * MS));
        assert!(!step.on_group(&[2], vec![2], began + 5 * MS));
        assert!(step.on_group(&[3, 4], vec![], began + 6 * MS), "no group is in flight");
        assert_eq!(step.next(began + 6 * MS), (vec![1, 2], vec![0, 1, 2, 3, 4]));
        assert_eq!(step.until(), None);
    }

    #[test]
    fn an_unresponsive_shard_delays_the_others_only_briefly() {
        let began = Instant::now();
        let mut step = asked(2, began);
        assert!(!step.on_group(&[0], vec![0], began + 4 * MS));
        assert_eq!(step.until(), Some(began + 8 * MS), "the linger time equals the response time");
        assert_eq!(step.next(began + 8 * MS), (vec![0], vec![0]));
        // The continuing messages make their next call while the other group is still in flight.
        step.on_asked();
        assert!(!step.on_group(&[0], vec![], began + 500 * MS));
        assert_eq!(step.until(), Some(began + 500 * MS + LINGER_MAX));
        assert!(step.on_group(&[1], vec![1], began + 510 * MS));
    }
}
