//! Parses and opens storage locations.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use object_store::ObjectStore;

use crate::directory::Directory;
use crate::mount::Mount;
use crate::{bucket, partial};

/// How often a writer looks for the partial files of other processes that have died.
const PARTIAL_FILES_INTERVAL: Duration = Duration::from_hours(6);

/// `DIR` or `s3://BUCKET/PREFIX`, as written on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A directory.
    Directory(PathBuf),
    /// A prefix in an S3-compatible bucket.
    Bucket {
        /// The bucket name.
        name: String,
        /// The prefix of all object keys, which may be empty.
        prefix: String,
    },
}

/// An error from parsing or opening a [`Location`].
#[derive(Debug, thiserror::Error)]
pub enum LocationError {
    /// The URL is malformed or has an unsupported scheme.
    #[error("{0:?} is neither a directory nor s3://BUCKET/PREFIX")]
    Unknown(String),
    /// The directory is missing or cannot be created.
    #[error("cannot open {}", path.display())]
    Directory {
        /// The path of the directory.
        path: PathBuf,
        /// The operating system error.
        source: std::io::Error,
    },
    /// A file that a crash has left cannot be removed.
    #[error("cannot remove the partial files below {}", path.display())]
    PartialFiles {
        /// The path of the location.
        path: PathBuf,
        /// The operating system error.
        source: std::io::Error,
    },
    /// The object store is misconfigured or unreachable.
    #[error("cannot open the storage")]
    Storage(#[from] object_store::Error),
    /// Two processes could create the same commit.
    #[error(
        "{0} lacks conditional writes: it rejects or ignores `If-None-Match`, so a file could be \
         created twice and changes would be lost; use another provider or a directory"
    )]
    CreatesTwice(String),
}

impl FromStr for Location {
    type Err = LocationError;

    fn from_str(text: &str) -> Result<Location, LocationError> {
        let unknown = || Err(LocationError::Unknown(platbook_http::redact(text)));
        match text.split_once("://") {
            None if !text.is_empty() => Ok(Location::Directory(text.into())),
            Some(("file", path)) if path.starts_with('/') => Ok(Location::Directory(path.into())),
            Some(("s3", path)) => {
                let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
                if name.is_empty() {
                    return unknown();
                }
                let prefix = prefix.trim_matches('/').to_string();
                Ok(Location::Bucket { name: name.to_string(), prefix })
            }
            _ => unknown(),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(path) => path.display().fmt(f),
            Location::Bucket { name, prefix } if prefix.is_empty() => write!(f, "s3://{name}"),
            Location::Bucket { name, prefix } => write!(f, "s3://{name}/{prefix}"),
        }
    }
}

impl Location {
    /// Opens the location. Completed writes survive a power failure.
    ///
    /// # Errors
    ///
    /// Fails if the directory does not exist or the S3 configuration is invalid.
    pub fn open(&self) -> Result<Arc<dyn ObjectStore>, LocationError> {
        match self {
            Location::Directory(path) => {
                let directory = |source| LocationError::Directory { path: path.clone(), source };
                let mount = Mount::of(path);
                mount.iter().try_for_each(Mount::check_blocking).map_err(directory)?;
                let path = path.canonicalize().map_err(directory)?;
                Ok(Arc::new(Directory::open(path, mount)?))
            }
            Location::Bucket { name, prefix } => Ok(bucket::open(name, prefix)?),
        }
    }

    /// Opens the location for writing, creating the directory if necessary. The partial files that
    /// crashes leave in a directory are removed now, and then for as long as the store is in use.
    ///
    /// # Errors
    ///
    /// Also returns [`LocationError::CreatesTwice`] if the bucket lacks conditional writes.
    pub async fn open_or_create(&self) -> Result<Arc<dyn ObjectStore>, LocationError> {
        if let Location::Directory(path) = self {
            let directory = |source| LocationError::Directory { path: path.clone(), source };
            Mount::of(path).iter().try_for_each(Mount::check_blocking).map_err(directory)?;
            std::fs::create_dir_all(path).map_err(directory)?;
            let storage = self.open()?;
            // A file that stays must not stop a service. `forget` reports it.
            let _ = self.remove_partial_files().await;
            tokio::spawn(self.clone().keep_removing_partial_files(Arc::downgrade(&storage)));
            return Ok(storage);
        }
        let storage = self.open()?;
        if !bucket::creates_once(&*storage).await? {
            return Err(LocationError::CreatesTwice(self.to_string()));
        }
        Ok(storage)
    }

    /// Removes the files of a directory that processes were writing when they died.
    ///
    /// # Errors
    ///
    /// Fails if a subdirectory cannot be read, or such a file cannot be removed.
    pub async fn remove_partial_files(&self) -> Result<(), LocationError> {
        let Location::Directory(path) = self else { return Ok(()) };
        let directory = path.clone();
        let removed = tokio::task::spawn_blocking(move || partial::remove_abandoned(&directory));
        let removed = removed.await.map_err(std::io::Error::from).flatten();
        removed.map_err(|source| LocationError::PartialFiles { path: path.clone(), source })
    }

    async fn keep_removing_partial_files(self, storage: Weak<dyn ObjectStore>) {
        loop {
            tokio::time::sleep(PARTIAL_FILES_INTERVAL).await;
            if storage.strong_count() == 0 {
                return;
            }
            let _ = self.remove_partial_files().await;
        }
    }

    /// Returns the location of a subdirectory.
    #[must_use]
    pub fn join(&self, name: &str) -> Location {
        match self {
            Location::Directory(path) => Location::Directory(path.join(name)),
            Location::Bucket { name: bucket, prefix } => {
                let prefix = format!("{prefix}/{name}").trim_start_matches('/').to_string();
                Location::Bucket { name: bucket.clone(), prefix }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_round_trip_through_text() {
        for text in ["a b/c", "/x", "s3://bucket", "s3://bucket/some/prefix"] {
            assert_eq!(text.parse::<Location>().unwrap().to_string(), text);
        }
        assert_eq!("s3://b/p/".parse::<Location>().unwrap().to_string(), "s3://b/p");
        for text in ["", "s3://", "s3:///p", "gs://b", "http://x/y"] {
            assert!(text.parse::<Location>().is_err(), "{text}");
        }
    }
}
