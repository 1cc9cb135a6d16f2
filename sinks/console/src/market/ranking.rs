//! Compares the cities and ZIPs of a region, for homes for sale.
//!
//! Search names the region's ZIPs. Their recent rows are cached, and a request that cannot read all
//! of them in time reports its progress instead of figures that would cover only part of a city.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{Method, Uri};
use platbook_api::{ApiError, Reader, params};
use platbook_criteria::{MAY_REPEAT, bad, city_key};
use platbook_http::encode;
use platbook_listing::{Date, Market};
use platbook_protocol::Zip;
use platbook_protocol::problem::Code;
use platbook_server::blocking::blocking;
use platbook_valuation::HomeType;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::change::{self, ChangeInterval, Indexes};
use super::statistics::{self, Row, Stage, median, median_f64};
use super::zips::{Region, ZIPS_MAX, complete, known};
use super::{supply, with_rows};
use crate::api::{ApiResult, configured};
use crate::app::App;
use crate::cache::Expiring;
use crate::facets::{FACET_VALUES_MAX, Faceted, Facets};
use crate::search::restricted_query;

/// A ranking completes only if its rows fit. This allows 1.7 MB for each of its ZIPs.
const ROWS_CACHE_BYTES: usize = 256 << 20;
const REGIONS_CACHE_BYTES: usize = 1 << 20;
const AGE_MAX: Duration = Duration::from_secs(300);
/// After this long, a request starts reading no further ZIP.
const READ_TIME: Duration = Duration::from_secs(5);
/// Half of the console's limit, so that a ranking does not hold up the pages of single ZIPs.
const CONCURRENT_READS: usize = 8;
/// The pauses before the first rounds of [`prefetch`], while the search service may not be ready.
const PREFETCH_PAUSES_S: [u64; 3] = [2, 8, 30];
const PREFETCH_INTERVAL_S: u64 = 120;
const YEAR_DAYS: i32 = 365;
const QUARTER_DAYS: i32 = 91;

/// The active listings of a ZIP, and its recent sales.
type Recent = Arc<Vec<Home>>;

enum Home {
    Active { id: String, row: Row },
    Sold(Row),
}

impl Home {
    fn row(&self) -> &Row {
        let (Home::Active { row, .. } | Home::Sold(row)) = self;
        row
    }

    fn active(&self) -> Option<(&String, &Row)> {
        if let Home::Active { id, row } = self { Some((id, row)) } else { None }
    }

    fn sale(&self) -> Option<&Row> {
        if let Home::Sold(row) = self { Some(row) } else { None }
    }

    fn heap_bytes(&self) -> usize {
        self.active().map_or(0, |(id, _)| id.len()) + self.row().heap_bytes()
    }
}

pub(crate) struct RankingCache {
    rows: Expiring<Zip, Recent>,
    /// Large regions, by the SHA-256 of their query, which includes the caller's ZIP limit.
    regions: Expiring<Vec<u8>, Region>,
}

impl RankingCache {
    pub(crate) fn new() -> RankingCache {
        let rows = Expiring::expiring(ROWS_CACHE_BYTES, |rows: &Recent| {
            size_of_val(&rows[..]) + rows.iter().map(Home::heap_bytes).sum::<usize>()
        });
        let regions = Expiring::expiring(REGIONS_CACHE_BYTES, |(zips, _): &Region| {
            2 * zips.len() * size_of::<Zip>()
        });
        RankingCache { rows, regions }
    }
}

#[derive(Deserialize)]
struct BriefPage {
    briefs: Vec<Brief>,
    cursor: Option<String>,
}

#[derive(Deserialize)]
struct Brief {
    id: String,
}

#[derive(Default, Serialize)]
pub(crate) struct Ranking {
    cities: Vec<Place>,
    zips: Vec<Place>,
    /// The date of the region's latest sale, on which all periods end.
    until: Option<String>,
    /// The number of ZIPs that are still to be read. Until it is 0, there are no places.
    pending: usize,
    /// Whether the region has more ZIPs than were ranked.
    partial: bool,
}

#[derive(Debug, Serialize)]
struct Place {
    zip: Option<String>,
    city: Option<String>,
    sales: usize,
    price: Option<f64>,
    annual_change: Option<f64>,
    annual_change_interval: Option<ChangeInterval>,
    inventory: usize,
    months_of_supply: Option<f64>,
    days: Option<f64>,
    sale_to_list: Option<f64>,
    opportunities: Option<usize>,
}

/// Caches regions as large as a state or the country, whose facets are costly and change slowly.
async fn region(app: &App, query: &str, names_city: bool) -> ApiResult<Region> {
    let key = digest(&SHA256, query.as_bytes()).as_ref().to_vec();
    let mut entry = app.rankings.regions.entry(key).await;
    if let Some((_, region)) = entry.value.as_ref().filter(|(at, _)| at.elapsed() < AGE_MAX) {
        return Ok(region.clone());
    }
    let region = find_region(app, query, names_city).await?;
    *entry.value = (region.0.len() >= FACET_VALUES_MAX).then(|| (Instant::now(), region.clone()));
    Ok(region)
}

async fn find_region(app: &App, query: &str, names_city: bool) -> ApiResult<Region> {
    let search = configured(app.search.as_ref(), "search")?;
    let path = format!("/v1/search?facets=true&body=false&limit=1&{query}");
    let first = search.get::<Faceted>(&path).await?;
    let Facets { city: cities, zip } = &first.facets;
    if zip.len() < FACET_VALUES_MAX || names_city || cities.is_empty() {
        return complete(search, &path, first).await;
    }
    let mut zips = BTreeSet::from_iter(known(zip));
    let mut is_partial = cities.len() == FACET_VALUES_MAX;
    let paths = cities.iter().map(|city| format!("{path}&city={}", encode(&city.name)));
    let read =
        |path: String| async move { complete(search, &path, search.get(&path).await?).await };
    let reads: Vec<_> = paths.map(read).collect();
    let mut reads = stream::iter(reads).buffered(CONCURRENT_READS);
    while let Some((found, has_more)) = reads.try_next().await? {
        is_partial |= has_more;
        for zip in &found - &zips {
            if zips.len() == ZIPS_MAX {
                return Ok((zips, true));
            }
            zips.insert(zip);
        }
    }
    Ok((zips, is_partial))
}

fn recent(rows: &BTreeMap<String, Row>, today: Date) -> Recent {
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

/// Returns the recent rows of a ZIP, or `None` if it is too late to start reading them.
async fn read_recent(app: &App, zip: Zip, deadline: Instant) -> ApiResult<Option<Recent>> {
    if Instant::now() > deadline {
        return Ok(None);
    }
    let load = with_rows(app, zip, |rows| recent(rows, app.today()));
    app.rankings.rows.get_or_load(zip, AGE_MAX, load).await.map(Some)
}

/// Keeps the ZIPs of the default ranking current, so that a visitor waits only for the latest
/// changes, even after a load. It caches no figures, which could be out of date by that time.
pub(crate) async fn prefetch(app: &App) {
    for seconds in PREFETCH_PAUSES_S.into_iter().chain(std::iter::repeat(PREFETCH_INTERVAL_S)) {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        // The services log their failures, and a visitor's request tries again.
        let Ok((zips, _)) = find_region(app, "", false).await else { continue };
        for zip in zips {
            // In a full cache, every round would read whole ZIPs again, and evict visitors' own.
            if app.markets.has_evicted() {
                return;
            }
            if with_rows(app, zip, |_| ()).await.is_err() {
                break;
            }
        }
    }
}

/// Returns the IDs of the opportunities, or `None` if they are unavailable or too many.
async fn flagged(app: &App, zips: &BTreeSet<Zip>) -> Option<BTreeSet<String>> {
    let zips: Vec<&str> = zips.iter().map(Zip::as_str).collect();
    let request = json!({"format": "brief", "limit": 10_000, "zip": zips});
    let comps = app.comps.as_ref().filter(|_| !zips.is_empty())?;
    let page = comps.submit(Method::POST, "/v1/opportunities", &request).await.ok()?;
    let BriefPage { briefs, cursor } = serde_json::from_value(page).ok()?;
    cursor.is_none().then(|| briefs.into_iter().map(|brief| brief.id).collect())
}

fn place(
    rows: &[&Home],
    [until, today]: [Date; 2],
    flagged: Option<&BTreeSet<String>>,
    indexes: &Indexes,
) -> Place {
    let active = || rows.iter().filter_map(|home| home.active());
    let sold = || rows.iter().filter_map(|home| home.sale());
    let year =
        || sold().filter(|row| row.price.is_some() && row.day > Some(Date(until.0 - YEAR_DAYS)));
    let (annual_change, annual_change_interval) =
        indexes.change(&Vec::from_iter(sold().filter_map(Row::indexed_sale))).unzip();
    Place {
        zip: None,
        city: statistics::city(rows.iter().map(|home| home.row())).map(String::from),
        sales: year().count(),
        price: median(year().filter_map(|row| row.price)),
        annual_change,
        annual_change_interval,
        months_of_supply: supply::months(active().count(), sold().filter_map(|row| row.day), today),
        inventory: active().count(),
        days: median(
            active().filter_map(|(_, row)| row.time_on_market?.days(today)).map(u64::from),
        ),
        sale_to_list: median_f64(
            year().filter_map(|it| Some(it.price? as f64 / it.asking_price? as f64)),
        ),
        opportunities: flagged.map(|ids| active().filter(|(id, _)| ids.contains(*id)).count()),
    }
}

/// Returns the other ZIPs with listings from which a region's annual changes may borrow.
async fn neighbours(app: &App, reader: &Reader, zips: &BTreeSet<Zip>) -> ApiResult<Vec<Zip>> {
    let mut possible = change::neighbours(zips);
    possible.retain(|zip| reader.may_read(zip));
    let mut found = Vec::new();
    for some in possible.chunks(FACET_VALUES_MAX) {
        let query = Vec::from_iter(some.iter().map(|zip| format!("zip={zip}"))).join("&");
        found.extend(find_region(app, &query, true).await?.0);
    }
    found.truncate(ZIPS_MAX.saturating_sub(zips.len()));
    Ok(found)
}

/// Everything from which a ranking is computed.
struct Survey {
    zips: BTreeSet<Zip>,
    /// The rows of `zips`, followed by those of their neighbours.
    loaded: Vec<Recent>,
    /// The keys of the cities that the request names.
    named: Vec<String>,
    home_type: Option<HomeType>,
    flagged: Option<BTreeSet<String>>,
}

impl Survey {
    fn homes<'a>(&'a self, zips: &'a [Recent]) -> impl Iterator<Item = &'a Home> {
        zips.iter().flat_map(|rows| rows.iter()).filter(|home| home.row().has_type(self.home_type))
    }

    fn rank(&self, today: Date) -> Ranking {
        let own = &self.loaded[..self.zips.len()];
        let sales = self.homes(own).filter_map(Home::sale);
        let until = sales.filter_map(|row| row.price.and(row.day)).max();
        let end = until.unwrap_or(today);
        let sales = self.homes(&self.loaded).filter_map(|home| home.sale()?.indexed_sale());
        let indexes = Indexes::fit(sales, end);
        let place = |rows: Vec<_>| place(&rows, [end, today], self.flagged.as_ref(), &indexes);
        let mut cities: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (city, home) in self.homes(own).filter_map(|it| Some((it.row().city.as_deref()?, it))) {
            cities.entry(city_key(city)).or_default().push(home);
        }
        // A neighbour that shares one ZIP with a named city is not covered.
        cities.retain(|city, _| self.named.is_empty() || self.named.contains(city));
        let zips = self.zips.iter().zip(own.chunks(1)).filter_map(|(zip, rows)| {
            let rows = Vec::from_iter(self.homes(rows));
            (!rows.is_empty()).then(|| Place { zip: Some(zip.to_string()), ..place(rows) })
        });
        Ranking {
            cities: cities.into_values().map(place).collect(),
            zips: zips.collect(),
            until: until.map(|day| day.to_string()),
            ..Ranking::default()
        }
    }
}

#[derive(Deserialize)]
struct TypeChoice {
    home_type: Option<HomeType>,
}

/// Handles `GET /api/rankings`. Its parameters are `home_type`, and those of a search, which
/// select the region.
pub(crate) async fn rankings(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<Ranking>> {
    let named = params::query(&uri, &MAY_REPEAT)?.into_iter().filter(|(name, _)| name == "city");
    let named: Vec<String> = named.map(|(_, city)| city_key(&city)).collect();
    let query = restricted_query(&reader, &uri)?;
    let Query(TypeChoice { home_type }) =
        Query::try_from_uri(&uri).map_err(|e| bad(e.body_text()))?;
    let filters = Vec::from_iter(query.split('&').filter(|it| !it.starts_with("home_type=")));
    let (zips, partial) = region(&app, &filters.join("&"), !named.is_empty()).await?;
    let wanted =
        Vec::from_iter(zips.iter().copied().chain(neighbours(&app, &reader, &zips).await?));
    let (deadline, today) = (Instant::now() + READ_TIME, app.today());
    let reads: Vec<_> = wanted.iter().map(|&zip| read_recent(&app, zip, deadline)).collect();
    let reads = stream::iter(reads).buffered(CONCURRENT_READS).try_collect::<Vec<_>>();
    let (loaded, flagged) = tokio::join!(reads, flagged(&app, &zips));
    let loaded: Vec<Recent> = loaded?.into_iter().flatten().collect();
    if loaded.len() < wanted.len() {
        return Ok(Json(Ranking { pending: wanted.len() - loaded.len(), ..Ranking::default() }));
    }
    let survey = Survey { zips, loaded, named, home_type, flagged };
    let ranking = blocking(move || survey.rank(today)).await;
    let ranking = ranking.map_err(|lost| ApiError::new(Code::Internal, lost.to_string()))?;
    Ok(Json(Ranking { partial, ..ranking }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an active listing, and as many sales at $600,000 as a year earlier at $400,000.
    fn rows(zip: u32, count: i32) -> Recent {
        let row = |fields: String| {
            let body = format!(r#"{{"Zip":"{zip}","SqFt":1000,"ListPrice":500000,{fields}}}"#);
            Row::of(platbook_listing::read(body.as_bytes()), 0).unwrap()
        };
        let sale = |ago: i32, price| {
            row(format!(r#""CloseDate":"{}","ClosePrice":{price}"#, Date(20_000 - ago)))
        };
        let sales = (0..count).flat_map(|n| [sale(n, 600_000), sale(365 + n, 400_000)]);
        let all = [row(r#""Status":"Active""#.to_string())].into_iter().chain(sales);
        recent(&all.enumerate().map(|(id, row)| (id.to_string(), row)).collect(), Date(20_050))
    }

    fn rank(loaded: &[Recent], home_type: Option<HomeType>) -> Vec<Place> {
        let zips = ["98103".parse().unwrap()].into();
        let flagged = Some(["0".to_string()].into());
        let survey =
            Survey { zips, loaded: loaded.to_vec(), named: Vec::new(), home_type, flagged };
        survey.rank(Date(20_000)).zips
    }

    #[test]
    fn the_annual_change_compares_equal_quarters_and_asking_prices_stay_apart() {
        let found = &rank(&[rows(98_103, 10)], Some(HomeType::House))[0];
        assert_eq!((found.sales, found.inventory, found.opportunities), (10, 1, Some(1)));
        assert_eq!(
            [found.price, found.annual_change, found.sale_to_list],
            [6e5, 0.5, 1.2].map(Some)
        );
        assert!(rank(&[rows(98_103, 10)], Some(HomeType::Condominium)).is_empty());
    }

    #[test]
    fn a_thin_zip_borrows_only_from_its_own_market() {
        let beside = |zip| json!(rank(&[rows(98_103, 2), rows(zip, 20)], None));
        let near = &beside(98_107)[0];
        assert!(near["annual_change"] == 0.5 && near["sales"] == 2, "{near}");
        assert_eq!(near["annual_change_interval"]["borrowed"], true);
        assert!(beside(10_001)[0]["annual_change"].is_null());
    }
}
