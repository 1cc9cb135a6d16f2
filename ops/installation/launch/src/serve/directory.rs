//! The data directory, which one server at a time may use.
//!
//! | Path | Content |
//! |---|---|
//! | `serve.toml` | The settings |
//! | `ca/` | The internal CA and the session key |
//! | `backup.json` | The backup's generation and the recovery key |
//! | `release.json`, `rollback/` | The first defaults, and the progress and undoing of upgrades |
//! | `ports.json` | The internal ports |
//! | `node/`, `search/`, ... | The data of each service |
//! | `run/` | Certificates and configuration files, which every start regenerates |
//! | `logs/` | The output of each process |
//! | `serve.lock` | Locked by the running server. The kernel releases it, so it is never stale |

use std::fs::{self, File, Permissions, TryLockError};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep};

use super::settings;
use crate::certs::files;

const LOCK: &str = "serve.lock";
/// Covers a killed predecessor that has yet to exit, and a command that tests the lock.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(2);
const LOCK_INTERVAL: Duration = Duration::from_millis(50);

/// A locked data directory.
pub(super) struct Directory {
    path: PathBuf,
    _lock: File,
}

impl Directory {
    /// Creates the directory if necessary, makes it private and locks it.
    pub(super) async fn lock(path: &Path) -> Result<Directory> {
        Directory::try_lock(path).await.with_context(|| format!("cannot use {}", path.display()))
    }

    async fn try_lock(path: &Path) -> Result<Directory> {
        fs::create_dir_all(path)?;
        let path = path.canonicalize()?;
        ensure!(path.to_str().is_some(), "the path is not UTF-8");
        ensure!(is_ours_or_unused(&path)?, "it holds other data; give --data a new directory");
        // After one start as root, the owner could no longer read its own files.
        let owner = path.metadata()?.uid();
        ensure!(
            tempfile::tempfile_in(&path)?.metadata()?.uid() == owner,
            "it belongs to another user; run this command with `sudo -u '#{owner}'`"
        );
        fs::set_permissions(&path, Permissions::from_mode(0o700))?;
        let lock = File::create(path.join(LOCK))?;
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        loop {
            match lock.try_lock() {
                Ok(()) => return Ok(Directory { path, _lock: lock }),
                Err(TryLockError::Error(error)) => return Err(error.into()),
                Err(TryLockError::WouldBlock) => sleep(LOCK_INTERVAL).await,
            }
            ensure!(Instant::now() < deadline, "another server is running there; stop it first");
        }
    }

    /// Returns the absolute path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

/// Tolerates plain files, such as a mapping, and the root of a new file system.
fn is_ours_or_unused(dir: &Path) -> Result<bool> {
    let mut entries = fs::read_dir(dir)?.flatten();
    Ok([LOCK, settings::FILE].iter().any(|name| dir.join(name).exists())
        || entries.all(|entry| !entry.path().is_dir() || entry.file_name() == "lost+found"))
}

/// Returns whether a server is running in `dir`.
pub(super) fn is_locked(dir: &Path) -> bool {
    crate::announcement::is_locked(&dir.join(LOCK))
}

/// Replaces a private file durably. An unchanged file is left alone, so that a server with a full
/// disk still starts.
pub(super) fn write(dir: &Path, name: &str, text: &str) -> Result<()> {
    if fs::read(dir.join(name)).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    files::replace(dir, &[(name, text.as_bytes(), 0o600)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_directory_in_use_or_with_other_data_is_refused() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("data");
        let refusal = async |dir| format!("{:#}", Directory::lock(dir).await.err().unwrap());
        let _held = Directory::lock(&dir).await.unwrap();
        assert!(is_locked(&dir));
        assert!(refusal(dir.as_path()).await.contains("another server"));
        assert!(refusal(parent.path()).await.contains("other data"));
    }
}
