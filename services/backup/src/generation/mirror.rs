//! Copies a directory of one location to another.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::OnceLock;

use anyhow::{Result, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use platbook_storage::upload;

use super::Store;

const FILES_IN_FLIGHT: usize = 8;
const PASSES_MAX: u32 = 20;

/// Gives `to` exactly the files that `from` had at one moment.
///
/// During a rehearsal, the source is still being written. A table's log and data files then match
/// only once two listings in a row are the same.
pub(super) async fn mirror(from: &Store, to: &Store) -> Result<()> {
    let mut copied = BTreeMap::new();
    for _ in 0..PASSES_MAX {
        let listed = list(from).await?;
        if listed == copied {
            for path in list(to).await?.keys().filter(|path| !listed.contains_key(path)) {
                to.delete(path).await?;
            }
            return Ok(());
        }
        copied.retain(|path, file| listed.get(path) == Some(file));
        let due: Vec<_> =
            listed.into_iter().filter(|(path, _)| !copied.contains_key(path)).collect();
        // After a failure, the copies in flight run to their end. Dropping one would leave its
        // parts in the bucket.
        let mut failure = OnceLock::new();
        let due = stream::iter(due).take_while(|_| ready(failure.get().is_none()));
        let copies = due.map(|(path, file)| async move {
            anyhow::Ok(copy(from, to, &path).await?.then_some((path, file)))
        });
        let mut copies = copies.buffer_unordered(FILES_IN_FLIGHT);
        while let Some(ended) = copies.next().await {
            match ended {
                Ok(file) => copied.extend(file),
                Err(error) => drop(failure.set(error)),
            }
        }
        drop(copies);
        failure.take().map_or(Ok(()), Err)?;
    }
    bail!("its files keep changing; stop the server that writes them")
}

async fn list(store: &Store) -> Result<BTreeMap<Path, ObjectMeta>> {
    Ok(store.list(None).map_ok(|file| (file.location.clone(), file)).try_collect().await?)
}

/// Returns whether the file still existed.
async fn copy(from: &Store, to: &Store, path: &Path) -> Result<bool> {
    let chunks = match from.get(path).await {
        Err(object_store::Error::NotFound { .. }) => return Ok(false),
        file => file?.into_stream(),
    };
    upload(to.clone(), path.clone(), chunks.err_into::<anyhow::Error>()).await?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::local::LocalFileSystem;
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_failed_copy_does_not_abandon_the_uploads_in_flight() {
        let from: Store = Arc::new(InMemory::new());
        from.put(&"blocked/small".into(), "a".into()).await.unwrap();
        from.put(&"large".into(), vec![0; 11 << 20].into()).await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        // A file is in the place of the directory.
        std::fs::write(dir.path().join("blocked"), "").unwrap();
        let to: Store = Arc::new(LocalFileSystem::new_with_prefix(dir.path()).unwrap());
        assert!(mirror(&from, &to).await.is_err());
        assert_eq!(to.head(&"large".into()).await.unwrap().size, 11 << 20);
    }
}
