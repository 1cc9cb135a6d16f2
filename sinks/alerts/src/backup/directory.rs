//! Scheduled backups to a directory. The file names carry the schedule across restarts.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use platbook_server::blocking::blocking;
use tempfile::NamedTempFile;

use super::format;
use crate::app::App;
use crate::database;

const RETRY_DELAY: Duration = Duration::from_secs(60);
/// The prefix of an unfinished scheduled backup.
const PARTIAL: &str = ".alerts-partial-";

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ScheduleArgs {
    /// Directory for scheduled backups of saved searches and accounts; use a different disk
    #[arg(long, value_name = "DIR", env = "PLATBOOK_ALERTS_BACKUP_DIR")]
    backup_dir: Option<PathBuf>,
    /// Time between scheduled backups
    #[arg(long, value_name = "SECONDS", env = "PLATBOOK_ALERTS_BACKUP_INTERVAL")]
    #[arg(default_value_t = 3_600, value_parser = clap::value_parser!(u32).range(1..))]
    backup_interval: u32,
    /// Number of scheduled backups to keep
    #[arg(long, value_name = "N", env = "PLATBOOK_ALERTS_BACKUP_KEEP")]
    #[arg(default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..))]
    backup_keep: u16,
}

impl ScheduleArgs {
    /// Creates the directory. Fails if it has backups of a database that is now missing, because
    /// backups of an empty database would replace them.
    pub(crate) fn prepare(&self, has_data: bool, problem: &str, flag: &str) -> anyhow::Result<()> {
        let Some(dir) = &self.backup_dir else { return Ok(()) };
        let backups = fs::create_dir_all(dir).and_then(|()| list(dir));
        let dir = dir.display();
        let backups = backups.with_context(|| format!("cannot use the backup directory {dir}"))?;
        ensure!(
            backups.is_empty() || has_data,
            "{problem}, but {dir} has backups; run `platbook alerts restore --from {dir}` \
             with the same {flag}, or choose another --backup-dir to start without saved searches"
        );
        Ok(())
    }

    /// Writes backups until the future is dropped. Failures are logged and retried.
    pub(crate) async fn run(self, app: Arc<App>) -> database::Result<()> {
        let Some(dir) = &self.backup_dir else { return Ok(()) };
        let interval = Duration::from_secs(self.backup_interval.into());
        loop {
            let attempt = self.back_up_if_due(&app, dir, interval).await;
            let delay = attempt.inspect(|_| app.backup_error.clear()).unwrap_or_else(|error| {
                let error = format!("{error:#}");
                tracing::error!(error, dir = %dir.display(), "scheduled backup failed; retrying");
                app.backup_failures.add(1);
                app.backup_error.set(&error);
                RETRY_DELAY.min(interval)
            });
            tokio::time::sleep(delay).await;
        }
    }

    /// Returns the time until the next backup.
    async fn back_up_if_due(
        &self,
        app: &Arc<App>,
        dir: &Path,
        interval: Duration,
    ) -> anyhow::Result<Duration> {
        let path = dir.to_path_buf();
        let existing = blocking(move || list(&path)).await??;
        let last = existing.last().map_or(0, |(at, _)| *at);
        let now = app.clock.wall().0;
        app.last_backup.set((last / 1_000) as i64);
        if let Some(age) = now.checked_sub(last)
            && let Some(remaining) = interval.checked_sub(Duration::from_millis(age))
        {
            return Ok(remaining);
        }
        let dir = dir.to_path_buf();
        let expired = (existing.len() + 1).saturating_sub(self.backup_keep.into());
        let source = app.clone();
        let back_up = move || -> database::Result<()> {
            remove_partial(&dir)?;
            let mut file = NamedTempFile::with_prefix_in(PARTIAL, &dir)?;
            format::write(&source.database, now, &mut file)?;
            // Names increase even if the clock has been set back.
            publish(file, &dir.join(format!("alerts-{}.ndjson", now.max(last + 1))))?;
            Ok(existing[..expired].iter().try_for_each(|(_, path)| fs::remove_file(path))?)
        };
        tokio::task::spawn_blocking(back_up).await??;
        app.last_backup.set((now / 1_000) as i64);
        Ok(interval)
    }
}

/// Returns the scheduled backups with their times, oldest first.
pub(super) fn list(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let time = |name: &str| {
        let digits = name.strip_prefix("alerts-")?.strip_suffix(".ndjson")?;
        // A manual backup such as `alerts-20260131.ndjson` must not expire.
        digits.parse::<u64>().ok().filter(|_| digits.len() == 13)
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        found.extend(entry.file_name().to_str().and_then(time).map(|at| (at, entry.path())));
    }
    found.sort();
    Ok(found)
}

fn remove_partial(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PARTIAL) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

pub(super) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Renames a finished file durably. It remains readable only by its owner.
pub(super) fn publish(file: NamedTempFile, path: &Path) -> io::Result<()> {
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(parent(path))?.sync_all()
}
