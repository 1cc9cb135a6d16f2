//! The recent events of each listing, stored once for all digests.
//!
//! Write transactions run one at a time, so the last committed stamp is a horizon.

use std::ops::Bound;

use platbook_server::Clock;
use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{DIGEST_BUCKETS, DIGESTS_SINCE, HISTORIES, HISTORY_PLACES, Json, METADATA, get, put};
use crate::database::Result;
use crate::database::digests::PAGE_LISTINGS;
use crate::model::history::{History, Moment, News};
use crate::model::index::Bucket;

/// The metadata key of the stamp of the latest events.
const STAMP: &str = "stamp";
/// Covers adjustments of the clock.
const MARGIN_SECONDS: i64 = 86_400;

pub(super) fn last_stamp(metadata: &impl ReadableTable<&'static str, Json>) -> Result<i64> {
    Ok(get(metadata, STAMP)?.unwrap_or(0))
}

/// Returns the time of the oldest event that a digest may need.
fn needed_from(write: &WriteTransaction, now: i64) -> Result<i64> {
    let oldest = write.open_table(DIGESTS_SINCE)?.first()?.map(|(key, _)| key.value().0);
    Ok(oldest.unwrap_or(now).min(now) - MARGIN_SECONDS)
}

/// Stores the events if there are digests, any of which can gain their places before it is due.
pub(super) fn add(write: &WriteTransaction, news: Vec<News>) -> Result<()> {
    if write.open_table(DIGEST_BUCKETS)?.first()?.is_none() {
        return Ok(());
    }
    let mut histories = write.open_table(HISTORIES)?;
    let mut places = write.open_table(HISTORY_PLACES)?;
    let mut metadata = write.open_table(METADATA)?;
    let written = (Clock::system().wall().0 / 1_000).cast_signed();
    let stamp = last_stamp(&metadata)? + 1;
    let moment = Moment { stamp, written, needed_from: needed_from(write, written)? };
    for one in news.into_iter().filter(|one| !one.buckets.is_empty()) {
        let listing = one.listing.clone();
        let mut history: History = get(&histories, &listing)?.unwrap_or_default();
        for bucket in history.add(one, moment) {
            places.insert((bucket, &listing[..]), ())?;
        }
        put(&mut histories, &listing, &history)?;
    }
    put(&mut metadata, STAMP, &stamp)
}

pub(super) fn page(
    read: &ReadTransaction,
    bucket: Bucket,
    after: &str,
) -> Result<Vec<(String, History)>> {
    let histories = read.open_table(HISTORIES)?;
    let keys = (Bound::Excluded((bucket, after)), Bound::Excluded((bucket + 1, "")));
    let mut found = Vec::new();
    for row in read.open_table(HISTORY_PLACES)?.range(keys)?.take(PAGE_LISTINGS) {
        let key = row?.0;
        let (_, listing) = key.value();
        found.push((listing.to_string(), get(&histories, listing)?.unwrap_or_default()));
    }
    Ok(found)
}

/// Removes the histories that no digest needs. `now` is in Unix seconds.
pub(super) fn prune(write: &WriteTransaction, now: i64) -> Result<()> {
    let needed_from = needed_from(write, now)?;
    let is_expired = |json: &[u8]| {
        let history = serde_json::from_slice::<History>(json);
        history.is_ok_and(|history| history.entries.iter().all(|one| one.written < needed_from))
    };
    let mut histories = write.open_table(HISTORIES)?;
    let mut places = write.open_table(HISTORY_PLACES)?;
    for row in histories.extract_if(.., |_, json| is_expired(json))? {
        let (listing, json) = row?;
        for bucket in serde_json::from_slice::<History>(json.value())?.buckets {
            places.remove((bucket, listing.value()))?;
        }
    }
    Ok(())
}
