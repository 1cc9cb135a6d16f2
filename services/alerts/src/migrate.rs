//! The command that moves the embedded file's contents to PostgreSQL.
//!
//! Unlike a backup, a migration copies everything, including the stream position, all queues and
//! the values that keep sessions valid, so the service continues exactly where it stopped.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use platbook_http::SecretUrl;
use platbook_program::output;

use crate::database;
use crate::database::records::Row;
use crate::embedded::{self, DATABASE_FILE, MIGRATED, State, records};
use crate::postgres::{Import, Postgres};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The flags of `platbook alerts migrate`.
#[derive(Debug, clap::Args)]
pub struct MigrateArgs {
    /// Data directory of the stopped service
    #[arg(long, value_name = "DIR", env = "PLATBOOK_ALERTS_DATA")]
    #[arg(default_value = "platbook-alerts")]
    data: PathBuf,
    /// PostgreSQL database to fill; must not contain saved searches or accounts
    #[arg(long, value_name = "URL", env = "PLATBOOK_DATABASE")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    database: SecretUrl,
}

/// Copies the embedded file in one transaction, and marks it so that no service uses it again.
///
/// # Errors
///
/// Fails if either database is in use, if the destination contains user data, or if the file has
/// already been migrated.
pub async fn migrate(args: MigrateArgs) -> anyhow::Result<()> {
    let path = args.data.join(DATABASE_FILE);
    let subject = format!("{} to PostgreSQL", path.display());
    let migration = async {
        ensure!(path.is_file(), "the file does not exist; check --data");
        let state = State::open(&path).context("cannot open the file; stop the service first")?;
        let postgres = Postgres::new(&args.database, 1)?;
        let import = postgres.import().await?;
        ensure!(
            state.read(|read| embedded::metadata::<bool>(read, MIGRATED)).await?.is_none(),
            "the file was migrated before and is out of date; restore a backup of that database"
        );
        let source = state.clone();
        let summary = tokio::task::spawn_blocking(move || copy(&source, import)).await??;
        let marked =
            state.write(|write| embedded::set_metadata(write, MIGRATED, Some("true"))).await;
        marked.context("the copy is complete, but the file cannot be marked; remove it")?;
        anyhow::Ok(summary)
    };
    let summary = migration.await.with_context(|| format!("cannot migrate {subject}"))?;
    output::line(&format!("migrated {subject} ({summary}); start the service with --database"))
}

fn copy(state: &State, mut import: Import) -> database::Result<String> {
    let [mut rows, mut searches, mut accounts, mut emails, mut listings] = [0_u64; 5];
    let mut reported = Instant::now();
    records::rows(&state.begin_read()?, &mut |row| {
        rows += 1;
        searches += u64::from(matches!(row, Row::Search { .. }));
        accounts += u64::from(matches!(row, Row::Account(_)));
        emails += u64::from(matches!(row, Row::Email { .. }));
        listings += u64::from(matches!(row, Row::Profile { .. }));
        if reported.elapsed() >= PROGRESS_INTERVAL {
            tracing::info!(rows, "copying");
            reported = Instant::now();
        }
        import.add(row)
    })?;
    import.commit()?;
    Ok(format!(
        "searches: {searches}, accounts: {accounts}, queued emails: {emails}, listings: {listings}"
    ))
}
