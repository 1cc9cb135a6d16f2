//! The index of active searches by bucket. See [`crate::model::index`].

use std::collections::HashSet;

use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{BUCKETS, DIGEST_BUCKETS, METADATA, SEARCHES, digests, get, put};
use crate::database::Result;
use crate::model::index::{
    Bucket, BucketQuery, IndexEntry, PAGE_ENTRIES, Ranges, index_entries, is_matched_when_due,
};
use crate::users::saved::SavedSearch;

/// The metadata key of the number of indexed searches.
pub(super) const ACTIVE: &str = "active_searches";

/// Indexes all searches, replacing the index of an earlier format.
pub(super) fn build(write: &WriteTransaction) -> Result<()> {
    write.delete_table(BUCKETS)?;
    write.delete_table(DIGEST_BUCKETS)?;
    write.open_table(DIGEST_BUCKETS)?;
    put(&mut write.open_table(METADATA)?, ACTIVE, &0_u64)?;
    write.open_table(BUCKETS)?;
    for row in write.open_table(SEARCHES)?.iter()? {
        let (id, saved) = row?;
        let saved: SavedSearch = serde_json::from_slice(saved.value())?;
        if let Err(error) = saved.filter() {
            tracing::warn!(id = id.value(), error = error.detail(), "ignoring an invalid search");
        }
        update(write, id.value(), None, Some(&saved))?;
    }
    Ok(())
}

/// Replaces the entries of a search, and starts or ends the period of its digest.
pub(super) fn update(
    write: &WriteTransaction,
    id: u64,
    old: Option<&SavedSearch>,
    new: Option<&SavedSearch>,
) -> Result<()> {
    let mut instant = write.open_table(BUCKETS)?;
    let mut digested = write.open_table(DIGEST_BUCKETS)?;
    let mut active: u64 = get(&write.open_table(METADATA)?, ACTIVE)?.unwrap_or(0);
    if let Some((buckets, _)) = old.and_then(index_entries) {
        for bucket in buckets {
            instant.remove((bucket, id))?;
            digested.remove((bucket, id))?;
        }
        digests::close(write, id)?;
        active = active.saturating_sub(1);
    }
    if let Some((saved, (buckets, Ranges { price, beds }))) = new.zip(new.and_then(index_entries)) {
        if is_matched_when_due(saved, &buckets) {
            for bucket in buckets {
                digested.insert((bucket, id), ())?;
            }
            digests::open(write, id, saved)?;
        } else {
            for bucket in buckets {
                instant.insert((bucket, id), (price.0, price.1, beds.0, beds.1))?;
            }
        }
        active += 1;
    }
    put(&mut write.open_table(METADATA)?, ACTIVE, &active)
}

pub(super) fn occupied(read: &ReadTransaction, buckets: Vec<Bucket>) -> Result<HashSet<Bucket>> {
    let instant = read.open_table(BUCKETS)?;
    let digested = read.open_table(DIGEST_BUCKETS)?;
    let mut found = HashSet::new();
    for bucket in buckets {
        let keys = (bucket, 0)..=(bucket, u64::MAX);
        if instant.range(keys.clone())?.next().transpose()?.is_some()
            || digested.range(keys)?.next().transpose()?.is_some()
        {
            found.insert(bucket);
        }
    }
    Ok(found)
}

pub(super) fn page(read: &ReadTransaction, queries: Vec<BucketQuery>) -> Result<Vec<IndexEntry>> {
    let table = read.open_table(BUCKETS)?;
    let mut found = Vec::new();
    for BucketQuery { bucket, after, price, beds_max } in queries {
        for row in table.range((bucket, after + 1)..=(bucket, u64::MAX))? {
            let (key, value) = row?;
            let (min_price, max_price, min_beds, max_beds) = value.value();
            if min_price <= price.1 && max_price >= price.0 && min_beds <= beds_max {
                let ranges = Ranges { price: (min_price, max_price), beds: (min_beds, max_beds) };
                found.push(IndexEntry { key: key.value(), ranges, conditions: None });
            }
            if found.len() == PAGE_ENTRIES {
                return Ok(found);
            }
        }
    }
    Ok(found)
}
