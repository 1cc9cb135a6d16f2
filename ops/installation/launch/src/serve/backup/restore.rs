//! `platbook serve --restore`: rebuilds a server in an empty directory.
//!
//! [`prepare`] puts the configuration back before the settings are read, and [`load`] fills the
//! store and the alerts database before any service or source starts.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use platbook_parser::parse_time;
use platbook_program::output;
use serde::Deserialize;

use super::files::{self, Bundle};
use super::record::{self, GENERATION, Record, Restore};
use crate::serve::server::{Server, bare_command, stdout_of};
use crate::serve::settings::{self, InvalidSettings, Settings};

const CONFIGURATION: &str = "configuration";

/// The flags of a restore, which are not saved as settings.
#[derive(clap::Args, Debug)]
pub(in crate::serve) struct RestoreArgs {
    /// Rebuild a lost server in an empty --data from this location [default: that of --backup]
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", num_args = 0..=1)]
    #[arg(default_missing_value = "")]
    restore: Option<String>,
    /// File with the key that decrypts the settings and secrets, or `-` for standard input
    #[arg(long, value_name = "FILE", requires = "restore")]
    recovery_key: Option<PathBuf>,
    /// Restore the listings as of this time, such as 2026-12-17T09:00:00Z
    #[arg(long, value_name = "TIME", requires = "restore", value_parser = time)]
    restore_at: Option<String>,
    /// Parts to give up, because they are lost or damaged
    #[arg(long, value_name = "PART", requires = "restore", value_delimiter = ',')]
    #[arg(value_parser = [CONFIGURATION, "users", "history"])]
    restore_without: Vec<String>,
}

fn time(text: &str) -> Result<String, &'static str> {
    parse_time(text).map(|_| text.to_string()).ok_or("expected a time such as 2026-12-17T09:00:00Z")
}

/// The output of `platbook backup generation find`.
#[derive(Deserialize)]
struct Found {
    number: u32,
    until: String,
    missing: Vec<String>,
    configuration: Option<Bundle>,
}

/// Begins a restore if the flags ask for one. Returns the flags, with its default for `--backup`.
pub(in crate::serve) async fn prepare(
    dir: &Path,
    args: &RestoreArgs,
    flags: &Settings,
) -> Result<Settings> {
    let mut record = Record::read(dir)?;
    if let Some(given) = &args.restore {
        let location = Some(given).filter(|given| !given.is_empty()).or(flags.backup.as_ref());
        let location = location.context("--restore needs a location").context(InvalidSettings)?;
        let location = super::normalize(location, &std::env::current_dir()?);
        let begun = begin(dir, args, &location, &mut record).await;
        begun.with_context(|| format!("cannot restore {location}"))?;
    } else if record.restore.is_some() && record.claim.is_none() {
        bail!("a restore into {} was interrupted; repeat it with its flags", dir.display());
    }
    let mut flags = flags.clone();
    if let Some(restore) = record.restore {
        // The restored settings name the location as the lost server saw it.
        flags.backup.get_or_insert(record.claim.map_or(restore.location, |claim| claim.location));
    }
    Ok(flags)
}

async fn begin(dir: &Path, args: &RestoreArgs, given: &str, record: &mut Record) -> Result<()> {
    let named = given.rsplit_once(GENERATION).and_then(|(all, it)| Some((all, it.parse().ok()?)));
    let (location, number) = named.map_or((given, None), |(all, number)| (all, Some(number)));
    let at = args.restore_at.clone();
    let without = args.restore_without.clone();
    let mut restore = Restore { location: location.to_string(), number: 0, at, without };
    if let Some(begun) = record.restore.as_ref().filter(|_| record.claim.is_some()) {
        restore.number = number.unwrap_or(begun.number);
        // The new generation has already been filled accordingly.
        ensure!(
            restore.path() == begun.path() && restore.without == begun.without,
            "another restore has begun in {}; empty that directory to start again",
            dir.display()
        );
        record.restore = Some(restore);
        return record.write(dir);
    }
    let is_used = |name| dir.join(name).read_dir().is_ok_and(|mut files| files.next().is_some());
    ensure!(
        record.claim.is_none() && !["node", "alerts", super::TABLES].into_iter().any(is_used),
        "{} already has a server; start it without --restore, or give --data an empty directory",
        dir.display()
    );
    let mut command = bare_command(dir, &["backup", "generation", "find", location])?;
    command.args(number.map(|number| number.to_string()));
    record.key = None;
    if restore.includes(CONFIGURATION) {
        let lost =
            "pass --recovery-key FILE or, if the key is lost, --restore-without configuration";
        let key = record::read_key(args.recovery_key.as_ref().context(lost)?)?;
        command.env("PLATBOOK_GENERATION_KEY", record.key.insert(key));
    }
    let mut found: Found = serde_json::from_str(&stdout_of(command).await?)?;
    found.missing.extend(found.configuration.is_none().then(|| CONFIGURATION.to_string()));
    if let Some(part) = found.missing.iter().find(|part| restore.includes(part)) {
        bail!("the part `{part}` is missing; put it back, or pass --restore-without {part}");
    }
    restore.number = found.number;
    let path = restore.path();
    output::line(&format!("Restoring {path}, whose listings reach {}.", found.until))?;
    // The settings are unpacked last. They may since have been corrected for the new server.
    let is_unpacked = record.restore.replace(restore).is_some_and(|begun| begun.path() == path)
        && dir.join(settings::FILE).exists();
    record.write(dir)?;
    found.configuration.filter(|_| !is_unpacked).map_or(Ok(()), |it| files::unpack(it, dir))
}

/// Restores users' data and the listings, and backs those up to the new `generation`.
pub(super) async fn load(server: &Server, restore: &Restore, generation: &str) -> Result<()> {
    let run = async |words: &[&str]| stdout_of(server.command(words)).await;
    // The database appears only once it is complete.
    if restore.includes("users")
        && !server.installation.dir.join("alerts/alerts.redb").try_exists()?
    {
        let from = format!("--from={generation}/users");
        // Later generations may record keys, members and subscriptions that were withdrawn since.
        let record = format!("--backup-dir={}", restore.location);
        output::line(run(&["alerts", "restore", &from, &record, "--data=alerts"]).await?.trim())?;
    }
    let mut command = server.command(&["restore", "--resume", "--scratch-dir=."]);
    // The deadline covers the elections of a store that has only just started.
    command.args([format!("--from={}/listings", restore.path()), "--deadline-ms=60000".into()]);
    command.arg(format!("--memory-mib={}", server.settings.memory_mib() / 4));
    command.args(restore.at.iter().map(|at| format!("--at={at}")));
    command.args(restore.includes("history").then(|| format!("--forgotten={generation}/history")));
    output::line(stdout_of(command).await?.trim())?;
    // The new generation must be restorable from the moment at which it replaces the old one.
    let mut backup = server.command(&["backup", "--until-now"]);
    // As a server, this command ignores the `[client]` of the administrator's file.
    backup.arg(format!("--to={generation}/listings")).envs(server.client()?.env());
    stdout_of(backup).await?;
    output::line(&format!("Restored. The backup continues in {generation}."))
}

/// Returns whether the store may be partly filled, in which case its router is not ready.
pub(in crate::serve) fn is_under_way(dir: &Path) -> Result<bool> {
    Ok(Record::read(dir)?.restore.is_some())
}
