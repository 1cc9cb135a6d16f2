//! Replaces files so that a crash or a power loss leaves either the old content or the new.
//!
//! All functions block. Callers that can write one path concurrently must take turns.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// The mode of a file that the umask alone restricts.
pub const SHARED: u32 = 0o666;

/// Replaces or creates `path`, by way of the draft `PATH.new`.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut draft = path.as_os_str().to_owned();
    draft.push(".new");
    let draft = PathBuf::from(draft);
    write_draft(&draft, bytes, mode)?;
    publish(&draft, path)
}

/// Writes and syncs a file that is yet to be [published](publish).
pub fn write_draft(draft: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    // A draft that an interrupted run has left would keep its mode. If it cannot be removed, the
    // next step fails.
    let _ = fs::remove_file(draft);
    let mut file = File::options().write(true).create_new(true).mode(mode).open(draft)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Renames a file whose content has been synced, and makes the new name durable.
pub fn publish(draft: &Path, path: &Path) -> io::Result<()> {
    fs::rename(draft, path)?;
    sync_parent(path)
}

/// Makes the creation, renaming or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    match File::open(parent.unwrap_or(Path::new("."))).and_then(|dir| dir.sync_all()) {
        // A directory may be writable but not readable, and some network file systems cannot sync
        // one. PostgreSQL accepts both cases too.
        Err(e) if matches!(e.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => {
            Ok(())
        }
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_leftover_draft_lends_neither_its_content_nor_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key.pem");
        fs::write(&path, "old").unwrap();
        fs::write(dir.path().join("key.pem.new"), "a torn and longer draft").unwrap();
        replace(&path, b"new", PRIVATE).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, PRIVATE);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_failure_keeps_the_old_file_and_a_namesake_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let [path, namesake] = ["position.a", "position.new"].map(|name| dir.path().join(name));
        fs::write(&namesake, "other").unwrap();
        replace(&path, b"old", SHARED).unwrap();
        fs::create_dir(dir.path().join("position.a.new")).unwrap();
        assert!(replace(&path, b"new", SHARED).is_err());
        assert_eq!([path, namesake].map(|it| fs::read_to_string(it).unwrap()), ["old", "other"]);
    }
}
