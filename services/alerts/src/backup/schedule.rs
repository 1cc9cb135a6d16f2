//! Runs the scheduled backups, and reports up to when users' data can be restored.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use platbook_runtime::Restorable;
use platbook_server::blocking::blocking;
use platbook_server::metrics::Page;

use super::copier::Copier;
use super::destination::Destination;
use super::withdrawals::Recorder;
use crate::app::App;
use crate::backend::Database;
use crate::database;

/// The pause between rounds. Two rounds of this length still fit into [`EMBEDDED_AGE_MAX`].
const PAUSE: Duration = Duration::from_secs(20);
const EMBEDDED_AGE_MAX: Duration = Duration::from_secs(60);
/// How long a backup of PostgreSQL may take before it is overdue.
const POSTGRES_GRACE: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ScheduleArgs {
    /// Location for scheduled backups of saved searches and accounts: a directory on a different
    /// disk, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "DIR", env = "PLATBOOK_ALERTS_BACKUP_DIR")]
    backup_dir: Option<PathBuf>,
    /// Time between the scheduled backups that are kept. Without --database, one more copy is at
    /// most a minute old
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
    pub(crate) async fn prepare(
        &self,
        has_data: bool,
        problem: &str,
        flag: &str,
    ) -> anyhow::Result<()> {
        let Some(dir) = &self.backup_dir else { return Ok(()) };
        let path = dir.clone();
        let list = move || {
            let to = Destination::open(&path)?;
            if let Err(error) = to.check_mount() {
                // Users can sign in meanwhile, and each round reports the error.
                return if has_data { Ok(Vec::new()) } else { Err(error) };
            }
            match &to {
                Destination::Directory(dir) => fs::create_dir_all(dir)?,
                // An outage of the bucket must not keep users from signing in.
                Destination::Bucket(_) if has_data => return Ok(Vec::new()),
                Destination::Bucket(_) => {}
            }
            to.list()
        };
        let backups = blocking(list).await?;
        let dir = dir.display();
        let backups = backups.with_context(|| format!("cannot use the backup directory {dir}"))?;
        ensure!(
            backups.is_empty() || has_data,
            "{problem}, but {dir} has backups; run `platbook alerts restore --from {dir}` \
             with the same {flag}, or choose another --backup-dir to start without saved searches"
        );
        Ok(())
    }

    /// Returns the writer of the record of withdrawals, if there are backups.
    pub(crate) fn recorder(&self) -> anyhow::Result<Option<Recorder>> {
        self.backup_dir.as_deref().map(Recorder::open).transpose()
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(self.backup_interval.into())
    }

    /// Writes backups until the future is dropped. Failures are logged and retried.
    pub(crate) async fn run(self, app: Arc<App>) -> database::Result<()> {
        let Some(dir) = &self.backup_dir else { return Ok(()) };
        let to = Destination::open(dir).map_err(std::io::Error::other)?;
        let mut copier = Copier::new(to, self.interval(), self.backup_keep.into());
        app.restorable.send_replace(Restorable::Unconfirmed(None));
        loop {
            let app = app.clone();
            let dir = dir.clone();
            let round = move || {
                run_round(&mut copier, &dir, &app);
                copier
            };
            copier = blocking(round).await?;
            tokio::time::sleep(PAUSE.min(self.interval())).await;
        }
    }
}

fn run_round(copier: &mut Copier, dir: &Path, app: &App) {
    match copier.round(&app.database, app.clock.wall(), Instant::now()) {
        Ok(()) => app.backup_error.clear(),
        Err(error) => {
            let error = format!("{error:#}");
            let dir = dir.display();
            tracing::error!(error, %dir, "scheduled backup failed; retrying");
            app.backup_failures.add(1);
            app.backup_error.set(&format!("{dir}: {error}"));
        }
    }
    app.last_backup.set((copier.scheduled_at / 1_000) as i64);
    app.restorable
        .send_replace(copier.until.map_or(Restorable::Unconfirmed(None), Restorable::Until));
}

/// Writes the state of the copy. Its age is computed here, so it grows while a round hangs.
pub(crate) fn write_metrics(app: &App, page: &mut Page) {
    let is_embedded = matches!(app.database, Database::Embedded(_));
    let state = match app.backups.backup_dir {
        None if is_embedded => Restorable::Absent,
        Some(_) if app.is_leader.get() == 1 => app.restorable.borrow().clone(),
        // The leader reports, or else PostgreSQL may have backups of its own.
        _ => Restorable::Delegated,
    };
    let age_max =
        if is_embedded { EMBEDDED_AGE_MAX } else { app.backups.interval() + POSTGRES_GRACE };
    let oldest = app.clock.wall().0.saturating_sub(age_max.as_millis() as u64);
    let is_overdue = matches!(state, Restorable::Until(until) if until.0 < oldest);
    page.put("platbook_alerts_backup_overdue", u8::from(is_overdue));
    state.write_metrics(page, "users");
}
