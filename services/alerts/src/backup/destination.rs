//! The operations on `--backup-dir`, which is a directory or a bucket. All of them block,
//! except those of [`Destination::reader`].

use std::fs::{self, File};
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use anyhow::{Context, Result};
use futures_util::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt};
use platbook_storage::{Location, Mount, upload};
use tempfile::NamedTempFile;
use tokio_util::io::ReaderStream;

use super::directory::{self, Backup, PARTIAL};

const CHUNK_BYTES: usize = 1 << 20;

#[derive(Clone)]
pub(super) enum Destination {
    /// Written directly, because an object store would let other users read the files.
    Directory(PathBuf),
    Bucket(Arc<dyn ObjectStore>),
}

impl Destination {
    /// Interprets the value of a flag. This sends no request to a bucket.
    pub(super) fn open(path: &Path) -> Result<Destination> {
        Ok(match path.to_str().filter(|text| text.starts_with("s3://")) {
            Some(url) => Destination::Bucket(url.parse::<Location>()?.open()?),
            None => Destination::Directory(path.to_owned()),
        })
    }

    /// Fails if the directory belongs to `platbook serve`, and is not mounted.
    pub(super) fn check_mount(&self) -> Result<()> {
        let Destination::Directory(dir) = self else { return Ok(()) };
        Ok(Mount::of(dir).iter().try_for_each(Mount::check_blocking)?)
    }

    /// Returns the backups that the service has written, oldest first.
    pub(super) fn list(&self) -> Result<Vec<Backup>> {
        self.check_mount()?;
        let mut found = match self.clone() {
            Destination::Directory(dir) => directory::list(&dir)?,
            Destination::Bucket(bucket) => {
                let listed = wait(async move { Ok(bucket.list_with_delimiter(None).await?) })?;
                let files = listed.objects.iter();
                files.filter_map(|file| Backup::parse(file.location.as_ref(), file.size)).collect()
            }
        };
        found.sort_by_key(|backup| backup.at);
        Ok(found)
    }

    /// Returns a file to fill and pass to [`Destination::publish`].
    pub(super) fn begin(&self) -> Result<NamedTempFile> {
        let Destination::Directory(dir) = self else { return Ok(NamedTempFile::new()?) };
        directory::remove_partial(dir)?;
        Ok(NamedTempFile::with_prefix_in(PARTIAL, dir)?)
    }

    /// Makes a finished file visible and durable.
    pub(super) fn publish(&self, file: NamedTempFile, backup: Backup) -> Result<()> {
        match self.clone() {
            Destination::Directory(dir) => Ok(directory::publish(file, &dir.join(backup.name()))?),
            Destination::Bucket(bucket) => wait(async move {
                let source = tokio::fs::File::from(file.reopen()?);
                let chunks = ReaderStream::with_capacity(source, CHUNK_BYTES);
                upload(bucket, backup.name().into(), chunks.err_into()).await
            }),
        }
    }

    /// Creates or replaces a small file durably. Its name may have folders.
    pub(super) fn put(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        self.check_mount()?;
        match self.clone() {
            Destination::Directory(dir) => Ok(directory::put(&dir, Path::new(name), &bytes)?),
            Destination::Bucket(bucket) => {
                let key = name.into();
                wait(async move { Ok(bucket.put(&key, bytes.into()).await.map(drop)?) })
            }
        }
    }

    /// Returns the location as a store to read from.
    pub(super) fn reader(&self) -> Result<Arc<dyn ObjectStore>> {
        match self {
            Destination::Directory(dir) => Ok(Location::Directory(dir.clone()).open()?),
            Destination::Bucket(bucket) => Ok(bucket.clone()),
        }
    }

    pub(super) fn remove(&self, backup: Backup) -> Result<()> {
        match self.clone() {
            Destination::Directory(dir) => Ok(fs::remove_file(dir.join(backup.name()))?),
            Destination::Bucket(bucket) => {
                wait(async move { Ok(bucket.delete(&backup.name().into()).await?) })
            }
        }
    }

    pub(super) fn read(&self, backup: Backup) -> Result<File> {
        match self.clone() {
            Destination::Directory(dir) => Ok(File::open(dir.join(backup.name()))?),
            Destination::Bucket(bucket) => wait(async move {
                let mut file = tempfile::tempfile()?;
                let mut chunks = bucket.get(&backup.name().into()).await?.into_stream();
                while let Some(chunk) = chunks.try_next().await? {
                    file.write_all(&chunk)?;
                }
                file.rewind()?;
                Ok(file)
            }),
        }
    }
}

/// Runs requests from a blocking thread. Unlike `block_on`, this does not panic if the runtime
/// shuts down meanwhile.
fn wait<T: Send + 'static>(work: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
    let (sender, receiver) = mpsc::sync_channel(1);
    tokio::spawn(async move { sender.send(work.await).is_ok() });
    receiver.recv().context("the service is stopping")?
}
