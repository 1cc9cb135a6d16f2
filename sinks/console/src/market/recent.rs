//! The part of each ZIP that rankings use: its active listings and its recent sales.
//!
//! Screening a ZIP's sales costs more than ranking them, so the result is kept for as long as the
//! ZIP has the same version, and the day is the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_listing::{Date, Market};
use platbook_protocol::Zip;
use tokio::time::{Instant, timeout};

use super::mirrors;
use super::statistics::{self, Row, Stage};
use super::version::{Head, Version};
use crate::app::App;
use crate::cache::Cache;
use crate::reply::ApiResult;

/// A ranking completes only if its rows fit. This allows 1.7 MB for each of its ZIPs.
const CACHE_BYTES: usize = 256 << 20;
/// After this long, a request starts reading no further ZIP.
const READ_TIME: Duration = Duration::from_secs(5);
/// The age up to which an extract is used without a check, if there is no time for one. A ranking
/// of ZIPs that change faster than they can be read would otherwise never complete.
const UNCHECKED_AGE_MAX: Duration = Duration::from_secs(300);
/// How long a ranking waits for a store that confirms no progress, before it uses its extracts.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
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

pub(crate) struct Extracts(Cache<Zip, Option<Extract>>);

impl Extracts {
    pub(crate) fn new() -> Extracts {
        let bytes = |extract: &Option<Extract>| extract.as_ref().map_or(0, |it| it.bytes);
        Extracts(Cache::new(CACHE_BYTES, bytes))
    }

    pub(super) fn has_evicted(&self) -> bool {
        self.0.has_evicted()
    }

    pub(super) fn basis(&self, zip: Zip) -> Option<Basis> {
        self.0.peek(&zip, |extract| Some(extract.as_ref()?.basis))?
    }

    fn unchecked(&self, zip: Zip, today: Date) -> Option<Recent> {
        let Extract { basis, homes, .. } = self.0.peek(&zip, Clone::clone)??;
        (basis.today == today && basis.current_at.elapsed() < UNCHECKED_AGE_MAX).then_some(homes)
    }
}

/// Returns the recent homes of a ZIP, with every change that has been acknowledged.
pub(super) async fn read(app: &App, zip: Zip, today: Date) -> ApiResult<Recent> {
    let requested = Instant::now();
    let mut entry = app.extracts.0.entry(zip).await;
    let started = Instant::now();
    if let Some(Extract { basis, homes, .. }) = &mut *entry.value
        && basis.today == today
    {
        // Requests that arrived before the last check began can share its result.
        if basis.current_at > requested {
            return Ok(homes.clone());
        }
        if let Some(version) = basis.version
            && mirrors::is_at(app, zip, version).await?
        {
            basis.current_at = started;
            return Ok(homes.clone());
        }
    }
    let contents = mirrors::read(app, zip).await?;
    let homes = select(&contents.rows, today);
    *entry.value = Some(Extract {
        basis: Basis { version: contents.version, today, current_at: started },
        homes: homes.clone(),
        bytes: homes.capacity() * size_of::<Home>()
            + homes.iter().map(Home::heap_bytes).sum::<usize>(),
    });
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

/// The reads of one request.
struct Round<'a> {
    app: &'a App,
    today: Date,
    deadline: Instant,
    /// Once the store has failed, no further ZIP that has an extract waits for it.
    has_failed: AtomicBool,
}

impl Round<'_> {
    async fn find(&self, zip: Zip) -> ApiResult<Found> {
        let Round { app, today, .. } = *self;
        if Instant::now() > self.deadline {
            return Ok(app.extracts.unchecked(zip, today).map_or(Found::Pending, Found::Unchecked));
        }
        let earlier = app.freshness.stale_for().and_then(|_| app.extracts.unchecked(zip, today));
        let Some(earlier) = earlier else { return read(app, zip, today).await.map(Found::Current) };
        // The stream also stalls while another shard is down, or while it waits to reconnect.
        if !self.has_failed.load(Ordering::Relaxed)
            && is_readable(app, zip).await
            && let Ok(homes) = read(app, zip, today).await
        {
            return Ok(Found::Current(homes));
        }
        self.has_failed.store(true, Ordering::Relaxed);
        Ok(Found::Unchecked(earlier))
    }
}

/// Unlike [`read`], this holds nothing that other requests would wait for during an outage.
async fn is_readable(app: &App, zip: Zip) -> bool {
    timeout(PROBE_TIMEOUT, Head::read(&app.client, zip)).await.is_ok_and(|head| head.is_ok())
}

pub(super) async fn read_all(app: &App, zips: &[Zip], today: Date) -> ApiResult<Loaded> {
    let deadline = Instant::now() + READ_TIME;
    let round = Round { app, today, deadline, has_failed: AtomicBool::new(false) };
    let read_one = async |zip: Zip| round.find(zip).await.map(|found| (zip, found));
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
