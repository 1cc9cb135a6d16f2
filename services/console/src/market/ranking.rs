//! Compares the cities and ZIPs of a region, for homes for sale.
//!
//! Search names the region's ZIPs, and `recent` supplies their homes. A request that cannot read
//! all of them in time reports its progress instead of figures that would cover part of a city.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use http::{Method, Uri};
use platbook_api::{ApiError, Reader, params};
use platbook_criteria::{MAY_REPEAT, bad, city_key};
use platbook_listing::Date;
use platbook_protocol::Zip;
use platbook_protocol::problem::Code;
use platbook_server::blocking::blocking;
use platbook_valuation::HomeType;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::change::{ChangeInterval, Indexes};
use super::recent::{self, Home, Loaded, Recent, YEAR_DAYS};
use super::region::{self, Region};
use super::statistics::{self, Row, median, median_f64};
use super::supply;
use crate::app::App;
use crate::reply::ApiResult;
use crate::search::restricted_query;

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
    /// The number of ZIPs whose figures are from an earlier read, and may lack later changes.
    unchecked: usize,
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
        // Many homes share a few spellings, so each spelling is normalized once.
        let mut spellings: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (city, home) in self.homes(own).filter_map(|it| Some((it.row().city.as_deref()?, it))) {
            spellings.entry(city).or_default().push(home);
        }
        let mut cities: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (city, homes) in spellings {
            cities.entry(city_key(city)).or_default().extend(homes);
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
    let Region { zips, is_partial, .. } =
        region::read(&app, &filters.join("&"), !named.is_empty(), region::AGE_MAX).await?;
    let wanted = region::with_neighbours(&app, &zips, |zip| reader.may_read(zip)).await?;
    let today = app.today();
    let (loaded, flagged) =
        tokio::join!(recent::read_all(&app, &wanted, today), flagged(&app, &zips));
    let Loaded { zips: loaded, unchecked } = loaded?;
    if loaded.len() < wanted.len() {
        return Ok(Json(Ranking { pending: wanted.len() - loaded.len(), ..Ranking::default() }));
    }
    let survey = Survey { zips, loaded, named, home_type, flagged };
    let ranking = blocking(move || survey.rank(today)).await;
    let ranking = ranking.map_err(|lost| ApiError::new(Code::Internal, lost.to_string()))?;
    Ok(Json(Ranking { partial: is_partial, unchecked, ..ranking }))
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
        let sales = (0..count).flat_map(|n| {
            let ago = n * 80 / count;
            [sale(ago, 600_000), sale(365 + ago, 400_000)]
        });
        let all = [row(r#""Status":"Active""#.to_string())].into_iter().chain(sales);
        let rows = all.enumerate().map(|(id, row)| (id.to_string(), row)).collect();
        recent::select(&rows, Date(20_050))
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
