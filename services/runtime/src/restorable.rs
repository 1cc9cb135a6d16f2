//! How a service reports whether its part of the data would survive the loss of every host.
//!
//! Only the service can see its files, so it alone decides. `platbook doctor`, the console and the
//! alarms read the result from the `platbook_backup_*` metrics.

use std::time::Duration;

use platbook_protocol::TimeMs;
use platbook_server::last_error::LastError;
use platbook_server::metrics::Page;

/// The number of names that S3 returns for one request.
const PAGE_FILES: usize = 1_000;
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(60 * 60);

/// What a process knows about the copy of one part of the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restorable {
    /// Another process or system is responsible for the copy.
    Delegated,
    /// No copy is configured.
    Absent,
    /// No copy is complete and checked yet, or the check has failed with this error.
    Unconfirmed(Option<String>),
    /// The copy has this damage.
    Broken(String),
    /// A restore returns everything that was acknowledged before this time.
    Until(TimeMs),
}

impl Restorable {
    /// Writes the metrics of `part`, which is `listings`, `users` or `history`.
    pub fn write_metrics(&self, page: &mut Page, part: &str) {
        const ABSENT: &str = "platbook_backup_absent";
        const UNCONFIRMED: &str = "platbook_backup_unconfirmed";
        const BROKEN: &str = "platbook_backup_broken";
        const UNTIL: &str = "platbook_backup_restorable_timestamp_seconds";
        let (own, value, error) = match self {
            Restorable::Delegated => (UNTIL, 0.0, None),
            Restorable::Absent => (ABSENT, 1.0, None),
            Restorable::Unconfirmed(error) => (UNCONFIRMED, 1.0, error.as_ref()),
            Restorable::Broken(damage) => (BROKEN, 1.0, Some(damage)),
            Restorable::Until(time) => (UNTIL, time.0 as f64 / 1_000.0, None),
        };
        for metric in [ABSENT, UNCONFIRMED, BROKEN, UNTIL] {
            page.put_labelled(metric, &[("part", part)], if metric == own { value } else { 0.0 });
        }
        if let Some(error) = error {
            let shown = LastError::default();
            shown.set(error);
            shown.explain(page, own);
        }
    }
}

/// Returns the pause after a check that has listed directories with these numbers of files.
///
/// Buckets charge for requests, so the pause grows with them: a service that commits once in
/// `every` spends less than one request per commit on listing, until the pause reaches an hour.
pub fn check_pause(every: Duration, files: impl IntoIterator<Item = usize>) -> Duration {
    let requests: usize = files.into_iter().map(|files| 1 + files / PAGE_FILES).sum();
    every.saturating_mul(u32::try_from(2 + requests).unwrap_or(u32::MAX)).min(CHECK_PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_files_or_shards_lengthen_the_pause_up_to_an_hour() {
        let seconds = |files: Vec<usize>| check_pause(Duration::from_secs(10), files).as_secs();
        assert_eq!(seconds(vec![5]), 30);
        assert_eq!(seconds(vec![60_480]), 630);
        assert_eq!(seconds(vec![5; 100]), 1_020);
        assert_eq!(seconds(vec![60_480; 100]), 3_600);
    }
}
