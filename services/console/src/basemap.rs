//! The layers beneath a map's pins: embedded shorelines, and optional outlines and street tiles.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use anyhow::{Context, ensure};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use flate2::read::GzDecoder;
use http::{HeaderMap, StatusCode, header};
use platbook_api::ApiError;
use platbook_api::params::{self, Segment};
use platbook_protocol::problem::Code;
use platbook_server::blocking::blocking;
use serde_json::{Value, json};

use crate::app::App;
use crate::files::File;
use crate::reply::{ApiResult, not_found};
use crate::settings::Streets;

/// Every browser downloads the whole outlines file.
const OUTLINES_BYTES_MAX: u64 = 16 << 20;
const RANGE_BYTES_MAX: u64 = 4 << 20;
/// The offset of the tile type in a PMTiles header, and its value for vector tiles.
const TILE_TYPE_OFFSET: usize = 99;
const VECTOR_TILES: u8 = 1;
const MAX_ZOOM_OFFSET: usize = 101;

/// SVG paths by tile name. `basemap/generate.py` describes the format.
static LAND: LazyLock<HashMap<String, File>> = LazyLock::new(|| {
    let text = GzDecoder::new(include_bytes!("../basemap/land.txt.gz").as_slice());
    let tile = |line: String| {
        let (name, path) = line.split_once(' ')?;
        Some((name.to_string(), File::new("text/plain", path.to_string().into())))
    };
    BufReader::new(text).lines().map_while(Result::ok).filter_map(tile).collect()
});

#[derive(Debug, clap::Args)]
pub(crate) struct MapArgs {
    /// GeoJSON or TopoJSON file with boundaries and water to draw on maps
    #[arg(long, value_name = "FILE", env = "PLATBOOK_CONSOLE_OUTLINES")]
    outlines: Option<PathBuf>,
    /// Street map: a raster tile URL with {z}, {x} and {y}, or a Protomaps PMTiles file
    #[arg(long, value_name = "URL|FILE", env = "PLATBOOK_CONSOLE_TILES")]
    tiles: Option<String>,
    /// Without --tiles, a raster tile URL that is loaded only for visitors who choose streets
    #[arg(long, value_name = "URL", env = "PLATBOOK_CONSOLE_OFFER_TILES")]
    offer_tiles: Option<String>,
    /// Credit for the outlines and tiles, shown on maps
    #[arg(long, value_name = "TEXT", env = "PLATBOOK_CONSOLE_MAP_ATTRIBUTION")]
    map_attribution: Option<String>,
}

enum Tiles {
    Template(String),
    /// A template that each visitor must choose first.
    Offered(String),
    Archive {
        file: Arc<std::fs::File>,
        bytes: u64,
        zoom_max: u8,
    },
}

/// The configured layers.
pub(crate) struct Basemap {
    outlines: Option<File>,
    tiles: Option<Tiles>,
    attribution: Option<String>,
}

impl Basemap {
    pub(crate) fn open(args: MapArgs) -> anyhow::Result<Basemap> {
        let outlines = args.outlines.map(|path| {
            read_outlines(&path).with_context(|| format!("invalid --outlines {}", path.display()))
        });
        let tiles = args
            .tiles
            .map(|source| open_tiles(&source).with_context(|| format!("invalid --tiles {source}")));
        let offered = args.offer_tiles.map(|url| match open_tiles(&url) {
            Ok(Tiles::Template(url)) => Ok(Tiles::Offered(url)),
            _ => anyhow::bail!("invalid --offer-tiles: expected a URL with {{z}}, {{x}} and {{y}}"),
        });
        Ok(Basemap {
            outlines: outlines.transpose()?,
            tiles: tiles.or(offered).transpose()?,
            attribution: args.map_attribution,
        })
    }

    /// Returns the tile server as a source for the content security policy, or an empty string.
    pub(crate) fn tile_origin(&self) -> String {
        let Some(Tiles::Template(url) | Tiles::Offered(url)) = &self.tiles else {
            return String::new();
        };
        url.split('/').take(3).collect::<Vec<_>>().join("/").replace("{s}", "*")
    }

    /// Returns whether `--tiles` gives every visitor streets.
    pub(crate) fn has_streets(&self) -> bool {
        matches!(self.tiles, Some(Tiles::Template(_) | Tiles::Archive { .. }))
    }

    /// `chosen` are the streets of the administrators, which replace those that are only offered.
    pub(crate) fn describe(&self, chosen: Option<Streets>) -> Value {
        let mut map = json!({"outlines": self.outlines.is_some(), "attribution": self.attribution});
        if let Some(Streets { tiles, attribution }) = chosen {
            map["tiles"] = tiles.into();
            map["tiles_attribution"] = attribution.into();
            return map;
        }
        match &self.tiles {
            Some(Tiles::Template(url)) => map["tiles"] = url.as_str().into(),
            Some(Tiles::Archive { zoom_max, .. }) => map["archive_zoom"] = (*zoom_max).into(),
            Some(Tiles::Offered(url)) => map["offered_tiles"] = url.as_str().into(),
            None => {}
        }
        map
    }
}

fn read_outlines(path: &Path) -> anyhow::Result<File> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(OUTLINES_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= OUTLINES_BYTES_MAX, "the file exceeds 16 MiB: simplify it");
    let text = platbook_parser::without_mark(&bytes);
    let expected = "expected uncompressed GeoJSON or TopoJSON in UTF-8";
    let document: Value = serde_json::from_slice(text).context(expected)?;
    let coordinate = first_coordinate(&document).context(expected)?;
    ensure!(coordinate.abs() <= 180.0, "{coordinate} is not a longitude: reproject to WGS 84");
    let file = File::new("application/json", text.to_vec().into());
    file.compress();
    Ok(file)
}

fn first_coordinate(value: &Value) -> Option<f64> {
    const CONTAINERS: [&str; 7] =
        ["transform", "translate", "arcs", "features", "geometry", "geometries", "coordinates"];
    match value {
        Value::Array(items) => items.iter().find_map(first_coordinate),
        Value::Object(_) => CONTAINERS.iter().find_map(|name| first_coordinate(&value[name])),
        _ => value.as_f64(),
    }
}

fn open_tiles(source: &str) -> anyhow::Result<Tiles> {
    if source.starts_with("http://") || source.starts_with("https://") {
        let is_template = ["{z}", "{x}", "y}"].iter().all(|part| source.contains(part));
        ensure!(is_template, "a tile URL must contain {{z}}, {{x}} and {{y}}");
        return Ok(Tiles::Template(source.to_string()));
    }
    let mut file = std::fs::File::open(source)?;
    let mut head = [0; MAX_ZOOM_OFFSET + 1];
    let is_archive = file.read_exact(&mut head).is_ok() && head.starts_with(b"PMTiles\x03");
    ensure!(is_archive, "not a PMTiles version 3 file");
    ensure!(head[TILE_TYPE_OFFSET] == VECTOR_TILES, "the file does not contain vector tiles");
    let bytes = file.metadata()?.len();
    Ok(Tiles::Archive { file: Arc::new(file), bytes, zoom_max: head[MAX_ZOOM_OFFSET] })
}

/// Serves one tile of shorelines. Outside the covered area, the response has no content.
pub(crate) async fn land(Segment(tile): Segment, headers: HeaderMap) -> Response {
    match blocking(move || LAND.get(&tile).map(|file| file.respond(&headers))).await {
        Ok(Some(response)) => response,
        Ok(None) => StatusCode::NO_CONTENT.into_response(),
        Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

pub(crate) async fn outlines(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
) -> ApiResult<Response> {
    Ok(app.basemap.outlines.as_ref().ok_or_else(not_found)?.respond(&headers))
}

/// Serves one byte range of the PMTiles file.
pub(crate) async fn archive(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
) -> ApiResult<Response> {
    let Some(Tiles::Archive { file, bytes, .. }) = &app.basemap.tiles else {
        return Err(not_found());
    };
    let Some(range) = params::text(&headers, "range")?.and_then(|text| byte_range(text, *bytes))
    else {
        let size = [(header::CONTENT_RANGE, format!("bytes */{bytes}"))];
        return Ok((StatusCode::RANGE_NOT_SATISFIABLE, size).into_response());
    };
    let position = format!("bytes {}-{}/{bytes}", range.start, range.end - 1);
    let file = file.clone();
    let read = blocking(move || {
        let mut body = vec![0; (range.end - range.start) as usize];
        file.read_exact_at(&mut body, range.start).map(|()| body)
    });
    let Ok(Ok(body)) = read.await else {
        return Err(ApiError::new(Code::NotReady, "cannot read the --tiles file"));
    };
    Ok((StatusCode::PARTIAL_CONTENT, [(header::CONTENT_RANGE, position)], body).into_response())
}

fn byte_range(header: &str, size: u64) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    let range = match (first, last) {
        ("", count) => size.saturating_sub(count.parse().ok()?)..size,
        (first, "") => first.parse().ok()?..size,
        (first, last) => first.parse().ok()?..last.parse::<u64>().ok()?.saturating_add(1).min(size),
    };
    (!range.is_empty() && range.end - range.start <= RANGE_BYTES_MAX).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_ranges_are_clamped_and_bounded() {
        assert_eq!(byte_range("bytes=0-16383", 200), Some(0..200));
        assert_eq!(byte_range("bytes=-5", 200), Some(195..200));
        assert_eq!(byte_range(&format!("bytes=7-{}", u64::MAX), 200), Some(7..200));
        for header in ["bytes=0-", "bytes=9-3", "bytes=-", "bytes=0-1,4-5", "lines=1-2"] {
            assert_eq!(byte_range(header, 1 << 40), None, "{header}");
        }
    }

    #[test]
    fn unusable_map_sources_are_rejected_with_the_cause() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = |text: &str| {
            std::fs::write(&file, text).unwrap();
            read_outlines(file.path()).err().map(|error| error.to_string())
        };
        assert_eq!(error("\u{feff}{\"type\":\"Polygon\",\"coordinates\":[[[-122,47]]]}"), None);
        assert!(error(r#"{"coordinates":[[[1270000,230000]]]}"#).unwrap().contains("WGS 84"));
        assert!(error("PK").unwrap().contains("GeoJSON"));
        assert!(open_tiles(file.path().to_str().unwrap()).is_err());
        assert!(open_tiles("https://tiles.example/map.pmtiles").is_err());
    }
}
