//! The record of withdrawals, which keeps a restore from reviving what was ended after the backup.
//!
//! A user unsubscribes at 09:30, and the disk is lost before the copy of 10:00. The request has
//! changed the database and then written one small file beside the copies, and was answered only
//! after that. Restoring the copy of 09:00 [replays](replay) the [`files`] that are newer.
//!
//! A withdrawal only ever takes something away, so the order of the replay does not matter, and the
//! records of several servers can be combined. Variant and field names are stored.

pub(super) mod files;
pub(super) mod replay;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use platbook_api::ApiError;
use platbook_protocol::problem::Code;
use platbook_server::blocking::blocking;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::destination::Destination;
use crate::app::App;
use crate::users::roster::Remaining;

/// How long a request waits for the backup. The console waits twice as long for the request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A write to a hung mount keeps its thread, also after the request has ended.
const WRITES_MAX: usize = 64;

/// A hash of what identifies something. The record is never pruned, so it must not keep the name of
/// a deleted user.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
pub(crate) struct Id(String);

impl Id {
    fn of(parts: &[&str]) -> Id {
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part.as_bytes());
        }
        Id(hasher.finalize().to_hex()[..32].to_string())
    }
}

/// A change that a restore must not undo.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Withdrawal {
    Deleted(Id),
    Unsubscribed(Id),
    Paused(Id),
    /// A key was revoked, or a member removed or demoted. It states what is left instead of what
    /// has changed, so that a repeated request records the same.
    Roster(Remaining),
}

impl Withdrawal {
    pub(crate) fn user(user: &str) -> Withdrawal {
        Withdrawal::Deleted(Id::of(&["user", user]))
    }

    pub(crate) fn search(user: &str, name: &str) -> Withdrawal {
        Withdrawal::Deleted(Id::of(&["search", user, name]))
    }

    pub(crate) fn shared_link(user: &str, id: &str) -> Withdrawal {
        Withdrawal::Deleted(Id::of(&["link", user, id]))
    }

    /// Names the search as the user does, because its link changes with its address.
    pub(crate) fn subscription(user: &str, name: &str) -> Withdrawal {
        Withdrawal::Unsubscribed(Id::of(&[user, name]))
    }

    pub(crate) fn pause(user: &str, name: &str) -> Withdrawal {
        Withdrawal::Paused(Id::of(&[user, name]))
    }

    /// Records a change that the database has committed. Without `--backup-dir` it does nothing.
    ///
    /// # Errors
    ///
    /// Returns `outcome_unknown` unless the record is durable.
    pub(crate) async fn record(self, app: &App) -> Result<(), ApiError> {
        let Some(recorder) = &app.withdrawals else { return Ok(()) };
        // The time is read after the commit, so a copy that lacks the change has an earlier one.
        let write = recorder.write(Recorded { at: app.clock.wall().0, withdrawal: self });
        let written = tokio::time::timeout(TIMEOUT, write).await.context("the write timed out");
        written.flatten().map_err(|error| {
            tracing::error!(
                error = format!("{error:#}"),
                "cannot record a withdrawal in the backup"
            );
            let detail = "the change has taken effect, but has not reached the backup, so a \
                          restore could undo it; repeat it later";
            ApiError::new(Code::OutcomeUnknown, detail)
        })
    }
}

/// A withdrawal with its time in Unix milliseconds.
#[derive(Debug, PartialEq, Deserialize, Serialize)]
pub(super) struct Recorded {
    at: u64,
    withdrawal: Withdrawal,
}

/// Writes the record in `--backup-dir`.
pub(crate) struct Recorder {
    to: Destination,
    writes: Arc<Semaphore>,
}

impl Recorder {
    pub(super) fn open(location: &Path) -> anyhow::Result<Recorder> {
        Ok(Recorder {
            to: Destination::open(location)?,
            writes: Arc::new(Semaphore::new(WRITES_MAX)),
        })
    }

    async fn write(&self, recorded: Recorded) -> anyhow::Result<()> {
        let permit = self.writes.clone().acquire_owned().await?;
        let to = self.to.clone();
        let write = move || {
            let _permit = permit;
            files::write(&to, recorded)
        };
        blocking(write).await?
    }
}
