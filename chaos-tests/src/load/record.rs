//! The outcomes of a client's calls.

use std::time::{Duration, Instant};

/// Maximum number of messages to retain per kind of finding. Further ones are only counted.
const FINDINGS_MAX: usize = 20;

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The write was acknowledged.
    Done,
    /// The write was rejected and had no effect.
    Refused,
    /// The write may have taken effect.
    Unknown,
}

/// The timing and outcome of one write.
#[derive(Clone, Copy, Debug)]
pub struct WriteRecord {
    /// When the request was sent.
    pub began: Instant,
    /// When the request completed.
    pub ended: Instant,
    /// The write's outcome.
    pub outcome: Outcome,
}

/// Findings of one kind.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The total number of findings.
    pub count: u64,
    /// The messages of the first findings.
    pub first: Vec<String>,
}

impl Findings {
    pub(crate) fn push(&mut self, sentence: String) {
        self.count += 1;
        if self.first.len() < FINDINGS_MAX {
            self.first.push(sentence);
        }
    }

    /// Merges another client's findings.
    pub(crate) fn add(&mut self, other: &Findings) {
        let capacity = FINDINGS_MAX.saturating_sub(self.first.len());
        self.count += other.count;
        self.first.extend(other.first.iter().take(capacity).cloned());
    }
}

/// The results of one or more clients.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// All writes, in completion order for each client.
    pub writes: Vec<WriteRecord>,
    /// Number of successful reads by id and by ZIP.
    pub reads: u64,
    /// Writes that were refused or whose outcome is unknown.
    pub failed_writes: Findings,
    /// Reads that failed.
    pub failed_reads: Findings,
    /// Reads that were older than an acknowledged write or an earlier read.
    pub reads_back: Findings,
    /// Acknowledged writes that were missing in the final check.
    pub lost: Findings,
}

impl Tally {
    /// Counts the writes with the given outcome.
    pub fn writes_that(&self, outcome: Outcome) -> usize {
        self.writes.iter().filter(|write| write.outcome == outcome).count()
    }

    /// Returns the time from `from` to the first acknowledgement of a write sent after it.
    pub fn acknowledged_after(&self, from: Instant) -> Option<Duration> {
        let later = self.writes.iter().rev().take_while(|write| write.ended > from);
        let done = later.filter(|w| w.began >= from && w.outcome == Outcome::Done);
        done.map(|write| write.ended - from).min()
    }

    /// Returns the latencies of acknowledged writes.
    pub fn latencies(&self) -> impl Iterator<Item = Duration> {
        let done = self.writes.iter().filter(|write| write.outcome == Outcome::Done);
        done.map(|write| write.ended - write.began)
    }

    /// Returns the consistency violations. Failed requests are tolerated unless no write succeeded.
    pub fn violations(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for (what, sentences) in [("stale read", &self.reads_back), ("lost", &self.lost)] {
            violations.extend(sentences.first.iter().map(|sentence| format!("{what}: {sentence}")));
        }
        if self.writes_that(Outcome::Done) == 0 {
            violations.push("no write was acknowledged at all".to_string());
        }
        violations
    }

    /// Returns the violations and the failed requests, for scenarios in which no request may fail.
    pub fn failures(&self) -> Vec<String> {
        let failed = [("write", &self.failed_writes), ("read", &self.failed_reads)];
        let failed = failed.into_iter().flat_map(|(what, sentences)| {
            sentences.first.iter().map(move |sentence| format!("{what} failed: {sentence}"))
        });
        self.violations().into_iter().chain(failed).collect()
    }

    /// Adds the results of another client.
    pub(crate) fn add(&mut self, other: &Tally) {
        self.writes.extend_from_slice(&other.writes);
        self.reads += other.reads;
        self.failed_writes.add(&other.failed_writes);
        self.failed_reads.add(&other.failed_reads);
        self.reads_back.add(&other.reads_back);
        self.lost.add(&other.lost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_that_began_after_the_moment_counts_as_resumed() {
        let from = Instant::now();
        let ms = Duration::from_millis;
        let at = from + ms(100);
        let write = |began, ended, outcome| {
            let (began, ended) = (from + ms(began), from + ms(ended));
            WriteRecord { began, ended, outcome }
        };
        let mut tally = Tally::default();
        tally.writes.push(write(90, 500, Outcome::Done));
        assert_eq!(tally.acknowledged_after(at), None, "it was in flight before");
        tally.writes.push(write(500, 600, Outcome::Unknown));
        assert_eq!(tally.acknowledged_after(at), None, "its outcome is unknown");
        tally.writes.push(write(600, 700, Outcome::Done));
        tally.writes.push(write(700, 800, Outcome::Done));
        assert_eq!(tally.acknowledged_after(at), Some(ms(600)));
        assert_eq!(tally.writes_that(Outcome::Done), 3);
    }
}
