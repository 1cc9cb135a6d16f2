//! The files in `--backup-dir`. Their names carry the schedule across restarts.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Backup {
    /// The time in its name, in Unix milliseconds.
    pub(super) at: u64,
    pub(super) kind: Kind,
    pub(super) path: PathBuf,
}

impl Backup {
    pub(super) fn new(dir: &Path, at: u64, kind: Kind) -> Backup {
        Backup { at, kind, path: dir.join(format!("alerts-{at}{}", kind.suffix())) }
    }

    fn parse(path: PathBuf) -> Option<Backup> {
        let name = path.file_name()?.to_str()?.strip_prefix("alerts-")?;
        // A manual backup such as `alerts-20260131.ndjson` must not expire.
        let (digits, suffix) = name.split_at_checked(13)?;
        let kind = [Kind::Scheduled, Kind::Recent].into_iter().find(|it| it.suffix() == suffix)?;
        Some(Backup { at: digits.parse().ok()?, kind, path })
    }
}

/// Returns the backups that the service has written, oldest first.
pub(super) fn list(dir: &Path) -> io::Result<Vec<Backup>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        found.extend(Backup::parse(entry?.path()));
    }
    found.sort_by_key(|backup| backup.at);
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

/// Renames a finished file durably. It remains readable only by its owner.
pub(super) fn publish(file: NamedTempFile, path: &Path) -> io::Result<()> {
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(parent(path))?.sync_all()
}
