//! The directory or bucket that has the copies of one source.

use std::collections::HashSet;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use platbook_client::changes::{ChangeOp, Event};
use platbook_client::{Client, ListingId};
use platbook_program::spill::{PARTITIONS, SpillWriter};
use platbook_storage::{Location, photo_directory};
use tokio::time::Instant;

/// What follows the name of a photo in the file that records a failed download.
pub(crate) const FAILED: &str = ".failed.";
/// The pause after a failed removal. Without it, every delete would wait for a stalled bucket.
const REMOVAL_PAUSE: Duration = Duration::from_secs(600);

/// Returns the paths of the photos that a listing shows to the public.
pub(crate) fn shown(body: &[u8]) -> Vec<String> {
    platbook_listing::read(body).into_public().map(|listing| listing.photos()).unwrap_or_default()
}

#[derive(Clone)]
pub(crate) struct Files {
    location: Location,
    storage: Arc<dyn ObjectStore>,
    source: String,
    /// The earliest time for the next removal.
    removes_from: Arc<Mutex<Instant>>,
}

impl Files {
    pub(crate) fn open(location: &Location, source: &str) -> Result<Files> {
        if let Location::Directory(path) = location {
            std::fs::create_dir_all(path).with_context(|| format!("cannot create {location}"))?;
        }
        Ok(Files {
            location: location.clone(),
            storage: location.open()?,
            source: source.into(),
            removes_from: Arc::new(Mutex::new(Instant::now())),
        })
    }

    fn directory(&self, id: &ListingId) -> String {
        photo_directory(&self.source, id.as_str())
    }

    /// Returns the names of a listing's copies.
    pub(crate) async fn names(&self, id: &ListingId) -> Result<HashSet<String>> {
        let files = self.storage.list(Some(&Path::from(self.directory(id))));
        let names = files.map_ok(|file| file.location.filename().unwrap_or_default().to_string());
        names.try_collect().await.with_context(|| format!("cannot list {}", self.location))
    }

    pub(crate) async fn put(&self, id: &ListingId, name: &str, image: Vec<u8>) -> Result<()> {
        let path = Path::from(format!("{}/{name}", self.directory(id)));
        let written = self.storage.put(&path, image.into()).await;
        written.map(drop).with_context(|| format!("cannot write to {}", self.location))
    }

    async fn remove_file(&self, path: &Path) -> Result<()> {
        match self.storage.delete(path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot delete in {}", self.location)),
        }
    }

    /// Removes all files of a listing that the store lacks. Of a stored listing, it removes the
    /// `candidates` that are not shown, which are by default all copies. Returns `false` if that
    /// must be repeated.
    pub(crate) async fn try_tidy(
        &self,
        client: &Client,
        id: &ListingId,
        candidates: Option<Vec<String>>,
    ) -> bool {
        self.attempt(self.tidy(client, id, candidates)).await
    }

    pub(crate) async fn try_remove_orphans(&self, client: &Client) -> bool {
        self.attempt(self.remove_orphans(client)).await
    }

    /// A copy that no listing shows is never served, so its removal must not stop replication.
    async fn attempt<T>(&self, removal: impl Future<Output = Result<T>>) -> bool {
        let removes_from = || self.removes_from.lock().unwrap_or_else(PoisonError::into_inner);
        if Instant::now() < *removes_from() {
            return false;
        }
        let Err(error) = removal.await else { return true };
        tracing::warn!(error = format!("{error:#}"), "cannot remove photos; trying again later");
        *removes_from() = Instant::now() + REMOVAL_PAUSE;
        false
    }

    async fn tidy(
        &self,
        client: &Client,
        id: &ListingId,
        candidates: Option<Vec<String>>,
    ) -> Result<()> {
        let directory = self.directory(id);
        let Some(stored) = client.get(id).await? else {
            return self.remove_directory(&directory).await;
        };
        let candidates = match candidates {
            Some(candidates) => candidates,
            None => {
                self.names(id).await?.into_iter().filter(|name| !name.contains(FAILED)).collect()
            }
        };
        // The stored version may be a newer one than the record that has named the candidates.
        let shown = shown(stored.body());
        for name in candidates.iter().filter(|name| !shown.iter().any(|p| p.contains(*name))) {
            self.remove_file(&Path::from(format!("{directory}/{name}"))).await?;
        }
        Ok(())
    }

    async fn remove_directory(&self, directory: &str) -> Result<()> {
        // This also removes the temporary file of a write that was killed.
        if let Location::Directory(root) = &self.location {
            return match tokio::fs::remove_dir_all(root.join(directory)).await {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    Err(error).with_context(|| format!("cannot delete in {}", self.location))
                }
                _ => Ok(()),
            };
        }
        let mut files = self.storage.list(Some(&Path::from(directory)));
        while let Some(file) = files.try_next().await? {
            self.remove_file(&file.location).await?;
        }
        Ok(())
    }

    /// Removes the copies of all listings that the store lacks, and returns how many had some.
    pub(crate) async fn remove_orphans(&self, client: &Client) -> Result<usize> {
        if let Err(error) = self.location.remove_partial_files().await {
            tracing::warn!("{:#}", anyhow::Error::from(error));
        }
        let mut copied = SpillWriter::<0>::create(&std::env::temp_dir())?;
        let mut files = self.storage.list(Some(&Path::from(self.source.as_str())));
        while let Some(file) = files.try_next().await? {
            let directory = file.location.as_ref().rsplit_once('/').unwrap_or_default().0;
            // Anything else in the location is not ours.
            if directory.len() == photo_directory(&self.source, "").len() {
                copied.push(directory, [])?;
            }
        }
        let copied = copied.finish()?;
        if copied.records() == 0 {
            return Ok(0);
        }
        let mut stored = SpillWriter::<0>::create(&std::env::temp_dir())?;
        let mut changes = client.changes().without_bodies().until_now().follow()?;
        while let Some(event) = changes.try_next().await? {
            if let Event::Change(change) = event
                && change.what != ChangeOp::Delete
            {
                stored.push(&self.directory(&change.id), [])?;
            }
        }
        let stored = stored.finish()?;
        let mut removed = 0;
        for partition in 0..PARTITIONS {
            let mut orphans = HashSet::new();
            copied.read(partition, |directory, []| _ = orphans.insert(directory))?;
            stored.read(partition, |directory, []| _ = orphans.remove(&directory))?;
            removed += orphans.len();
            for directory in orphans {
                self.remove_directory(&directory).await?;
            }
        }
        Ok(removed)
    }
}
