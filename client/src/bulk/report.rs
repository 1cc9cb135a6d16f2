//! The result of a bulk write.

use std::sync::{Mutex, PoisonError};

use crate::answer::BulkAnswer;
use crate::error::WriteError;
use crate::limits::BULK_FAILURES_MAX;

/// The number of messages with each outcome in a bulk write.
#[derive(Clone, Debug, Default)]
#[must_use = "the report may contain failed writes"]
#[non_exhaustive]
pub struct BulkReport {
    /// Messages that changed a listing.
    pub applied: u64,
    /// Messages with the same body as the stored listing but a newer timestamp.
    pub unchanged: u64,
    /// Messages already applied by an earlier attempt, such as one with an unknown outcome.
    pub duplicate: u64,
    /// Messages superseded by a newer one.
    pub stale: u64,
    /// Messages that were recorded but whose modification and send times conflict.
    pub suspect: u64,
    /// Messages that definitely had no effect.
    pub not_done: u64,
    /// Messages with an unknown outcome, which can be resolved by resending them.
    pub unknown: u64,
    /// The first 100 failures whose `Ack` was dropped, each with its 1-based push number.
    pub failures: Vec<(u64, WriteError)>,
}

impl BulkReport {
    /// Whether every message is done and durable.
    pub fn is_complete(&self) -> bool {
        self.not_done == 0 && self.unknown == 0
    }

    /// Messages that are done and durable.
    pub fn done(&self) -> u64 {
        self.applied + self.unchanged + self.duplicate + self.stale + self.suspect
    }
}

/// The report of a bulk write in progress, shared by its requests.
#[derive(Debug, Default)]
pub(super) struct SharedReport(Mutex<BulkReport>);

impl SharedReport {
    pub(super) fn on_response(&self, response: &BulkAnswer) {
        let mut report = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        report.applied += response.applied;
        report.unchanged += response.unchanged;
        report.duplicate += response.duplicate;
        report.stale += response.stale;
        report.suspect += response.suspect;
    }

    pub(super) fn on_failure(&self, is_unknown: bool) {
        let mut report = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match is_unknown {
            true => report.unknown += 1,
            false => report.not_done += 1,
        }
    }

    /// Records a failure whose `Ack` was dropped.
    pub(super) fn on_unawaited(&self, number: u64, error: WriteError) {
        let mut report = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if report.failures.len() < BULK_FAILURES_MAX {
            report.failures.push((number, error));
        }
    }

    pub(super) fn take(&self) -> BulkReport {
        let mut report = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        report.failures.sort_unstable_by_key(|(number, _)| *number);
        std::mem::take(&mut *report)
    }
}
