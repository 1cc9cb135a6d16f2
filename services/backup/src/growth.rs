//! Decides when a series has so many changes that a new snapshot would halve a restore.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::name::{Kind, Name};

/// Fewer changes than this are restored too quickly to justify a snapshot.
const CHANGES_MIN: u64 = 1_000;
/// Keeps a running backup of a small, busy store from starting a series every few seconds.
const INTERVAL_MIN: Duration = Duration::from_secs(60 * 60);

/// The rows of a series.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Growth {
    base: u64,
    changes: u64,
}

impl Growth {
    pub(crate) fn with(self, file: &Name) -> Growth {
        match file.kind {
            Kind::State | Kind::Whole => Growth { base: self.base + file.lines, ..self },
            Kind::Changes | Kind::Gap => Growth { changes: self.changes + file.lines, ..self },
        }
    }

    pub(crate) fn is_outgrown(&self) -> bool {
        self.changes > self.base.max(CHANGES_MIN)
    }
}

/// Waits until a series has outgrown its snapshot, or until the regular snapshot after `delay`.
pub(crate) async fn next_base(mut growth: watch::Receiver<Growth>, delay: Duration) {
    let outgrown = async {
        sleep(INTERVAL_MIN).await;
        // The sender belongs to the writer, which outlives this wait.
        let _ = growth.wait_for(Growth::is_outgrown).await;
    };
    let _ = timeout(delay, outgrown).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_outgrown_series_ends_early() {
        for (base, changes, hours) in [(5_000, 5_000, 24), (5_000, 5_001, 1), (0, 1_000, 24)] {
            let (_writer, growth) = watch::channel(Growth { base, changes });
            let started = tokio::time::Instant::now();
            next_base(growth, 24 * INTERVAL_MIN).await;
            assert_eq!(started.elapsed().as_secs(), hours * 3_600);
        }
    }
}
