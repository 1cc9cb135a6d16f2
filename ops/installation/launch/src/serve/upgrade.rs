//! Does the steps of an upgrade when a new release starts in the directory.
//!
//! The order of the start already puts the store before the services. What remains is a copy of
//! the alerts database, which the service may migrate, and the [`STEPS`]. The store's format level
//! is left to the administrator, because raising it prevents a rollback.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use platbook_program::output;
use platbook_protocol::level::Level;
use platbook_server::Clock;
use serde::{Deserialize, Serialize};

use super::directory;
use super::server::{Server, stdout_of};
use crate::certs::files;

pub(super) const FILE: &str = "release.json";
/// The commands that docs/releases asks for once the services run. A directory records how
/// many it has had, so a release may only append. Each must be safe to repeat.
const STEPS: [&[&str]; 2] = [
    // Version 0.4.0.
    &["warehouse", "rebuild"],
    &["cluster", "republish", "--all"],
];
/// The directory with the copies of the alerts database.
const COPIES: &str = "rollback";
/// A copy has the accounts and emails that were deleted since, so it must not last for ever.
const COPY_LIFETIME: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60 * 60);
const RETRY_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// A step can cost as much as a reload.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// A week of replaced files can outgrow the disk of one server.
pub const DERIVED_RETENTION_HOURS: u32 = 24;

#[derive(Serialize, Deserialize)]
struct Record {
    /// The release that last started the services.
    release: String,
    steps_done: usize,
    /// The default of the warehouse's setting. A server that an earlier release created has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    derived_retention_hours: Option<u32>,
}

impl Record {
    fn read(dir: &Path) -> Result<Option<Record>> {
        let path = dir.join(FILE);
        let text = path.try_exists()?.then(|| files::read(&path)).transpose()?;
        let record = text.map(|text| serde_json::from_str(&text)).transpose();
        record.with_context(|| format!("cannot parse {}", path.display()))
    }

    /// Returns the directory's record, or the one that it starts with.
    fn of(dir: &Path, release: &str, is_new: bool) -> Result<Record> {
        Ok(Record::read(dir)?.unwrap_or(Record {
            release: if is_new { release } else { "unknown" }.to_string(),
            steps_done: if is_new { STEPS.len() } else { 0 },
            derived_retention_hours: is_new.then_some(DERIVED_RETENTION_HOURS),
        }))
    }

    fn write(&self, dir: &Path) -> Result<()> {
        directory::write(dir, FILE, &serde_json::to_string(self)?)
    }
}

/// Returns the retention of the derived tables with which the server was created, if any.
pub(super) fn derived_retention_hours(
    dir: &Path,
    release: &str,
    is_new: bool,
) -> Result<Option<u32>> {
    Ok(Record::of(dir, release, is_new)?.derived_retention_hours)
}

/// Does what must precede the start of any process.
pub(super) fn begin(server: &Server, release: &str) -> Result<()> {
    match switch(&server.installation.dir, release, server.is_new)? {
        Some(previous) => output::line(&format!("Changing from release {previous} to {release}.")),
        None => Ok(()),
    }
}

/// Records `release` as the directory's, and returns the previous one if that differs.
fn switch(dir: &Path, release: &str, is_new: bool) -> Result<Option<String>> {
    let previous = Record::of(dir, release, is_new)?;
    let has_changed = previous.release != release;
    if has_changed {
        keep_users(dir, &previous.release, release).context("cannot prepare for a rollback")?;
    }
    // After a rollback, the steps of the later release are due again.
    let steps_done = previous.steps_done.min(STEPS.len());
    Record { release: release.to_string(), steps_done, ..previous }.write(dir)?;
    Ok(has_changed.then_some(previous.release))
}

/// Copies the alerts database as the `previous` release has left it.
fn keep_users(dir: &Path, previous: &str, release: &str) -> Result<()> {
    let database = dir.join("alerts/alerts.redb");
    if !database.try_exists()? {
        return Ok(());
    }
    let copies = dir.join(COPIES);
    let path = |release: &str| copies.join(format!("alerts-{release}.redb"));
    fs::create_dir_all(&copies)?;
    fs::copy(database, path(previous))?;
    File::open(path(previous))?.sync_all()?;
    for entry in fs::read_dir(&copies)? {
        // If this start is itself a rollback, the administrator may still need its own copy.
        let older = entry?.path();
        if older != path(previous) && older != path(release) {
            fs::remove_file(older)?;
        }
    }
    Ok(File::open(copies)?.sync_all()?)
}

/// Deletes each copy of the alerts database once it has expired, until the future is dropped.
pub(super) async fn keep_expiring_copies(server: &Server) {
    loop {
        let now = Duration::from_millis(Clock::system().wall().0);
        if let Err(error) = expire_copies(&server.installation.dir, now) {
            tracing::warn!(error = format!("{error:#}"), "cannot delete the copy for a rollback");
        }
        tokio::time::sleep(EXPIRY_INTERVAL).await;
    }
}

/// `now` is the time since the Unix epoch.
fn expire_copies(dir: &Path, now: Duration) -> Result<()> {
    let copies = dir.join(COPIES);
    if !copies.try_exists()? {
        return Ok(());
    }
    for entry in fs::read_dir(copies)? {
        let entry = entry?;
        if entry.metadata()?.modified()? + COPY_LIFETIME < UNIX_EPOCH + now {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Does the remaining steps while the server serves.
pub(super) async fn finish(server: &Server) {
    let mut pause = RETRY_INTERVAL_MIN;
    while let Err(error) = try_finish(server).await {
        tracing::warn!(error = format!("{error:#}"), "a step of the upgrade failed; retrying");
        tokio::time::sleep(pause).await;
        pause = RETRY_INTERVAL_MAX.min(pause * 4);
    }
}

async fn try_finish(server: &Server) -> Result<()> {
    let mut record =
        Record::read(&server.installation.dir)?.context("the release is not recorded")?;
    while let Some(words) = STEPS.get(record.steps_done) {
        stdout_of(server.command(words)).await?;
        record.steps_done += 1;
        record.write(&server.installation.dir)?;
        output::line(&format!("Upgrade step done: {}", words.join(" ")))?;
    }
    let status = server.client()?.connect()?.admin().cluster_status().await?;
    if status.format < Level::NEWEST.0 {
        output::line(
            "You can still roll back. To enable the new format, which ends that, run \
             `platbook cluster finish-upgrade`.",
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_server_keeps_replaced_derived_files_for_one_day() {
        let after_restart = |record: Option<&str>, is_new| {
            let dir = tempfile::tempdir().unwrap();
            record.into_iter().for_each(|text| fs::write(dir.path().join(FILE), text).unwrap());
            let first = derived_retention_hours(dir.path(), "2", is_new).unwrap();
            switch(dir.path(), "2", is_new).unwrap();
            assert_eq!(derived_retention_hours(dir.path(), "2", false).unwrap(), first);
            first
        };
        let earlier = Some(r#"{"release":"1","steps_done":2}"#);
        assert_eq!(after_restart(None, true), Some(24));
        assert_eq!(after_restart(None, false), None);
        assert_eq!(after_restart(earlier, false), None);
        // A restore brings the record into a directory without a store.
        assert_eq!(after_restart(earlier, true), None);
    }

    #[test]
    fn the_database_of_the_previous_release_is_deleted_after_thirty_days() {
        let dir = tempfile::tempdir().unwrap();
        expire_copies(dir.path(), COPY_LIFETIME).unwrap();
        fs::create_dir(dir.path().join(COPIES)).unwrap();
        let copy = dir.path().join("rollback/alerts-1.redb");
        File::create(&copy).unwrap().set_modified(UNIX_EPOCH).unwrap();
        for (days, is_kept) in [(29, true), (31, false)] {
            expire_copies(dir.path(), Duration::from_secs(days * 24 * 60 * 60)).unwrap();
            assert_eq!(copy.exists(), is_kept);
        }
    }

    #[test]
    fn the_database_of_the_previous_release_outlasts_restarts_and_a_rollback() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        fs::create_dir(dir.join("alerts")).unwrap();
        let start = |release: &str, is_new| {
            let previous = switch(dir, release, is_new).unwrap();
            fs::write(dir.join("alerts/alerts.redb"), release).unwrap();
            previous
        };
        let copy = || fs::read_to_string(dir.join("rollback/alerts-1.redb")).ok();
        assert_eq!(start("1", true), None);
        assert_eq!(start("2", false).as_deref(), Some("1"));
        assert_eq!(start("2", false), None);
        fs::write(dir.join(FILE), r#"{"release":"2","steps_done":99}"#).unwrap();
        start("1", false);
        assert_eq!(copy().as_deref(), Some("1"));
        assert_eq!(Record::read(dir).unwrap().unwrap().steps_done, STEPS.len());
        start("2", false);
        start("3", false);
        assert_eq!(copy(), None);
    }
}
