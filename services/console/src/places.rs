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
use platbook_protocol::Zip;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::facets::{Faceted, Facets};
use crate::reply::{ApiResult, configured};

const LABELS_PER_KIND: usize = 25;
const CONCURRENT_QUERIES: usize = 4;
const CENTRE_AGE_MAX: Duration = Duration::from_secs(600);
/// The zoom level at which ZIP codes appear beside the cities.
const ZIP_ZOOM_MIN: u8 = 12;
/// A label is the centre of the listings within this many degrees, since city names are not unique.
const REGION_DEGREES: f64 = 2.0;

#[derive(Default, Serialize)]
pub(crate) struct Places {
    labels: Vec<Label>,
    /// The centres of small groups of listings.
    homes: Vec<[f64; 2]>,
}

#[derive(Serialize)]
struct Label {
    /// The search parameter that selects the place: `city` or `zip`.
    kind: &'static str,
    name: String,
    at: Option<[f64; 2]>,
}

#[derive(Deserialize)]
struct Clustered {
    clusters: Vec<Cluster>,
}

#[derive(Deserialize)]
struct Cluster {
    lat: f64,
    lon: f64,
    listings: f64,
}

/// Handles `GET /api/places?bounds=S,W,N,E&zoom=Z`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<Places>> {
    let search = configured(app.search.as_ref(), "search")?;
    let parameter = |name| params::decode(params::raw_value(&uri, name).unwrap_or_default());
    let zoom: u8 = value("zoom", &parameter("zoom")?)?;
    let corners: ApiResult<Vec<f64>> =
        parameter("bounds")?.split(',').map(|corner| value("bounds", corner)).collect();
    let [south, west, north, east] = corners?[..] else {
        return Err(bad("bounds: expected south,west,north,east"));
    };
    if reader.is_limited() {
        return Ok(Json(Places::default()));
    }
    let area = format!("bounds={south},{west},{north},{east}");
    let names = format!("/v1/search?{area}&facets=true&body=false&limit=1");
    let cells = format!("/v1/clusters?{area}&zoom={}", zoom.min(18) + 2);
    let (Faceted { facets, .. }, Clustered { clusters }) =
        tokio::try_join!(search.get(&names), search.get(&cells))?;
    let region = region(south.midpoint(north).round(), west.midpoint(east).round());
    let labels: Vec<_> =
        labels(facets, zoom).into_iter().map(|label| locate(&app, label, &region)).collect();
    let mut labels: Vec<Label> =
        stream::iter(labels).buffered(CONCURRENT_QUERIES).try_collect().await?;
    labels.retain(|label| label.at.is_some());
    Ok(Json(Places { labels, homes: clusters.chunks(1).filter_map(centre).collect() }))
}

/// Chooses the places to name, without their positions.
fn labels(Facets { city, mut zip }: Facets, zoom: u8) -> Vec<Label> {
    // The listings without a ZIP code are not a place.
    zip.retain(|facet| zoom >= ZIP_ZOOM_MIN && facet.name != Zip::Unknown.as_str());
    let mut labels = Vec::new();
    for (kind, facets) in [("city", city), ("zip", zip)] {
        let largest = facets.into_iter().take(LABELS_PER_KIND);
        labels.extend(largest.map(|facet| Label { kind, name: facet.name, at: None }));
    }
    labels
}

fn region(lat: f64, lon: f64) -> String {
    let corner =
        |by: f64| format!("{},{}", (lat + by).clamp(-90.0, 90.0), (lon + by).clamp(-180.0, 180.0));
    format!("{},{}", corner(-REGION_DEGREES), corner(REGION_DEGREES))
}

async fn locate(app: &App, label: Label, region: &str) -> ApiResult<Label> {
    let path =
        format!("/v1/clusters?bounds={region}&zoom=1&{}={}", label.kind, encode(&label.name));
    let load = async {
        let Clustered { clusters } = configured(app.search.as_ref(), "search")?.get(&path).await?;
        ApiResult::Ok(centre(&clusters))
    };
    // The name comes from a listing, so the path can be long.
    let key = digest(&SHA256, path.as_bytes()).as_ref().to_vec();
    Ok(Label { at: app.centres.get_or_load(key, CENTRE_AGE_MAX, load).await?, ..label })
}

/// Returns the mean position of the listings in `clusters`, to about ten metres.
fn centre(clusters: &[Cluster]) -> Option<[f64; 2]> {
    let total: f64 = clusters.iter().map(|one| one.listings).sum();
    let mean = |axis: fn(&Cluster) -> f64| {
        let sum: f64 = clusters.iter().map(|one| axis(one) * one.listings).sum();
        (sum / total * 1e4).round() / 1e4
    };
    (total > 0.0).then(|| [mean(|one| one.lat), mean(|one| one.lon)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facets::Facet;

    #[test]
    fn zip_codes_are_named_only_close_up_and_unknown_is_not_one() {
        let names = |zoom| {
            let facet = |name: &str| Facet { name: name.to_string(), listings: 1 };
            let zip = vec![facet("unknown"), facet("98032")];
            let labels = labels(Facets { city: vec![facet("Kent")], zip }, zoom);
            Vec::from_iter(labels.into_iter().map(|label| label.name))
        };
        assert_eq!(names(ZIP_ZOOM_MIN - 1), ["Kent"]);
        assert_eq!(names(ZIP_ZOOM_MIN), ["Kent", "98032"]);
    }
}
