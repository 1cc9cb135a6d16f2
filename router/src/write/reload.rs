//! Detects reloads, in which most listings are unchanged.
//!
//! During a reload, a message is admitted with its digest alone, and its listing is compressed and
//! replicated only if the register asks for a write. The admission still goes through Raft, because
//! the register's send time must advance. For a changed listing this can cost an extra round trip,
//! so it is done only while most listings are unchanged.

use std::sync::atomic::{AtomicU32, Ordering};

use platbook_protocol::coordination::Verdict;
use platbook_protocol::register::Label;

use super::pending_write::WriteResult;

/// The approximate number of recent messages that the estimate covers.
const WINDOW: u32 = 1_024;

/// A moving estimate of how many of the last [`WINDOW`] messages needed no write.
#[derive(Debug, Default)]
pub(crate) struct ReloadDetector(AtomicU32);

impl ReloadDetector {
    pub(crate) fn is_reloading(&self) -> bool {
        self.0.load(Ordering::Relaxed) > WINDOW / 2
    }

    pub(crate) fn observe(&self, results: &[WriteResult]) {
        let labels = results.iter().filter_map(|result| match result {
            WriteResult::Verdict(Verdict::Acknowledge { label, .. }) => Some(*label),
            WriteResult::Verdict(_)
            | WriteResult::Failed(_)
            | WriteResult::LiftsOptOut { .. }
            | WriteResult::LostToFuture => None,
        });
        let (mut all, mut unwritten) = (0, 0);
        for label in labels.take(WINDOW as usize) {
            all += 1;
            unwritten += u32::from(label != Label::Applied);
        }
        // Concurrent batches may overwrite each other's update, which only delays the estimate.
        let kept = self.0.load(Ordering::Relaxed) * (WINDOW - all) / WINDOW;
        self.0.store(kept + unwritten, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Revision;

    use super::*;

    #[test]
    fn a_reload_is_detected_and_ends_with_the_next_changes() {
        let detector = ReloadDetector::default();
        let observe = |label, count| {
            let verdict = Verdict::Acknowledge { label, revision: Revision(1), is_own: true };
            detector.observe(&vec![WriteResult::Verdict(verdict); count]);
            detector.is_reloading()
        };
        assert!(!observe(Label::Duplicate, 100) && !observe(Label::Applied, 2_000));
        assert!(observe(Label::Unchanged, 2_000) && observe(Label::Applied, 100));
        assert!(!observe(Label::Applied, 600));
    }
}
