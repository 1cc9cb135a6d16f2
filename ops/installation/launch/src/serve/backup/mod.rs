//! Keeps everything that cannot be rebuilt in the one location of `--backup`.
//!
//! The services write their own parts, into a *generation* of that location. [`begin`] claims one
//! at the first start, after a change of `--backup` and during a [`restore`], and [`finish`] puts
//! it into force before any service starts. The [`record`] lets a later start repeat either step.
//! Storage is reached through `platbook backup generation`, which describes the layout.

mod files;
mod record;
pub(super) mod restore;

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::json;
use toml::Table;

use self::record::{Claim, Record};
use super::server::{Server, bare_command, stdout_of};
use super::settings::InvalidSettings;
use super::{directory, trials};
use crate::setup::set;

/// Tells the backup service which files make up the configuration.
const PLAN: &str = "run/configuration.json";
/// The administrator's copy of the key. The server has its own, so this one can be moved away.
const KEY_FILE: &str = "recovery.key";
/// The history of a server without a backup.
const TABLES: &str = "warehouse";

/// Returns the location of the generation that the directory last wrote.
pub(super) fn generation(dir: &Path) -> Result<Option<String>> {
    Ok(Record::read(dir)?.claim.map(|claim| claim.path()))
}

pub(super) fn configure(server: &Server, tables: &mut Table) {
    let Some(generation) = &server.generation else { return };
    set(tables, &["backup", "to"], format!("{generation}/listings"));
    set(tables, &["backup", "configuration_plan"], server.installation.path(PLAN));
    set(tables, &["alerts", "backup_dir"], format!("{generation}/users"));
    set(tables, &["warehouse", "to"], format!("{generation}/history"));
    set(tables, &["warehouse", "off_host"], true);
}

/// Gives each location one spelling. A relative path starts at `base`.
fn normalize(location: &str, base: &Path) -> String {
    let location = location.strip_prefix("file://").unwrap_or(location);
    if location.contains("://") {
        return location.trim_end_matches('/').to_string();
    }
    base.join(location).components().collect::<std::path::PathBuf>().display().to_string()
}

/// Ensures that the server has a generation in `--backup`. Returns whether that is a new one.
pub(super) async fn begin(server: &mut Server) -> Result<bool> {
    let dir = &server.installation.dir;
    let mut record = Record::read(dir)?;
    let location = server.settings.backup.as_ref().map(|backup| normalize(backup, dir));
    check(server, location.as_deref()).context(InvalidSettings)?;
    let Some(location) = location else { return Ok(false) };
    if let Some(claim) = record.claim.as_ref().filter(|claim| claim.location == location) {
        check_mount(&claim.path(), &record.server)?;
        return Ok(false);
    }
    trials::backup(server, &location).await?;
    // The server's ID must be durable before the location knows it.
    record.write(dir)?;
    let claimed = claim(dir, &record, &location).await;
    let claim = claimed.with_context(|| format!("cannot back up to {location}"))?;
    if record.key.is_none() {
        // A key that is already there may be the only one for another backup.
        let key = record::read_key(&dir.join(KEY_FILE)).unwrap_or_else(|_| record::new_key());
        directory::write(dir, KEY_FILE, &format!("{key}\n"))?;
        record.key = Some(key);
    }
    server.generation = Some(claim.path());
    record.claim = Some(claim);
    record.write(dir)?;
    Ok(true)
}

/// Fails unless a directory is the server's real generation. Its existence proves nothing, because
/// it may have been created in an empty mount point.
fn check_mount(generation: &str, server: &str) -> Result<()> {
    const ADVICE: &str = "mount the backup, or see \"If the mount drops\" in docs/serve-backup.md";
    #[derive(serde::Deserialize)]
    struct State {
        server: String,
    }
    if generation.contains("://") {
        return Ok(());
    }
    let path = format!("{generation}/state");
    let state =
        std::fs::read(&path).map_err(|error| anyhow!("cannot read {path}: {error}; {ADVICE}"))?;
    // The operator may replace a deleted file with an empty one.
    let is_foreign = serde_json::from_slice(&state).is_ok_and(|it: State| it.server != server);
    ensure!(!is_foreign, "{generation} belongs to another server; {ADVICE}");
    Ok(())
}

/// Creates the directory of the history, because `sql` may open it before the warehouse has run.
fn create_history(dir: &Path, generation: Option<&str>) -> Result<()> {
    let path = match generation {
        Some(bucket) if bucket.contains("://") => return Ok(()),
        Some(generation) => Path::new(generation).join("history"),
        None => dir.join(TABLES),
    };
    if path.is_dir() {
        return Ok(());
    }
    // Its parents are not created, because they are missing only without the mount.
    std::fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))
}

fn check(server: &Server, location: Option<&str>) -> Result<()> {
    let Some(location) = location else {
        let refusal = |path| Err(anyhow!("the history is in {path}, so --backup must stay set"));
        return server.generation.as_ref().map_or(Ok(()), refusal);
    };
    let path = Path::new(location);
    ensure!(
        !path.starts_with(&server.installation.dir) || path.iter().any(|name| name == ".."),
        "--backup must be outside the data directory"
    );
    ensure!(
        server.key("alerts", "backup_dir").is_none(),
        "remove `backup_dir` from [alerts]: a restore looks for users' data in --backup"
    );
    Ok(())
}

/// Claims a generation, and copies the history and users' data into it.
async fn claim(dir: &Path, record: &Record, location: &str) -> Result<Claim> {
    let ordinal = record.claim.as_ref().map_or(0, |claim| claim.ordinal + 1).to_string();
    let words = ["backup", "generation", "begin", location, &record.server, &ordinal];
    let mut command = bare_command(dir, &words)?;
    if let Some(restore) = &record.restore {
        command.arg("--previous").arg(restore.path());
        command.args(restore.without.iter().map(|part| format!("--without={part}")));
        command.args((restore.location == location).then_some("--successor"));
    } else if let Some(previous) = &record.claim {
        command.arg("--previous").arg(previous.path());
    } else if dir.join(TABLES).try_exists()? {
        command.arg("--tables").arg(dir.join(TABLES));
    }
    let claim: Claim = serde_json::from_str(&stdout_of(command).await?)?;
    Ok(Claim { location: location.to_string(), ..claim })
}

/// Completes any restore, and a new generation. The store runs, but no service does.
pub(super) async fn finish(server: &Server) -> Result<()> {
    let dir = &server.installation.dir;
    let mut record = Record::read(dir)?;
    create_history(dir, server.generation.as_deref())?;
    let Some(claim) = &mut record.claim else { return Ok(()) };
    let files = files::select(dir, &server.file);
    let plan = json!({
        "generation": claim.path(), "key": record.key, "dir": dir, "files": files,
        "optional_files": [files::SAVED_MAPPINGS],
    });
    directory::write(&dir.join("run"), PLAN.trim_start_matches("run/"), &plan.to_string())?;
    if claim.is_finished {
        return Ok(());
    }
    if let Some(restore) = record.restore.take() {
        let loaded = restore::load(server, &restore, &claim.path()).await;
        loaded.context("the restore is unfinished, and the next start continues it")?;
    }
    stdout_of(bare_command(dir, &["backup", "generation", "finish", PLAN])?).await?;
    // The generation has a complete copy. These tables would keep listings that must be forgotten.
    if dir.join(TABLES).try_exists()? {
        std::fs::remove_dir_all(dir.join(TABLES)).context("cannot delete the copied history")?;
    }
    claim.is_finished = true;
    record.write(dir)
}

/// Returns what a lost disk would still destroy, as lines of the summary.
pub(super) fn gaps(server: &Server) -> String {
    let Some(generation) = &server.generation else { return String::new() };
    let mut gaps = Vec::new();
    if server.installation.dir.join(KEY_FILE).exists() {
        let key = server.installation.path(KEY_FILE);
        gaps.push(format!("a restore needs {key}; move that file off this server"));
    }
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    if device(Path::new(generation)) == device(&server.installation.dir) {
        gaps.push("the backup is on the same disk as the data".to_string());
    }
    let photos = server.processes.iter().filter_map(|one| one.keys.get("photos")?.as_str());
    for dir in photos.filter(|photos| !photos.starts_with("s3://")) {
        gaps.push(format!("the photos in {dir} are not part of the backup"));
    }
    gaps.iter().map(|gap| format!("  {gap}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_needs_the_state_of_its_own_generation() {
        let dir = tempfile::tempdir().unwrap();
        let is_accepted = || check_mount(dir.path().to_str().unwrap(), "a").is_ok();
        assert!(!is_accepted());
        for (state, expected) in
            [(r#"{"server":"a"}"#, true), (r#"{"server":"b"}"#, false), ("", true)]
        {
            std::fs::write(dir.path().join("state"), state).unwrap();
            assert_eq!(is_accepted(), expected, "{state}");
        }
    }

    #[test]
    fn the_history_gets_a_directory_unless_its_generation_has_vanished() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        for generation in [None, None, dir.to_str(), Some("s3://b/generation-1")] {
            create_history(dir, generation).unwrap();
        }
        assert!(dir.join(TABLES).is_dir() && dir.join("history").is_dir());
        assert!(create_history(dir, dir.join("vanished").to_str()).is_err());
    }
}
