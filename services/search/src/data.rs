//! The data directory of the embedded engine.
//!
//! Each index is a subdirectory. The file `current` names the live one and is replaced atomically.
//! The file `rebuild` records a rebuild request, so that the request survives a restart.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use platbook_server::durable;

use crate::inventory::{Candidate, Generation, Inventory};

const CURRENT: &str = "current";
const LOCK: &str = "lock";
const REBUILD: &str = "rebuild";
const PREFIX: &str = "index";

/// An open data directory.
pub(crate) struct Data {
    path: PathBuf,
    /// Held by the process that writes the indexes.
    _lock: Option<File>,
}

impl Data {
    /// Opens the directory for exclusive use, creating it if necessary.
    pub(crate) fn open(path: &Path) -> io::Result<Data> {
        fs::create_dir_all(path)?;
        let lock = File::create(path.join(LOCK))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                let detail = "another process of `platbook search` uses this directory";
                io::Error::new(io::ErrorKind::ResourceBusy, detail)
            }
            TryLockError::Error(error) => error,
        })?;
        Ok(Data { path: path.to_owned(), _lock: Some(lock) })
    }

    /// Opens the directory of a service that may be running.
    pub(crate) fn open_shared(path: &Path) -> io::Result<Data> {
        if !path.join(LOCK).exists() {
            let detail = "not the directory of `platbook search`; check --data";
            return Err(io::Error::new(io::ErrorKind::NotFound, detail));
        }
        Ok(Data { path: path.to_owned(), _lock: None })
    }

    pub(crate) fn index_path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(crate) fn request_rebuild(&self) -> io::Result<()> {
        File::create(self.path.join(REBUILD))?.sync_all()?;
        File::open(&self.path)?.sync_all()
    }

    pub(crate) fn is_rebuild_requested(&self) -> bool {
        self.path.join(REBUILD).exists()
    }

    pub(crate) fn inventory(&self) -> io::Result<Inventory> {
        let current = match fs::read(self.path.join(CURRENT)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            result => result?,
        };
        let mut candidates = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(generation) = Generation::parse(PREFIX, &name) else { continue };
            let is_live = name.as_bytes() == current.trim_ascii();
            let is_owned = is_live || has_only_index_files(&entry.path());
            candidates.push(Candidate { name, generation, is_owned, is_live });
        }
        Ok(Inventory(candidates))
    }

    /// Creates the directory of a new index and returns its name.
    pub(crate) fn create(&self) -> io::Result<String> {
        let name = self.inventory()?.free_names(PREFIX).next().expect("the sequence is unbounded");
        fs::create_dir(self.index_path(&name))?;
        Ok(name)
    }

    /// Makes an index the live one and clears the rebuild request.
    pub(crate) fn promote(&self, name: &str) -> io::Result<()> {
        durable::replace(&self.path.join(CURRENT), name.as_bytes(), durable::SHARED)?;
        if self.is_rebuild_requested() {
            fs::remove_file(self.path.join(REBUILD))?;
        }
        Ok(())
    }

    /// Deletes superseded indexes.
    pub(crate) fn prune(&self) -> io::Result<()> {
        for name in self.inventory()?.obsolete() {
            fs::remove_dir_all(self.index_path(name))?;
        }
        Ok(())
    }
}

/// Returns whether `path` is a readable directory that contains only files written by tantivy.
fn has_only_index_files(path: &Path) -> bool {
    let is_segment_id = |id: &str| id.len() == 32 && id.bytes().all(|c| c.is_ascii_hexdigit());
    let is_index_file = |entry: fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        matches!(name.as_str(), "meta.json" | ".managed.json")
            || name.starts_with(".tantivy-")
            || name.starts_with(".tmp")
            || name.split_once('.').is_some_and(|(id, _)| is_segment_id(id))
    };
    fs::read_dir(path).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_index_file)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::Writer;
    use crate::index::tests::put;
    use crate::progress::Position;

    #[test]
    fn a_promoted_index_replaces_its_predecessor() {
        let dir = tempfile::tempdir().unwrap();
        let data = Data::open(dir.path()).unwrap();
        assert!(Data::open(dir.path()).is_err(), "the directory is locked");
        let first = data.create().unwrap();
        let mut writer = Writer::open(&data.index_path(&first)).unwrap();
        writer.apply(&[put("a", 1, "lake")]).unwrap();
        writer.commit(Position::default()).unwrap();
        drop(writer);
        assert_eq!(data.inventory().unwrap().live(), None);
        assert_eq!(data.inventory().unwrap().pending(), Some(&*first));
        data.promote(&first).unwrap();
        Data::open_shared(dir.path()).unwrap().request_rebuild().unwrap();
        assert!(data.is_rebuild_requested());
        let second = data.create().unwrap();
        fs::create_dir(data.index_path("index-0-9")).unwrap();
        data.promote(&second).unwrap();
        data.prune().unwrap();
        assert_eq!(data.inventory().unwrap().live(), Some(&*second));
        assert_eq!(data.inventory().unwrap().0.len(), 1);
        assert!(!data.is_rebuild_requested());
        assert!(Data::open_shared(&data.index_path(&second)).is_err());
    }

    #[test]
    fn unrelated_directories_are_preserved() {
        let dir = tempfile::tempdir().unwrap();
        let unrelated = ["photos", "index-2024-10", "index-2-1"].map(|name| dir.path().join(name));
        for path in &unrelated {
            fs::create_dir(path).unwrap();
            fs::write(path.join("notes.txt"), "keep").unwrap();
        }
        let data = Data::open(dir.path()).unwrap();
        data.promote(&data.create().unwrap()).unwrap();
        data.prune().unwrap();
        assert_eq!(data.inventory().unwrap().live(), Some("index-2-2"));
        assert!(unrelated.iter().all(|path| path.join("notes.txt").exists()));
    }
}
