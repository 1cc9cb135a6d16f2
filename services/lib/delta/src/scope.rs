//! Selects the part of a table's state that a process keeps in memory.

use std::fmt;
use std::sync::Arc;

use crate::action::Action;
use crate::snapshot::Snapshot;

/// Takes the path of a file, and its size if the action has one.
type Filter = dyn Fn(&str, Option<i64>) -> bool + Send + Sync;

/// The files of a snapshot. Every snapshot has the protocol, metadata, transactions and domains.
#[derive(Clone)]
pub struct Scope {
    paths: Option<Arc<Filter>>,
    bytes_max: i64,
    pub(crate) has_tombstones: bool,
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scope").field("has_files", &self.has_files()).finish_non_exhaustive()
    }
}

impl Scope {
    /// Selects no files, which is enough for appending.
    pub fn header() -> Scope {
        Scope { paths: None, bytes_max: i64::MAX, has_tombstones: false }
    }

    /// Selects the live files whose path satisfies `filter`.
    pub fn files(filter: impl Fn(&str) -> bool + Send + Sync + 'static) -> Scope {
        Scope::by_size(move |path, _| filter(path))
    }

    /// Selects the live files whose path and recorded size satisfy `filter`.
    pub fn files_by_size(filter: impl Fn(&str, i64) -> bool + Send + Sync + 'static) -> Scope {
        Scope::by_size(move |path, size| size.is_none_or(|size| filter(path, size)))
    }

    fn by_size(filter: impl Fn(&str, Option<i64>) -> bool + Send + Sync + 'static) -> Scope {
        Scope { paths: Some(Arc::new(filter)), ..Scope::header() }
    }

    /// Selects all files and tombstones.
    pub fn all() -> Scope {
        Scope::files(|_| true).with_tombstones()
    }

    /// Adds the tombstones of the selected paths.
    pub fn with_tombstones(self) -> Scope {
        Scope { has_tombstones: true, ..self }
    }

    /// Omits files that are larger than `bytes_max`.
    pub fn up_to(self, bytes_max: i64) -> Scope {
        Scope { bytes_max, ..self }
    }

    pub(crate) fn has_files(&self) -> bool {
        self.paths.is_some()
    }

    pub(crate) fn includes(&self, path: &str, size: Option<i64>) -> bool {
        size.is_none_or(|size| size <= self.bytes_max)
            && self.paths.as_ref().is_some_and(|filter| filter(path, size))
    }

    /// Applies an action to a snapshot that has this scope.
    pub fn apply(&self, snapshot: &mut Snapshot, action: Action) {
        match action {
            Action::Add(file) if !self.includes(&file.path, Some(file.size)) => {}
            Action::Remove(file) if !(self.has_tombstones && self.includes(&file.path, None)) => {
                snapshot.files.remove(&file.path);
            }
            action => snapshot.apply(action),
        }
    }
}
