//! The part of each ZIP that rankings use: its active listings and its recent sales.
//!
//! Screening a ZIP's sales costs more than ranking them, so the result is kept for as long as the
//! ZIP has the same version, and the day is the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use platbook_listing::{Date, Market};
use platbook_protocol::Zip;
use tokio::time::{Instant, timeout_at};

use super::mirrors;
use super::statistics::{self, Row, Stage};
use super::version::Version;
use crate::app::App;
use crate::cache::Cache;
use crate::reply::ApiResult;
use crate::store::read_store;

/// A ranking completes only if its rows fit. This allows 1.7 MB for each of its ZIPs.
const CACHE_BYTES: usize = 256 << 20;
/// Enough for the ZIPs of a dozen different rankings. An evicted turn only allows a repeated read.
const TURNS_BYTES: usize = 1 << 20;
/// After this long, a request starts no further read, and waits for no ZIP that has an extract.
const READ_TIME: Duration = Duration::from_secs(5);
/// The wait for ZIPs that have an extract, while the store confirms no progress.
const FAILING_READ_TIME: Duration = Duration::from_secs(1);
/// The age up to which an extract is used without a check, if there is no time for one. A ranking
/// of ZIPs that change faster than they can be read would otherwise never complete.
const UNCHECKED_AGE_MAX: Duration = Duration::from_secs(300);
/// Half of the console's limit, so that a ranking does not hold up the pages of single ZIPs.
const CONCURRENT_READS: usize = 8;
pub(super) const YEAR_DAYS: i32 = 365;
pub(super) const QUARTER_DAYS: i32 = 91;

/// The active listings of a ZIP, and its recent sales.
pub(super) type Recent = Arc<Vec<Home>>;

pub(super) enum Home {
    Active { id: String, row: Row },
    Sold(Row),
}

impl Home {
    pub(super) fn row(&self) -> &Row {
        let (Home::Active { row, .. } | Home::Sold(row)) = self;
        row
    }

    pub(super) fn active(&self) -> Option<(&String, &Row)> {
        if let Home::Active { id, row } = self { Some((id, row)) } else { None }
    }

    pub(super) fn sale(&self) -> Option<&Row> {
        if let Home::Sold(row) = self { Some(row) } else { None }
    }

    fn heap_bytes(&self) -> usize {
        self.active().map_or(0, |(id, _)| id.len()) + self.row().heap_bytes()
    }
}

pub(super) fn select(rows: &BTreeMap<String, Row>, today: Date) -> Recent {
    let at =
        |stage| rows.iter().filter(move |(_, it)| it.market == Market::Sale && it.stage == stage);
    let mut sales =
        statistics::screened(&at(Stage::Closed).map(|(_, row)| row).collect::<Vec<_>>());
    sales.retain(|row| row.day <= Some(today));
    // An undisclosed price still counts towards the pace of sales.
    let priced = sales.iter().filter(|row| row.price.is_some()).filter_map(|row| row.day).max();
    let last = priced.or(sales.iter().filter_map(|row| row.day).max());
    sales.retain(|row| row.day > last.map(|day| Date(day.0 - YEAR_DAYS - QUARTER_DAYS)));
    let active =
        at(Stage::Active).map(|(id, row)| Home::Active { id: id.clone(), row: row.clone() });
    Arc::new(active.chain(sales.into_iter().map(Home::Sold)).collect())
}

/// The state from which an extract was made.
#[derive(Clone, Copy)]
pub(super) struct Basis {
    pub(super) version: Option<Version>,
    pub(super) today: Date,
    /// The extract includes every change that was acknowledged before this time.
    pub(super) current_at: Instant,
}

#[derive(Clone)]
struct Extract {
    basis: Basis,
    homes: Recent,
    bytes: usize,
}

pub(crate) struct Extracts {
    /// An entry is never held across a read of the store, so it stays available during an outage.
    values: Cache<Zip, Option<Extract>>,
    /// The request that holds a ZIP's entry reads the ZIP, and others wait for its result.
    turns: Cache<Zip, ()>,
}

impl Extracts {
    pub(crate) fn new() -> Extracts {
        let bytes = |extract: &Option<Extract>| extract.as_ref().map_or(0, |it| it.bytes);
        Extracts { values: Cache::new(CACHE_BYTES, bytes), turns: Cache::new(TURNS_BYTES, |()| 0) }
    }

    pub(super) fn has_evicted(&self) -> bool {
        self.values.has_evicted()
    }

    pub(super) fn basis(&self, zip: Zip) -> Option<Basis> {
        self.values.peek(&zip, |extract| Some(extract.as_ref()?.basis))?
    }

    async fn get(&self, zip: Zip, today: Date) -> Option<Extract> {
        self.values.entry(zip).await.value.clone().filter(|it| it.basis.today == today)
    }

    async fn put(&self, zip: Zip, extract: Extract) {
        *self.values.entry(zip).await.value = Some(extract);
    }
}

/// Returns the recent homes of a ZIP, with every change that has been acknowledged.
pub(super) async fn read(app: &App, zip: Zip, today: Date) -> ApiResult<Recent> {
    let requested = Instant::now();
    // Without a deadline, each request would wait for the timeouts of all that precede it.
    let _turn = read_store(app, app.extracts.turns.entry(zip).map(Ok)).await?;
    let started = Instant::now();
    if let Some(mut extract) = app.extracts.get(zip, today).await {
        let homes = extract.homes.clone();
        // Requests that arrived before the last check began can share its result.
        if extract.basis.current_at > requested {
            return Ok(homes);
        }
        if let Some(version) = extract.basis.version
            && mirrors::is_at(app, zip, version).await?
        {
            extract.basis.current_at = started;
            app.extracts.put(zip, extract).await;
            return Ok(homes);
        }
    }
    let contents = mirrors::read(app, zip).await?;
    let homes = select(&contents.rows, today);
    let extract = Extract {
        basis: Basis { version: contents.version, today, current_at: started },
        homes: homes.clone(),
        bytes: homes.capacity() * size_of::<Home>()
            + homes.iter().map(Home::heap_bytes).sum::<usize>(),
    };
    app.extracts.put(zip, extract).await;
    Ok(homes)
}

/// The recent homes of several ZIPs.
pub(super) struct Loaded {
    /// In the requested order, without the ZIPs for which there was no time.
    pub(super) zips: Vec<Recent>,
    /// The number of those that may lack acknowledged changes.
    pub(super) unchecked: usize,
}

/// What a request has found for one ZIP.
enum Found {
    Current(Recent),
    Unchecked(Recent),
    Pending,
}

/// Reads a ZIP for a request that began at `started`, or falls back on a young extract.
async fn find(app: &App, zip: Zip, today: Date, started: Instant) -> ApiResult<Found> {
    let is_young = |extract: &Extract| extract.basis.current_at.elapsed() < UNCHECKED_AGE_MAX;
    let Some(earlier) = app.extracts.get(zip, today).await.filter(is_young) else {
        if started.elapsed() > READ_TIME {
            return Ok(Found::Pending);
        }
        return read(app, zip, today).await.map(Found::Current);
    };
    // A stalled stream only shortens the wait. Another shard may be down, or the store may be back.
    let deadline =
        started + if app.freshness.stale_for().is_some() { FAILING_READ_TIME } else { READ_TIME };
    if Instant::now() < deadline
        && let Ok(Ok(homes)) = timeout_at(deadline, read(app, zip, today)).await
    {
        return Ok(Found::Current(homes));
    }
    Ok(Found::Unchecked(earlier.homes))
}

pub(super) async fn read_all(app: &App, zips: &[Zip], today: Date) -> ApiResult<Loaded> {
    let started = Instant::now();
    let read_one = async |zip: Zip| find(app, zip, today, started).await.map(|found| (zip, found));
    // The missing and oldest extracts come first, so that repeated requests make progress.
    let mut order = zips.to_vec();
    order.sort_by_cached_key(|zip| app.extracts.basis(*zip).map(|basis| basis.current_at));
    let reads = Vec::from_iter(order.into_iter().map(read_one));
    let mut found: BTreeMap<Zip, Found> =
        stream::iter(reads).buffer_unordered(CONCURRENT_READS).try_collect().await?;
    let unchecked = found.values().filter(|it| matches!(it, Found::Unchecked(_))).count();
    let homes = |zip| match found.remove(zip)? {
        Found::Current(homes) | Found::Unchecked(homes) => Some(homes),
        Found::Pending => None,
    };
    Ok(Loaded { zips: zips.iter().filter_map(homes).collect(), unchecked })
}
