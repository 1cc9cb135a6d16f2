//! Writes the files of a directory through partial files, and removes those that a crash has left.
//!
//! A file is written as `NAME#DIGITS`, which no listing shows, and then gets its name. Its writer
//! holds a lock on it from before the first byte until then. The kernel releases that lock when the
//! process dies, so a partial file with content and without a lock has been abandoned.
//!
//! The digits are random. If a network file system does not share locks between hosts, a write can
//! therefore fail, but never publish the partial file of another writer.

use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use object_store::PutPayload;

const DIGITS: usize = 20;
/// The time without a write after which a partial file counts as abandoned if no lock can tell.
const IDLE_MAX: Duration = Duration::from_hours(24);
/// Release 0.5.0 and earlier ones numbered their partial files from 1, and did not lock them. Such
/// a name is too ordinary to delete, unless it has one of these endings before the number.
const NUMBERED: [&str; 3] = [".parquet", ".json", ".ndjson.zst"];

/// A file that is being written. Dropping it removes the partial file.
#[derive(Debug)]
pub(crate) struct PartialFile {
    file: File,
    path: PathBuf,
    target: PathBuf,
}

impl PartialFile {
    /// Begins the file `target`, and creates its missing directories.
    pub(crate) fn create(target: PathBuf) -> io::Result<PartialFile> {
        let mut path = target.clone().into_os_string();
        path.push(format!("#{:0DIGITS$}", RandomState::new().hash_one(std::process::id())));
        let path = PathBuf::from(path);
        let file = match File::create_new(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                create_directory(parent(&path)?)?;
                File::create_new(&path)?
            }
            created => created?,
        };
        // Some file systems have no locks. The file is then judged by its age.
        let _ = file.lock();
        let partial = PartialFile { file, path, target };
        give_to_directory_owner(&partial.path, &partial.file.metadata()?)?;
        Ok(partial)
    }

    pub(crate) fn write_at(&self, mut offset: u64, content: &PutPayload) -> io::Result<()> {
        for chunk in content {
            self.file.write_all_at(chunk, offset)?;
            offset += chunk.len() as u64;
        }
        Ok(())
    }

    /// Durably gives the file its name, in place of any file that has it.
    pub(crate) fn replace(&self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, &self.target)?;
        sync_parent(&self.target)
    }

    /// Durably gives the file its name, or fails with [`ErrorKind::AlreadyExists`].
    pub(crate) fn link(&self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::hard_link(&self.path, &self.target)?;
        sync_parent(&self.target)
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // The file has been renamed, or else `remove_abandoned` finds it.
        let _ = fs::remove_file(&self.path);
    }
}

fn parent(path: &Path) -> io::Result<&Path> {
    path.parent().ok_or_else(|| ErrorKind::InvalidInput.into())
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path)?)?.sync_all()
}

fn create_directory(path: &Path) -> io::Result<()> {
    if !parent(path)?.try_exists()? {
        create_directory(parent(path)?)?;
    }
    match fs::create_dir(path) {
        Ok(()) => give_to_directory_owner(path, &path.symlink_metadata()?)?,
        // Its creator may not have synchronized it yet.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    sync_parent(path)
}

/// Keeps a command that runs under `sudo` from writing files that their service cannot read.
fn give_to_directory_owner(path: &Path, created: &fs::Metadata) -> io::Result<()> {
    if created.uid() == 0 {
        let directory = parent(path)?.metadata()?;
        if directory.uid() != 0 {
            // A file system without owners refuses this, and does not need it.
            let _ = lchown(path, Some(directory.uid()), Some(directory.gid()));
        }
    }
    Ok(())
}

/// Removes the abandoned partial files below a directory. After a failure, it continues with the
/// other files, and returns the first error.
pub(crate) fn remove_abandoned(directory: &Path) -> io::Result<()> {
    let mut outcome = Ok(());
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let removed = entry.file_type().and_then(|kind| {
            // A location can be the top of a file system, whose `lost+found` only root may read.
            if kind.is_dir() && entry.file_name() != "lost+found" {
                remove_abandoned(&entry.path())
            } else if kind.is_file() && is_abandoned(&entry)? {
                fs::remove_file(entry.path())
            } else {
                Ok(())
            }
        });
        // Files get their names, and directories are deleted, while this runs.
        if removed.as_ref().is_err_and(|error| error.kind() != ErrorKind::NotFound) {
            outcome = outcome.and(removed);
        }
    }
    outcome
}

fn is_abandoned(entry: &fs::DirEntry) -> io::Result<bool> {
    let name = entry.file_name();
    let parts = name.to_str().and_then(|name| name.rsplit_once('#'));
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    let Some((target, number)) = parts.filter(|(_, number)| is_number(number)) else {
        return Ok(false);
    };
    // The size is read first, because only a file that had content was locked by then.
    let metadata = entry.metadata()?;
    let is_idle = metadata.modified()?.elapsed().is_ok_and(|idle| idle > IDLE_MAX);
    if number.len() != DIGITS {
        return Ok(is_idle && NUMBERED.iter().any(|ending| target.ends_with(ending)));
    }
    Ok(match File::open(entry.path())?.try_lock_shared() {
        Ok(()) => metadata.len() > 0 || is_idle,
        Err(TryLockError::WouldBlock) => false,
        Err(TryLockError::Error(_)) => is_idle,
    })
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn only_the_partial_files_of_dead_writers_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let live = PartialFile::create(dir.path().join("a/b/live")).unwrap();
        live.write_at(0, &"content".into()).unwrap();
        // The writer has been paused for decades.
        live.file.set_modified(UNIX_EPOCH).unwrap();
        let cases = [
            ("killed#00000000000000000007", "content", false, true),
            ("not-yet-locked#00000000000000000007", "", false, false),
            ("never-locked#00000000000000000007", "", true, true),
            ("earlier-release.parquet#1", "content", true, true),
            ("earlier-release.parquet#2", "content", false, false),
            ("invoice#1", "content", true, false),
            ("whole.parquet", "content", true, false),
        ];
        let path = |name| dir.path().join("a/b").join(name);
        for (name, content, is_old, _) in cases {
            fs::write(path(name), content).unwrap();
            if is_old {
                File::open(path(name)).unwrap().set_modified(UNIX_EPOCH).unwrap();
            }
        }
        remove_abandoned(dir.path()).unwrap();
        for (name, _, _, is_removed) in cases {
            assert_eq!(!path(name).exists(), is_removed, "{name}");
        }
        live.link().unwrap();
        assert_eq!(fs::read(path("live")).unwrap(), b"content");
    }
}
