//! Deletes the series that `--keep-days` no longer requires.

use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_protocol::TimeMs;

use crate::archive::{self, Archive};
use crate::partition::{self, Catalog, Partition};

const SERIES_IN_FLIGHT: usize = 16;

/// Deletes the series that end before `cutoff`.
pub(crate) async fn expire(root: &Archive, cutoff: TimeMs) -> anyhow::Result<()> {
    let expired = expired(&partition::catalog(root).await?, cutoff);
    let delete = |(partition, series): (Partition, u32)| async move {
        tracing::info!(slots = %partition, series, "deleting an expired series");
        root.partition(partition).delete_series(series).await
    };
    stream::iter(expired).map(Ok).try_for_each_concurrent(SERIES_IN_FLIGHT, delete).await
}

/// Selects nothing unless the backup is restorable to a time after `cutoff`, and so never selects
/// the series that a restore would use.
fn expired(catalog: &Catalog, cutoff: TimeMs) -> Vec<(Partition, u32)> {
    let mut expired = Vec::new();
    if !partition::choose(catalog, None).is_ok_and(|latest| latest.until >= cutoff) {
        return expired;
    }
    for (partition, all) in catalog {
        let newest = archive::newest(all).and_then(|series| series.files.first());
        for (number, series) in all {
            let is_replaced = Some(*number) < newest.map(|file| file.series);
            // The files after a missing one stay as long as usual, because it may be put back.
            let end = series.until().max(series.missing.map(|hole| hole.last.at));
            // A series without a complete snapshot is abandoned once a later one has completed.
            if (is_replaced || series.until().is_some()) && end < Some(cutoff) {
                expired.push((*partition, *number));
            }
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use object_store::memory::InMemory;

    use super::*;
    use crate::name::{Kind, Name};

    #[tokio::test]
    async fn only_series_that_a_more_recent_one_replaces_expire() {
        use Kind::{Changes, State, Whole};
        let root = Archive::new(Arc::new(InMemory::new()));
        for (series, number, at, kind) in [
            (1, 1, 10, Whole),
            (1, 2, 20, Changes),
            (2, 1, 0, State),
            (3, 1, 20, Whole),
            (3, 2, 30, Changes),
            (4, 1, 30, Whole),
            (4, 2, 40, Changes),
            (5, 1, 0, State),
        ] {
            let name = Name { series, number, writer: 1, at: TimeMs(at), lines: 0, kind };
            root.append(None, name, Bytes::from("data")).await.unwrap();
        }
        for (cutoff, kept) in [(41, vec![1, 2, 3, 4, 5]), (30, vec![3, 4, 5]), (40, vec![4, 5])] {
            expire(&root, TimeMs(cutoff)).await.unwrap();
            assert_eq!(root.series().await.unwrap().into_keys().collect::<Vec<_>>(), kept);
        }
    }

    #[tokio::test]
    async fn a_broken_series_expires_by_its_last_file() {
        use Kind::{Changes, Whole};
        let root = Archive::new(Arc::new(InMemory::new()));
        for (series, number, at, kind) in
            [(1, 2, 20, Changes), (2, 1, 20, Whole), (2, 3, 30, Changes), (3, 1, 40, Whole)]
        {
            let name = Name { series, number, writer: 1, at: TimeMs(at), lines: 0, kind };
            root.append(None, name, Bytes::from("data")).await.unwrap();
        }
        for (cutoff, kept) in [(20, vec![1, 2, 3]), (30, vec![2, 3]), (31, vec![3])] {
            expire(&root, TimeMs(cutoff)).await.unwrap();
            assert_eq!(root.series().await.unwrap().into_keys().collect::<Vec<_>>(), kept);
        }
    }
}
