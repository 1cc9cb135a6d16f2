//! Asks the search service which ZIPs a ranking covers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_http::encode;
use platbook_protocol::Zip;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;

use super::change;
use super::zips::{ZIPS_MAX, complete, known};
use crate::app::App;
use crate::cache::Cache;
use crate::facets::{FACET_VALUES_MAX, Faceted, Facets};
use crate::reply::{ApiResult, configured};

const CACHE_BYTES: usize = 1 << 20;
/// How long a large region is reused.
pub(super) const AGE_MAX: Duration = Duration::from_secs(300);
/// A region is found again earlier if its listings grow or shrink by more than one in this many.
const LISTINGS_PER_DIFFERENCE: u64 = 1_000;
const CONCURRENT_SEARCHES: usize = 8;

#[derive(Clone)]
pub(super) struct Region {
    pub(super) zips: BTreeSet<Zip>,
    /// Whether the region has more ZIPs.
    pub(super) is_partial: bool,
    /// The number of listings that matched its query.
    listings: u64,
    found_at: Instant,
}

impl Region {
    /// Returns whether the region is young, and a load has not changed it. This needs no facets.
    pub(super) async fn is_current(
        &self,
        app: &App,
        query: &str,
        age_max: Duration,
    ) -> ApiResult<bool> {
        if self.found_at.elapsed() >= age_max {
            return Ok(false);
        }
        let path = format!("/v1/search?body=false&limit=1&{query}");
        let found = configured(app.search.as_ref(), "search")?.get::<Faceted>(&path).await?;
        Ok(found.total.abs_diff(self.listings) <= self.listings / LISTINGS_PER_DIFFERENCE)
    }
}

/// Large regions, by the SHA-256 of their query, which includes the caller's ZIP limit.
pub(crate) struct Regions(Cache<Vec<u8>, Option<Region>>);

impl Regions {
    pub(crate) fn new() -> Regions {
        let bytes = |region: &Option<Region>| {
            region.as_ref().map_or(0, |region| 2 * region.zips.len() * size_of::<Zip>())
        };
        Regions(Cache::new(CACHE_BYTES, bytes))
    }
}

/// Caches regions as large as a state or the country, whose facets are costly and change slowly.
pub(super) async fn read(
    app: &App,
    query: &str,
    names_city: bool,
    age_max: Duration,
) -> ApiResult<Region> {
    let key = digest(&SHA256, query.as_bytes()).as_ref().to_vec();
    let mut entry = app.regions.0.entry(key).await;
    if let Some(region) = &*entry.value
        && region.is_current(app, query, age_max).await?
    {
        return Ok(region.clone());
    }
    let region = find(app, query, names_city).await?;
    *entry.value = (region.zips.len() >= FACET_VALUES_MAX).then(|| region.clone());
    Ok(region)
}

async fn find(app: &App, query: &str, names_city: bool) -> ApiResult<Region> {
    let search = configured(app.search.as_ref(), "search")?;
    let path = format!("/v1/search?facets=true&body=false&limit=1&{query}");
    let found_at = Instant::now();
    let first = search.get::<Faceted>(&path).await?;
    let listings = first.total;
    let region = |(zips, is_partial)| Region { zips, is_partial, listings, found_at };
    let Facets { city: cities, zip } = &first.facets;
    if zip.len() < FACET_VALUES_MAX || names_city || cities.is_empty() {
        return complete(search, &path, first).await.map(region);
    }
    let mut zips = BTreeSet::from_iter(known(zip));
    let mut is_partial = cities.len() == FACET_VALUES_MAX;
    let paths = cities.iter().map(|city| format!("{path}&city={}", encode(&city.name)));
    let read =
        |path: String| async move { complete(search, &path, search.get(&path).await?).await };
    let reads: Vec<_> = paths.map(read).collect();
    let mut reads = stream::iter(reads).buffered(CONCURRENT_SEARCHES);
    while let Some((found, has_more)) = reads.try_next().await? {
        is_partial |= has_more;
        for zip in &found - &zips {
            if zips.len() == ZIPS_MAX {
                return Ok(region((zips, true)));
            }
            zips.insert(zip);
        }
    }
    Ok(region((zips, is_partial)))
}

/// Returns a region's ZIPs, followed by those from which its annual changes may borrow.
pub(super) async fn with_neighbours(
    app: &App,
    zips: &BTreeSet<Zip>,
    may_read: impl Fn(&Zip) -> bool,
) -> ApiResult<Vec<Zip>> {
    let mut possible = change::neighbours(zips);
    possible.retain(may_read);
    let mut all = Vec::from_iter(zips.iter().copied());
    for some in possible.chunks(FACET_VALUES_MAX) {
        if all.len() >= ZIPS_MAX {
            break;
        }
        let query = Vec::from_iter(some.iter().map(|zip| format!("zip={zip}"))).join("&");
        all.extend(find(app, &query, true).await?.zips);
    }
    all.truncate(ZIPS_MAX);
    Ok(all)
}
