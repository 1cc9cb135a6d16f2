//! Erases a forgotten listing from the private area of imports.

use std::sync::Arc;

use anyhow::{Context, ensure};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use platbook_protocol::TimeMs;
use platbook_storage::Forgotten;

use super::area::{Area, may_have};
use super::read::is_forgotten;
use super::staged::{self, Entry, Item, Message};

/// Takes the place of a kept record. It precedes every erasure, so merges skip it.
const BLANK: Item = Item::Kept(
    Message {
        sent: TimeMs(0),
        modified: None,
        is_zoneless: false,
        is_overridden: false,
        sequence: None,
        content: None,
        sketch: None,
    },
    None,
);

/// Blanks the records that finished imports have kept of the listing, and fails if an unfinished
/// one has staged it. Staged bodies cannot be erased one by one, because they are all compressed
/// against the first.
pub(crate) async fn erase(storage: Arc<dyn ObjectStore>, id: &str) -> anyhow::Result<()> {
    let area = Area { storage, directory: None };
    let mut forgotten = Forgotten::default();
    let bucket = staged::bucket_of(id);
    for path in area.list("kept").await? {
        if may_have(path.as_ref(), &(bucket..bucket + 1)) && has(&area, [path.clone()], id).await? {
            let mut object = Vec::from(area.storage.get(&path).await?.bytes().await?);
            // This write must not undo that of a concurrent command.
            forgotten.load(&*area.storage).await?;
            let blank = |entry: &Entry<'_>| match &entry.item {
                Item::Kept(message, _) => {
                    is_forgotten(&forgotten, entry.id, message).then_some(BLANK)
                }
                Item::Read(..) | Item::Row(_) => None,
            };
            staged::overwrite(&mut object, blank).with_context(|| format!("{path} is damaged"))?;
            area.storage.put(&path, object.into()).await?;
        }
    }
    let mut staged = [area.list("staged").await?, area.list("merges").await?].concat();
    staged.retain(|path| path.extension().is_none());
    ensure!(
        !has(&area, staged, id).await?,
        "an unfinished import has staged the listing; finish that import, or delete `parts`, \
         `staged` and `merges` in _archive/1"
    );
    Ok(())
}

/// Returns whether some objects have an entry of the listing. Only its bucket is read.
async fn has(
    area: &Area,
    objects: impl IntoIterator<Item = Path>,
    id: &str,
) -> anyhow::Result<bool> {
    let bucket = staged::bucket_of(id);
    let mut is_found = false;
    let look = |_, entry: Entry<'_>| {
        is_found |= entry.id == id && entry.item != BLANK;
        Ok(())
    };
    let objects = objects.into_iter().map(|path| (0, path));
    staged::visit(&*area.storage, objects, &(bucket..bucket + 1), look).await?;
    Ok(is_found)
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;
    use platbook_storage::Erasure;

    use super::*;
    use crate::import::archive::staged::{BUCKETS, Content, Packed};

    #[tokio::test]
    async fn kept_records_are_blanked_and_staged_ones_are_an_error() {
        let area = Area { storage: Arc::new(InMemory::new()), directory: None };
        let Item::Kept(blank, _) = BLANK else { unreachable!() };
        let content = Some(Content { digest: i64::MAX, zip: "98103".into() });
        let item = Item::Kept(Message { sent: TimeMs(1 << 40), content, ..blank }, Some(7));
        let mut kept = area.kept_writer(&(0..BUCKETS));
        let mut part = area.part_writer("archive", 1);
        let entry = |id| Entry { id, item: item.clone(), body: Packed::default() };
        kept.push(&entry("a")).await.unwrap();
        kept.push(&entry("b")).await.unwrap();
        part.push(&entry("b")).await.unwrap();
        let kept = kept.finish().await.unwrap();
        part.finish().await.unwrap();

        Erasure::new("a", 1 << 41).save(&*area.storage).await.unwrap();
        assert!(has(&area, kept.paths(), "a").await.unwrap());
        erase(area.storage.clone(), "a").await.unwrap();
        assert!(!has(&area, kept.paths(), "a").await.unwrap());
        assert!(has(&area, kept.paths(), "b").await.unwrap());
        let error = erase(area.storage.clone(), "b").await.unwrap_err();
        assert!(error.to_string().contains("unfinished import"), "{error}");
    }
}
