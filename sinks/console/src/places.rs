//! Derives map labels and built-up areas from the listings, so that maps need no gazetteer.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Uri;
use platbook_api::{Reader, params};
use platbook_criteria::{bad, value};
use platbook_http::encode;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use crate::api::{ApiResult, configured, take_array};
use crate::app::App;

const LABELS_PER_KIND: usize = 25;
const CONCURRENT_QUERIES: usize = 4;
const CENTRE_AGE_MAX: Duration = Duration::from_secs(600);
/// Each kind of label, with the zoom level at which it appears.
const KINDS: [(&str, u8); 2] = [("city", 0), ("zip", 12)];
/// A label is the centre of the listings within this many degrees, since city names are not unique.
const REGION_DEGREES: f64 = 2.0;

/// Handles `GET /api/places?bounds=S,W,N,E&zoom=Z`.
pub(crate) async fn get(State(app): State<Arc<App>>, reader: Reader, uri: Uri) -> ApiResult {
    let search = configured(app.search.as_ref(), "search")?;
    let parameter = |name| params::decode(params::raw_value(&uri, name).unwrap_or_default());
    let zoom: u8 = value("zoom", &parameter("zoom")?)?;
    let corners: ApiResult<Vec<f64>> =
        parameter("bounds")?.split(',').map(|corner| value("bounds", corner)).collect();
    let [south, west, north, east] = corners?[..] else {
        return Err(bad("bounds: expected south,west,north,east"));
    };
    if reader.is_limited() {
        return Ok(Json(json!({"labels": [], "homes": []})));
    }
    let area = format!("bounds={south},{west},{north},{east}");
    let names = format!("/v1/search?{area}&facets=true&body=false&limit=1");
    let cells = format!("/v1/clusters?{area}&zoom={}", zoom.min(18) + 2);
    let (mut names, mut cells) = tokio::try_join!(search.json(&names), search.json(&cells))?;
    let region = region(south.midpoint(north).round(), west.midpoint(east).round());
    let mut labels = Vec::new();
    for (kind, _) in KINDS.into_iter().filter(|(_, from)| zoom >= *from) {
        let facets = take_array(&mut names["facets"], kind).into_iter().take(LABELS_PER_KIND);
        labels.extend(facets.map(|facet| label(&app, kind, facet, &region)));
    }
    let mut labels: Vec<Value> =
        stream::iter(labels).buffered(CONCURRENT_QUERIES).try_collect().await?;
    // The listings without a ZIP code are not a place.
    labels.retain(|label| !label["at"].is_null() && label["name"] != "unknown");
    let homes: Vec<_> = take_array(&mut cells, "clusters").chunks(1).filter_map(centre).collect();
    Ok(Json(json!({"labels": labels, "homes": homes})))
}

fn region(lat: f64, lon: f64) -> String {
    let corner =
        |by: f64| format!("{},{}", (lat + by).clamp(-90.0, 90.0), (lon + by).clamp(-180.0, 180.0));
    format!("{},{}", corner(-REGION_DEGREES), corner(REGION_DEGREES))
}

async fn label(app: &App, kind: &str, facet: Value, region: &str) -> ApiResult<Value> {
    let name = facet["name"].as_str().unwrap_or_default();
    let path = format!("/v1/clusters?bounds={region}&zoom=1&{kind}={}", encode(name));
    let load = async {
        let mut page = configured(app.search.as_ref(), "search")?.json(&path).await?;
        ApiResult::Ok(centre(&take_array(&mut page, "clusters")))
    };
    // The name comes from a listing, so the path can be long.
    let key = digest(&SHA256, path.as_bytes()).as_ref().to_vec();
    let at = app.centres.get_or_load(key, CENTRE_AGE_MAX, load).await?;
    Ok(json!({"kind": kind, "name": name, "at": at}))
}

/// Returns the mean position of the listings in `clusters`, to about ten metres.
fn centre(clusters: &[Value]) -> Option<[f64; 2]> {
    let weight = |cluster: &Value| cluster["listings"].as_f64();
    let total: f64 = clusters.iter().filter_map(weight).sum();
    let mean = |axis: &str| {
        let sum: f64 =
            clusters.iter().filter_map(|one| Some(one[axis].as_f64()? * weight(one)?)).sum();
        (sum / total * 1e4).round() / 1e4
    };
    (total > 0.0).then(|| ["lat", "lon"].map(mean))
}
