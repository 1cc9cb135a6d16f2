//! The files in `--backup-dir`. Their names carry the schedule across restarts.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use platbook_server::durable;
use tempfile::NamedTempFile;

/// The prefix of an unfinished backup.
pub(super) const PARTIAL: &str = ".alerts-partial-";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// One of the `--backup-keep` copies.
    Scheduled,
    /// A copy that the next one of either kind replaces.
    Recent,
}

impl Kind {
    fn suffix(self) -> &'static str {
        match self {
            Kind::Scheduled => ".ndjson",
            Kind::Recent => ".recent.ndjson",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Backup {
    /// The time in its name, in Unix milliseconds.
    pub(super) at: u64,
    pub(super) kind: Kind,
    pub(super) bytes: u64,
}

impl Backup {
    pub(super) fn name(&self) -> String {
        format!("alerts-{:013}{}", self.at, self.kind.suffix())
    }

    pub(super) fn parse(name: &str, bytes: u64) -> Option<Backup> {
        let name = name.strip_prefix("alerts-")?;
        // A manual backup such as `alerts-20260131.ndjson` must not expire.
        let (digits, suffix) = name.split_at_checked(13)?;
        let kind = [Kind::Scheduled, Kind::Recent].into_iter().find(|it| it.suffix() == suffix)?;
        Some(Backup { at: digits.parse().ok()?, kind, bytes })
    }
}

/// Returns the backups that the service has written.
pub(super) fn list(dir: &Path) -> io::Result<Vec<Backup>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if let Some(backup) = Backup::parse(&entry.file_name().to_string_lossy(), 0) {
            found.push(Backup { bytes: fs::metadata(entry.path())?.len(), ..backup });
        }
    }
    Ok(found)
}

pub(super) fn remove_partial(dir: &Path) -> io::Result<()> {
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

/// Writes the file `name` durably, with its folders. `dir` itself is not created, because it is
/// missing only if the backup is.
pub(super) fn put(dir: &Path, name: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut folder = dir.to_owned();
    for part in name.parent().into_iter().flatten() {
        folder.push(part);
        match fs::DirBuilder::new().mode(0o700).create(&folder) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            // The request that created it may not have synced it yet.
            _ => durable::sync_parent(&folder)?,
        }
    }
    let mut file = NamedTempFile::with_prefix_in(PARTIAL, folder)?;
    file.write_all(bytes)?;
    publish(file, &dir.join(name))
}

/// Renames a finished file durably. It remains readable only by its owner.
pub(super) fn publish(file: NamedTempFile, path: &Path) -> io::Result<()> {
    file.as_file().sync_all()?;
    file.persist(path)?;
    durable::sync_parent(path)
}
