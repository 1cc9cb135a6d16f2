//! Stops a load that would store its homes a second time, under new keys.
//!
//! The first chunk whose keys are mostly new leads to a sample of the stored listings in its ZIPs,
//! which shows how its source has been keyed before. Usually no other scheme turns up, and the rest
//! of the load costs nothing. Otherwise, each such chunk is also looked up under those schemes.

use std::collections::BTreeMap;

use anyhow::bail;
use platbook_client::{Client, Listing, ListingId};
use platbook_protocol::Zip;
use platbook_source::other_keys::{KeyScheme, SourceRow};
use platbook_source::verbatim::as_listing;
use tokio::sync::OnceCell;
use tokio::task::block_in_place;

use super::stored::Stored;

/// The number of ZIPs that are sampled, of the listings read from each, and of those examined.
const ZIPS_MAX: usize = 3;
const READ_MAX: u64 = 300;
const EXAMINED_MAX: usize = 12;
/// The number of hashed keys that are traced back to their columns, by trial.
const HASHED_MAX: usize = 2;
const SCHEMES_MAX: usize = 6;
/// Fewer matches can be chance, unless they are the whole chunk.
const MATCHES_MIN: usize = 3;

/// A record whose key is not in the store.
pub(super) struct NewRecord<'a> {
    pub(super) id: &'a ListingId,
    pub(super) zip: Zip,
    pub(super) body: &'a [u8],
}

impl NewRecord<'_> {
    fn row(&self) -> SourceRow<'_> {
        SourceRow::new(self.id.as_str(), self.body)
    }
}

/// The other schemes under which the source of one load has listings in the store.
#[derive(Default)]
pub(super) struct OtherKeys(OnceCell<Vec<KeyScheme>>);

impl OtherKeys {
    /// Checks the `new` records of a chunk. `known` counts those that are stored under their keys.
    ///
    /// # Errors
    ///
    /// Fails if another scheme matches more of the chunk's homes than the load's own does.
    pub(super) async fn check(
        &self,
        stored: &Stored,
        new: &[NewRecord<'_>],
        known: usize,
    ) -> anyhow::Result<()> {
        let Some(client) = stored.reader().filter(|_| new.len() > known) else { return Ok(()) };
        let schemes = self.0.get_or_init(|| discover(client, new)).await;
        let mut best: Option<(&KeyScheme, Vec<(ListingId, &ListingId)>)> = None;
        for scheme in schemes {
            let found = matches(stored, scheme, new).await?;
            if found.len() > best.as_ref().map_or(known, |best| best.1.len()) {
                best = Some((scheme, found));
            }
        }
        let best = best.filter(|best| best.1.len() >= MATCHES_MIN.min(new.len()));
        let Some((scheme, found)) = best else { return Ok(()) };
        let (old, own) = &found[0];
        bail!(
            "these homes are already stored under other keys, such as {:?} instead of {:?}, and \
             would be stored twice. To match them, use a --mapping file with {scheme}. If they \
             are other listings, pass --accept other-keys",
            old.as_str(),
            own.as_str()
        )
    }
}

/// Returns the stored ID and the new ID of each home that the store holds under a scheme.
async fn matches<'a>(
    stored: &Stored,
    scheme: &KeyScheme,
    new: &[NewRecord<'a>],
) -> anyhow::Result<Vec<(ListingId, &'a ListingId)>> {
    let other_id = |record: &NewRecord<'_>| {
        ListingId::try_new(scheme.id_of(&record.row())?.as_str()).ok().filter(|id| id != record.id)
    };
    let wanted: Vec<_> =
        block_in_place(|| new.iter().filter_map(|one| Some((other_id(one)?, one))).collect());
    let ids: Vec<_> = wanted.iter().map(|(id, _)| id).collect();
    let listings = stored.read(&ids).await?;
    let found = wanted.into_iter().zip(listings).filter_map(|((id, record), listing)| {
        let is_same = record.row().is_same_home(&SourceRow::new(id.as_str(), listing?.body()));
        is_same.then_some((id, record.id))
    });
    Ok(block_in_place(|| found.collect()))
}

/// Samples the ZIPs that have most of the records.
async fn discover(client: &Client, new: &[NewRecord<'_>]) -> Vec<KeyScheme> {
    let mut zips: BTreeMap<Zip, (usize, &NewRecord<'_>)> = BTreeMap::new();
    for record in new {
        zips.entry(record.zip).or_insert((0, record)).0 += 1;
    }
    let mut zips: Vec<_> = zips.into_values().collect();
    zips.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
    let mut search = Search::default();
    for (_, record) in zips.into_iter().take(ZIPS_MAX) {
        // One unavailable shard must not stop a load that can otherwise wait for it.
        match client.zip(record.zip).limit(READ_MAX).collect().await {
            Ok(listings) => block_in_place(|| search.add(&record.row(), &listings)),
            Err(error) => tracing::debug!(%error, "cannot sample the keys of a ZIP"),
        }
    }
    search.schemes.truncate(SCHEMES_MAX);
    search.schemes
}

#[derive(Default)]
struct Search {
    schemes: Vec<KeyScheme>,
    hashed: usize,
}

impl Search {
    fn add(&mut self, record: &SourceRow<'_>, listings: &[Listing]) {
        let parser = platbook_listing::parser().without_summaries();
        for listing in listings.iter().step_by(listings.len().div_ceil(EXAMINED_MAX).max(1)) {
            let Some(parsed) = as_listing(&parser, listing.body()) else { continue };
            let stored = SourceRow::new(parsed.id.as_str(), listing.body());
            if !record.resembles(&stored) {
                continue;
            }
            self.hashed += usize::from(stored.is_hashed());
            if stored.is_hashed() && self.hashed > HASHED_MAX {
                continue;
            }
            for scheme in stored.schemes_other_than(record) {
                if !self.schemes.contains(&scheme) {
                    self.schemes.push(scheme);
                }
            }
        }
    }
}
