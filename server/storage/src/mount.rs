//! Keeps the processes of `platbook serve` out of an empty mount point.
//!
//! Once the backup's mount drops, its directory reads as empty, and any write would recreate it on
//! the server's own disk. Only the real generation has the file `state`, which no service writes.
//! Without that file, every operation fails as in an outage, so services wait and lose nothing.

use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions, Result,
};

/// The variable in which `platbook serve` names its generation.
const VARIABLE: &str = "PLATBOOK_SERVE_GENERATION";

/// The directory of a generation, which may vanish and return.
#[derive(Clone, Debug)]
pub struct Mount {
    state: PathBuf,
}

impl Mount {
    /// Returns the generation of this process's server, if it contains the directory `path`.
    pub fn of(path: &std::path::Path) -> Option<Mount> {
        let generation = PathBuf::from(std::env::var_os(VARIABLE)?);
        let is_inside = generation.is_absolute() && path.starts_with(&generation);
        is_inside.then(|| Mount { state: generation.join("state") })
    }

    /// Looks for the generation, and blocks while its file system hangs.
    ///
    /// # Errors
    ///
    /// Returns an error that counts as an outage unless the generation is there.
    pub fn check_blocking(&self) -> io::Result<()> {
        self.state.metadata().map(drop).map_err(|error| {
            let state = self.state.display();
            let message = format!("cannot find {state}: {error}; check the backup's mount");
            io::Error::new(ErrorKind::NotConnected, message)
        })
    }

    /// Looks for the generation on another thread.
    ///
    /// # Errors
    ///
    /// See [`Mount::check_blocking`].
    pub async fn check(self) -> io::Result<()> {
        tokio::task::spawn_blocking(move || self.check_blocking()).await?
    }

    pub(crate) fn guard(self, inner: Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore> {
        Arc::new(Guarded { mount: self, inner })
    }
}

#[derive(Debug)]
struct Guarded {
    mount: Mount,
    inner: Arc<dyn ObjectStore>,
}

impl Guarded {
    fn check(&self) -> impl Future<Output = Result<()>> + use<> {
        let checked = self.mount.clone().check();
        checked
            .map_err(|error| object_store::Error::Generic { store: "mount", source: error.into() })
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

impl fmt::Display for Guarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.inner, f)
    }
}

#[async_trait]
impl ObjectStore for Guarded {
    async fn put_opts(&self, path: &Path, data: PutPayload, opts: PutOptions) -> Result<PutResult> {
        self.run(self.inner.put_opts(path, data, opts)).await
    }

    // Completing the upload only renames the file that this creates, which fails without the mount.
    async fn put_multipart_opts(
        &self,
        path: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.run(self.inner.put_multipart_opts(path, opts)).await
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

#[cfg(test)]
mod tests {
    use std::fs;

    use object_store::ObjectStoreExt;

    use super::*;
    use crate::Location;
    use crate::outage::is_outage;

    #[tokio::test]
    async fn a_vanished_generation_is_an_outage_but_a_deleted_part_is_written_anew() {
        let dir = tempfile::tempdir().unwrap();
        let [on, off] = ["on", "off"].map(|name| dir.path().join(name));
        let inner = Location::Directory(on.join("part")).open_or_create().await.unwrap();
        let store = Guarded { mount: Mount { state: on.join("state") }, inner };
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
