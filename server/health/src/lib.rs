//! Judges the health of an installation for `platbook doctor` and the console. Performs no I/O.
//!
//! The caller reads the statuses of the cluster and its groups, and the metrics of each
//! [`Process`]. The `check_*` functions turn them into [`Finding`]s, and a [`Diagnosis`] reduces
//! those to one [`Verdict`]. A [`CopyQuery`] judges one service's copy of one listing.

mod alarms;
mod backups;
mod causes;
mod cluster;
mod copies;
mod finding;
mod groups;
mod process;
mod recovery;
mod rules;
mod scrape;

pub use alarms::{alarms_file, alarms_table};
pub use backups::Backups;
pub use causes::merge_by_cause;
pub use cluster::{Quorum, ShardState, check_cluster};
pub use copies::{CopyQuery, Explained, ServiceCopy};
pub use finding::{Check, Diagnosis, Finding, Severity, Verdict};
pub use groups::check_groups;
pub use process::{Process, ScrapeError, check_process};
pub use recovery::advise_recovery;
pub use scrape::{READS, Scrape, WRITES};

/// The default limit on the lag of services, backups and groups, as in the alerting rules.
pub const LAG_SECONDS_MAX: u64 = 900;
