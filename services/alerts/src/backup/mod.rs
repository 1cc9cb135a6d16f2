//! The commands that back up and restore saved searches and accounts.
//!
//! A backup omits the position in the change stream and all queued work. A restored service starts
//! at the present, so it repeats no email and works with any cluster. A restore replays the
//! [`withdrawals`] that came after its backup.

mod copier;
mod destination;
mod directory;
pub(crate) mod format;
pub(crate) mod schedule;
pub(crate) mod withdrawals;

use std::fs::File;
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use platbook_client::ClientFlags;
use platbook_http::SecretUrl;
use platbook_program::output;
use platbook_runtime::Remote;
use tempfile::NamedTempFile;

use self::destination::Destination;
use self::withdrawals::files;
use self::withdrawals::replay::Replay;
use crate::database;
use crate::database::records::Record;
use crate::embedded::{DATABASE_FILE, State, records};
use crate::postgres::Postgres;

/// The time limit for the response headers and for each read.
const TIMEOUT: Duration = Duration::from_secs(30);
const PROBLEM_BYTES_MAX: usize = 64 << 10;

/// The flags of `platbook alerts backup`.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// URL of the running alerts service
    #[arg(long, value_name = "URL", env = "PLATBOOK_ALERTS", hide_env_values = true)]
    #[arg(default_value = "http://127.0.0.1:8082")]
    alerts: SecretUrl,
    /// File to write; an existing file is replaced once the new backup is verified
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    #[command(flatten)]
    client: ClientFlags,
}

/// The flags of `platbook alerts restore`.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// Backup file, or a --backup-dir whose newest backup is restored
    #[arg(long, value_name = "PATH")]
    from: PathBuf,
    /// The service's --backup-dir, if --from is elsewhere; what users and administrators withdrew
    /// after the backup is read from both
    #[arg(long, value_name = "DIR", env = "PLATBOOK_ALERTS_BACKUP_DIR")]
    backup_dir: Option<PathBuf>,
    /// Data directory of the stopped service; must not contain saved searches or accounts
    #[arg(long, value_name = "DIR", env = "PLATBOOK_ALERTS_DATA")]
    #[arg(default_value = "platbook-alerts")]
    data: PathBuf,
    /// PostgreSQL database to fill instead of --data; the same conditions apply
    #[arg(long, value_name = "URL", env = "PLATBOOK_DATABASE")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    database: Option<SecretUrl>,
}

/// Downloads and verifies a backup.
///
/// # Errors
///
/// Fails if the download is refused or incomplete, or the file cannot be written.
pub async fn backup(args: BackupArgs) -> anyhow::Result<()> {
    let to = args.to.display();
    let counts = download(&args).await.with_context(|| format!("cannot back up to {to}"))?;
    output::line(&format!("wrote {to} ({counts})"))
}

async fn download(args: &BackupArgs) -> anyhow::Result<format::Counts> {
    ensure!(args.to.is_file() || !args.to.exists(), "--to must name a regular file");
    let mut file = NamedTempFile::new_in(directory::parent(&args.to))?;
    let remote = Remote::new(&args.alerts, &args.client)?;
    let request = remote.request(Method::GET, "/v1/backup").await?.body(String::new())?;
    let (head, mut body) = remote.http.stream(request, TIMEOUT, TIMEOUT).await?.into_parts();
    if head.status != StatusCode::OK {
        let problem = Limited::new(body, PROBLEM_BYTES_MAX).collect().await.unwrap_or_default();
        return Err(remote.error(head.status, &problem.to_bytes()));
    }
    while let Some(frame) = body.frame().await {
        file.write_all(&frame?.into_data().unwrap_or_default())?;
    }
    let counts = format::read(file.reopen()?, |_| Ok(()))?;
    directory::publish(file, &args.to)?;
    Ok(counts)
}

/// Creates a database from a backup. The database appears only when it is complete.
///
/// # Errors
///
/// Fails if the backup or the record of withdrawals cannot be read, or if an existing database is
/// open or contains user data.
pub async fn restore(args: RestoreArgs) -> anyhow::Result<()> {
    let RestoreArgs { from, backup_dir, data, database } = args;
    let records = record_locations(&from, backup_dir);
    let (from, file) = tokio::task::spawn_blocking(move || open(from)).await??;
    let input = Input::new(file, &records).await;
    let input = input.with_context(|| format!("cannot restore {}", from.display()))?;
    let (target, counts) = match database {
        Some(url) => ("PostgreSQL".to_string(), import_postgres(input, &url).await),
        None => (data.display().to_string(), import(input, &data).await),
    };
    let subject = format!("{} into {target}", from.display());
    let counts = counts.with_context(|| format!("cannot restore {subject}"))?;
    output::line(&format!("restored {subject} ({counts})"))
}

/// Returns the locations that may have withdrawals for the backup `from`.
fn record_locations(from: &Path, backup_dir: Option<PathBuf>) -> Vec<PathBuf> {
    let mut copies = Some(from);
    if from.is_file() {
        copies = Some(directory::parent(from));
        // Any other directory, such as a home directory, need not be readable.
        copies.take_if(|dir| {
            files::generations_around(dir).is_none() && !dir.join(files::FOLDER).exists()
        });
    }
    let all = copies.into_iter().chain(backup_dir.as_deref());
    let mut all: Vec<_> =
        all.map(|it| files::generations_around(it).unwrap_or(it).into()).collect();
    all.dedup();
    all
}

/// A backup, and the withdrawals that came after it.
struct Input {
    file: File,
    replay: Replay,
}

impl Input {
    async fn new(mut file: File, records: &[PathBuf]) -> anyhow::Result<Input> {
        let mut replay = Replay::new(format::time(&file)?);
        file.rewind()?;
        if records.is_empty() {
            tracing::warn!(
                "no withdrawals are recorded beside this file, so later unsubscriptions, \
                 deletions and revocations are undone; pass the service's --backup-dir"
            );
        }
        for location in records {
            let failed = || {
                format!(
                    "cannot read the withdrawals in {}; mount it, or create it empty if it is lost",
                    location.display()
                )
            };
            replay.extend(files::read(location, replay.since()).await.with_context(failed)?);
        }
        Ok(Input { file, replay })
    }

    /// Visits and counts the records that were not withdrawn.
    fn read(
        mut self,
        mut visit: impl FnMut(Record) -> database::Result<()>,
    ) -> anyhow::Result<format::Counts> {
        let mut counts = format::Counts::default();
        format::read(self.file, |record| {
            let Some(record) = self.replay.apply(record) else { return Ok(()) };
            counts.add(&record);
            visit(record)
        })?;
        Ok(counts)
    }
}

/// Opens the file, or the newest one of a `--backup-dir`. Also returns its path.
fn open(from: PathBuf) -> anyhow::Result<(PathBuf, File)> {
    let failed = || format!("cannot restore {}", from.display());
    let destination = Destination::open(&from)?;
    if matches!(destination, Destination::Directory(_)) && !from.is_dir() {
        return Ok((from.clone(), File::open(&from).with_context(failed)?));
    }
    let newest = destination.list().with_context(failed)?.pop();
    let empty = || format!("{} has no scheduled backup; name a backup file", from.display());
    let newest = newest.with_context(empty)?;
    Ok((from.join(newest.name()), destination.read(newest).with_context(failed)?))
}

async fn import_postgres(mut input: Input, url: &SecretUrl) -> anyhow::Result<format::Counts> {
    // Verifying the file first reports corruption as such, instead of as a violated constraint.
    format::read(&input.file, |_| Ok(()))?;
    input.file.rewind()?;
    let postgres = Postgres::new(url, 1)?;
    let mut import = postgres.import().await?;
    let load = move || {
        let counts = input.read(|record| import.add_record(record))?;
        import.commit()?;
        anyhow::Ok(counts)
    };
    tokio::task::spawn_blocking(load).await?
}

async fn import(input: Input, data: &Path) -> anyhow::Result<format::Counts> {
    std::fs::create_dir_all(data)?;
    let path = data.join(DATABASE_FILE);
    // Holding the lock on an existing database keeps the service from starting meanwhile.
    let existing = path.exists().then(|| State::open(&path)).transpose();
    let existing = existing.context("stop the service, or choose a new --data directory")?;
    if let Some(state) = &existing {
        let has_users = state.read(records::has_users).await?;
        ensure!(!has_users, "the database already has user data; choose a new --data directory");
    }
    let file = NamedTempFile::new_in(data)?;
    let load = move |write: &redb::WriteTransaction| {
        let mut search = None;
        Ok(input.read(|record| records::import(write, record, &mut search)))
    };
    let counts = State::open(file.path())?.write(load).await??;
    ensure!(existing.is_some() || !path.exists(), "the service started meanwhile; stop it");
    directory::publish(file, &path)?;
    Ok(counts)
}
