//! The keys of the index of searches.
//!
//! Evaluating millions of searches per change would be too slow, so the database indexes each
//! active search in buckets: one per ZIP, per map cell covering its area, or per city. The
//! histories that digests read are indexed by the same buckets.
//!
//! Bucket keys and ranges are stored, so changing their computation requires rebuilding the index.

use platbook_criteria::place::Place;
use platbook_criteria::{Criteria, Measure, NumericField, city_key};
use platbook_listing::Listing;
use platbook_protocol::Zip;

use crate::users::saved::{Frequency, SavedSearch};

/// Tags the key of a ZIP bucket. Cell keys store their zoom level in the same bits.
const ZIP_KEY: Bucket = 0x7f << 56;
/// Tags the key of a city bucket.
const CITY_KEY: Bucket = 0x7e << 56;
/// Tags the key of the bucket of a favourite.
const LISTING_KEY: Bucket = 0x7d << 56;
/// The bucket for areas that are too large to cover with [`CELLS_MAX`] cells.
const ANYWHERE: Bucket = 0;
/// The zoom levels at which areas are indexed.
const LEVELS: [u8; 10] = [5, 6, 7, 8, 9, 10, 11, 12, 13, 14];
const CELLS_MAX: u64 = 16;
/// The cells of this level are about 60 km wide.
const LOCAL_LEVEL: Bucket = 9;
/// The digests of areas are due together in squares of this many cells on each side, as a power of
/// two. An area covers about four cells on each side.
const DISTRICT_BITS: u32 = 3;
/// The width of each coordinate in the key of a cell.
const COORDINATE_BITS: u32 = 28;
/// The granularity of prices in [`Ranges`], in dollars.
const PRICE_STEP: u64 = 1_000;
/// The maximum number of index entries in a page, and of buckets in one query.
pub(crate) const PAGE_ENTRIES: usize = 1_000;

/// The key of a bucket. It is never negative.
pub(crate) type Bucket = i64;
/// A bucket and a search ID. A scan visits the index in this order.
pub(crate) type Cursor = (Bucket, u64);

/// The prefilter of one search. It has false positives but no false negatives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ranges {
    /// In units of [`PRICE_STEP`], rounded outwards.
    pub(crate) price: (u16, u16),
    pub(crate) beds: (u8, u8),
}

/// Converts to a smaller integer type, saturating at `max`.
fn saturate<N: TryFrom<u64>>(number: u64, max: N) -> N {
    N::try_from(number).unwrap_or(max)
}

impl Ranges {
    fn new(criteria: &Criteria) -> Ranges {
        let limits = |of: NumericField| criteria.limits.iter().find(|limits| limits.of == of);
        let range = |of: NumericField| {
            limits(of).map_or((0, u64::MAX), |limits| {
                (limits.min.unwrap_or(0), limits.max.unwrap_or(u64::MAX))
            })
        };
        let price = range(NumericField::Price);
        let beds = range(NumericField::Beds);
        let price = [price.0 / PRICE_STEP, price.1.div_ceil(PRICE_STEP)];
        let [min_price, max_price] = price.map(|price| saturate(price, u16::MAX));
        let [min_beds, max_beds] = [beds.0, beds.1].map(|beds| saturate(beds, u8::MAX));
        Ranges { price: (min_price, max_price), beds: (min_beds, max_beds) }
    }

    pub(crate) fn may_match(&self, probe: Probe) -> bool {
        (self.price.0..=self.price.1).contains(&probe.price)
            && (self.beds.0..=self.beds.1).contains(&probe.beds)
    }
}

fn zip_bucket(zip: Zip) -> Bucket {
    ZIP_KEY | zip.as_str().parse().unwrap_or(i64::from(u32::MAX))
}

/// A hash collision only adds candidates.
fn city_bucket(city: &str) -> Bucket {
    CITY_KEY | hash(&city_key(city))
}

/// Returns the bucket of the searches that follow a listing as a favourite.
pub(crate) fn listing_bucket(id: &str) -> Bucket {
    LISTING_KEY | hash(id)
}

fn hash(text: &str) -> Bucket {
    let hash = blake3::hash(text.as_bytes());
    hash.as_bytes()[..7].iter().fold(0, |key, byte| key << 8 | i64::from(*byte))
}

/// Returns the buckets and the prefilter of a search, or `None` if it is not indexed.
pub(crate) fn index_entries(saved: &SavedSearch) -> Option<(Vec<Bucket>, Ranges)> {
    let criteria = saved.filter().ok().filter(|_| saved.is_active())?.criteria;
    Some((search_buckets(saved, &criteria), Ranges::new(&criteria)))
}

/// Returns the buckets of a search in order. A listing is in at most one of them, so a scan finds
/// each pair once.
fn search_buckets(saved: &SavedSearch, criteria: &Criteria) -> Vec<Bucket> {
    // A match must lie in all areas, so indexing any one of them is sufficient.
    let mut keys: Vec<Bucket> =
        match criteria.areas.iter().find_map(|area| area.cells(&LEVELS, CELLS_MAX)) {
            _ if saved.refinements.favourites => {
                saved.listings.iter().map(|id| listing_bucket(id)).collect()
            }
            _ if !criteria.zips.is_empty() => {
                criteria.zips.iter().copied().map(zip_bucket).collect()
            }
            Some(cells) => cells.into_iter().map(u64::cast_signed).collect(),
            None if criteria.cities.is_empty() => vec![ANYWHERE],
            None => criteria.cities.iter().map(|city| city_bucket(city)).collect(),
        };
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// A group of digests that read mostly the same histories.
pub(crate) struct District {
    /// The bucket of a ZIP or a city, or that of the first cell in a square of cells.
    pub(crate) key: Bucket,
    /// The position of an area within the square, below [`District::RANKS`]. It follows a Z-order
    /// curve, so any run of a crowded district's digests covers few cells.
    pub(crate) rank: u64,
}

impl District {
    pub(crate) const RANKS: u64 = 1 << (2 * DISTRICT_BITS);

    /// Returns `None` for a search that reads no histories.
    pub(crate) fn of(saved: &SavedSearch) -> Option<District> {
        let buckets = search_buckets(saved, &saved.filter().ok()?.criteria);
        let first = *buckets.first().filter(|_| is_matched_when_due(saved, &buckets))?;
        if first >= CITY_KEY {
            return Some(District { key: first, rank: 0 });
        }
        let bit = |at: u32| first.cast_unsigned() >> at & 1;
        let pairs =
            (0..DISTRICT_BITS).map(|at| (bit(COORDINATE_BITS + at) << 1 | bit(at)) << (2 * at));
        let within: Bucket = (1 << DISTRICT_BITS) - 1;
        Some(District { key: first & !(within << COORDINATE_BITS | within), rank: pairs.sum() })
    }
}

/// Returns whether a bucket is a place that is small enough to read all of its changes.
pub(crate) fn is_local(bucket: Bucket) -> bool {
    bucket >> 56 >= LOCAL_LEVEL && bucket >> 56 != LISTING_KEY >> 56
}

/// Returns whether a search is matched when its email is due, rather than at each change.
pub(crate) fn is_matched_when_due(saved: &SavedSearch, buckets: &[Bucket]) -> bool {
    saved.when != Frequency::Instant
        && !saved.refinements.favourites
        && buckets.iter().copied().all(is_local)
}

/// Returns the buckets to scan for a listing.
pub(crate) fn buckets(zip: Zip, listing: &Listing<'_>) -> Vec<Bucket> {
    let place = listing.coordinates().and_then(|(lat, lon)| Place::try_new(lat, lon));
    let cells = place.into_iter().flat_map(|place| place.cells(LEVELS));
    [zip_bucket(zip), ANYWHERE]
        .into_iter()
        .chain(cells.map(u64::cast_signed))
        .chain(listing.address().city.as_deref().map(city_bucket))
        .collect()
}

/// The values of a listing that the prefilter tests.
#[derive(Clone, Copy)]
pub(crate) struct Probe {
    pub(crate) price: u16,
    pub(crate) beds: u8,
}

impl Probe {
    pub(crate) fn new(listing: &Listing<'_>) -> Probe {
        Probe {
            price: saturate(Measure::Price.of(listing).unwrap_or(0) / PRICE_STEP, u16::MAX),
            beds: listing.beds().map_or(0, |beds| saturate(beds.into(), u8::MAX)),
        }
    }
}

pub(crate) struct IndexEntry {
    pub(crate) key: Cursor,
    pub(crate) ranges: Ranges,
    /// The search's conditions, if the index has them. See [`crate::model::rule`].
    pub(crate) conditions: Option<String>,
}

/// A request for the entries of one bucket whose price range overlaps `price`.
pub(crate) struct BucketQuery {
    pub(crate) bucket: Bucket,
    /// Entries up to and including this search ID are skipped.
    pub(crate) after: u64,
    pub(crate) price: (u16, u16),
    /// Entries that require more bedrooms are skipped.
    pub(crate) beds_max: u8,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_bucket_keys_are_stable() {
        assert_eq!(zip_bucket("98103".parse().unwrap()), 0x7f00_0000_0001_7f37);
        assert_eq!(city_bucket("Saint Paul"), 0x7eef_2ec0_7c59_7a71);
    }
}
