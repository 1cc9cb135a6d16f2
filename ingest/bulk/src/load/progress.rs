//! Reports progress to the console, which runs `platbook load --for-console` for an upload.

use std::time::{Duration, Instant};

use serde_json::json;

use platbook_program::output;

const INTERVAL: Duration = Duration::from_millis(250);

/// Prints lines of JSON to standard output, ahead of the command's result.
#[derive(Default)]
pub(super) struct Progress {
    printed: Option<Instant>,
}

impl Progress {
    /// Reports the number of finished records.
    pub(super) fn report(&mut self, records: u64) -> anyhow::Result<()> {
        if self.printed.is_some_and(|at| at.elapsed() < INTERVAL) {
            return Ok(());
        }
        self.printed = Some(Instant::now());
        output::line(&json!({"progress": records}).to_string())
    }
}
