//! The store of a local directory.
//!
//! `object_store` reads and lists it. Files are written as [`PartialFile`]s instead, because
//! nothing tells whether a temporary file of `object_store` still has a writer. Inside a generation
//! of `platbook serve`, every operation also checks the [`Mount`].

use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions,
    Result, UploadPart,
};

use crate::mount::Mount;
use crate::partial::PartialFile;

#[derive(Debug)]
pub(crate) struct Directory {
    inner: LocalFileSystem,
    mount: Option<Mount>,
}

impl Directory {
    pub(crate) fn open(path: PathBuf, mount: Option<Mount>) -> Result<Directory> {
        Ok(Directory { inner: LocalFileSystem::new_with_prefix(path)?.with_fsync(true), mount })
    }

    fn check(&self) -> impl Future<Output = Result<()>> + use<> {
        let mount = self.mount.clone();
        async move {
            let Some(mount) = mount else { return Ok(()) };
            let checked = mount.check().await;
            checked.map_err(|error| Error::Generic { store: "mount", source: error.into() })
        }
    }

    async fn run<T>(&self, operation: impl Future<Output = Result<T>>) -> Result<T> {
        self.check().await?;
        let outcome = operation.await;
        // If the mount dropped in between, neither "written" nor "not found" can be trusted.
        self.check().await?;
        outcome
    }

    fn stream<T: Send + 'static>(
        &self,
        items: BoxStream<'static, Result<T>>,
    ) -> BoxStream<'static, Result<T>> {
        let end = stream::once(self.check()).try_filter_map(|()| std::future::ready(Ok(None)));
        self.check().map_ok(|()| items.chain(end)).try_flatten_stream().boxed()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot write {}: {source}", path.display())]
struct WriteError {
    path: PathBuf,
    source: io::Error,
}

/// Runs a step of writing the file `path` on another thread.
async fn write<T: Send + 'static>(
    path: PathBuf,
    step: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let outcome = tokio::task::spawn_blocking(step).await.map_err(io::Error::from).flatten();
    outcome.map_err(|source| match source.kind() {
        ErrorKind::AlreadyExists => {
            Error::AlreadyExists { path: path.display().to_string(), source: source.into() }
        }
        _ => Error::Generic { store: "directory", source: WriteError { path, source }.into() },
    })
}

fn written() -> PutResult {
    PutResult { e_tag: None, version: None, extensions: Default::default() }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.inner, f)
    }
}

#[async_trait]
impl ObjectStore for Directory {
    async fn put_opts(&self, path: &Path, data: PutPayload, opts: PutOptions) -> Result<PutResult> {
        let publish = match opts.mode {
            PutMode::Overwrite => PartialFile::replace,
            PutMode::Create => PartialFile::link,
            PutMode::Update(_) => {
                let operation = "a conditional update".to_string();
                return Err(Error::NotImplemented { operation, implementer: self.to_string() });
            }
        };
        let target = self.inner.path_to_filesystem(path)?;
        let put = write(target.clone(), move || {
            let file = PartialFile::create(target)?;
            file.write_at(0, &data)?;
            publish(&file)
        });
        self.run(put).await.map(|()| written())
    }

    // Completing the upload only renames the file that this creates, which fails without the mount.
    async fn put_multipart_opts(
        &self,
        path: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let target = self.inner.path_to_filesystem(path)?;
        let created = target.clone();
        let file = self.run(write(target.clone(), || PartialFile::create(created))).await?;
        Ok(Box::new(Upload { file: Some(Arc::new(file)), target, offset: 0 }))
    }

    async fn get_opts(&self, path: &Path, opts: GetOptions) -> Result<GetResult> {
        self.run(self.inner.get_opts(path, opts)).await
    }

    async fn get_ranges(&self, path: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.run(self.inner.get_ranges(path, ranges)).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.stream(self.inner.delete_stream(paths))
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.stream(self.inner.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.stream(self.inner.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.run(self.inner.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, opts: CopyOptions) -> Result<()> {
        self.run(self.inner.copy_opts(from, to, opts)).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, opts: RenameOptions) -> Result<()> {
        self.run(self.inner.rename_opts(from, to, opts)).await
    }
}

/// A file that is written in parts.
#[derive(Debug)]
struct Upload {
    /// `None` once the upload has ended.
    file: Option<Arc<PartialFile>>,
    target: PathBuf,
    offset: u64,
}

fn unless_ended(file: Option<Arc<PartialFile>>) -> io::Result<Arc<PartialFile>> {
    file.ok_or_else(|| io::Error::other("the upload has ended"))
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let file = self.file.clone();
        let offset = self.offset;
        self.offset += data.content_length() as u64;
        write(self.target.clone(), move || unless_ended(file)?.write_at(offset, &data)).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let file = self.file.take();
        write(self.target.clone(), || unless_ended(file)?.replace()).await.map(|()| written())
    }

    async fn abort(&mut self) -> Result<()> {
        let file = self.file.take();
        write(self.target.clone(), || unless_ended(file).map(drop)).await
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use object_store::ObjectStoreExt;

    use super::*;
    use crate::outage::is_outage;

    #[tokio::test]
    async fn a_file_appears_whole_or_not_at_all_and_leaves_no_partial_file() {
        let dir = tempfile::tempdir().unwrap();
        let store = Directory::open(dir.path().to_owned(), None).unwrap();
        let file = Path::from("a/b");
        let content = async || store.get(&file).await.unwrap().bytes().await.unwrap();
        let create = || store.put_opts(&file, "1".into(), PutMode::Create.into());
        create().await.unwrap();
        assert!(matches!(create().await, Err(Error::AlreadyExists { .. })));

        let mut aborted = store.put_multipart(&file).await.unwrap();
        aborted.put_part("x".into()).await.unwrap();
        let mut upload = store.put_multipart(&file).await.unwrap();
        let first = upload.put_part("23".into());
        upload.put_part("4".into()).await.unwrap();
        first.await.unwrap();
        assert_eq!(store.list(None).count().await, 1);
        assert_eq!(content().await, "1");
        upload.complete().await.unwrap();
        aborted.abort().await.unwrap();
        assert_eq!(content().await, "234");
        assert_eq!(fs::read_dir(dir.path().join("a")).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn a_vanished_generation_is_an_outage_but_a_deleted_part_is_written_anew() {
        let dir = tempfile::tempdir().unwrap();
        let [on, off] = ["on", "off"].map(|name| dir.path().join(name));
        fs::create_dir_all(on.join("part")).unwrap();
        let mount = Mount { state: on.join("state") };
        let store = Directory::open(on.join("part"), Some(mount)).unwrap();
        fs::write(on.join("state"), "").unwrap();
        let file = Path::from("a/b");
        store.put(&file, "1".into()).await.unwrap();
        let mut listing = store.list(None);
        listing.try_next().await.unwrap().unwrap();

        let unmount = async {
            fs::rename(&on, &off).unwrap();
            Ok(())
        };
        for error in [
            store.run(unmount).await.unwrap_err(),
            listing.try_next().await.unwrap_err(),
            store.put(&file, "2".into()).await.unwrap_err(),
            store.put_multipart(&file).await.unwrap_err(),
            store.get(&file).await.unwrap_err(),
            store.delete(&file).await.unwrap_err(),
            store.list(None).try_next().await.unwrap_err(),
            store.list_with_delimiter(None).await.unwrap_err(),
        ] {
            assert!(is_outage(&error), "{error}");
        }
        assert!(!on.exists());

        fs::rename(&off, &on).unwrap();
        assert_eq!(store.get(&file).await.unwrap().bytes().await.unwrap(), "1");
        fs::remove_dir_all(on.join("part")).unwrap();
        assert_eq!(store.list(None).count().await, 0);
        store.put(&file, "3".into()).await.unwrap();
    }
}
