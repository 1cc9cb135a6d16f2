//! Serves the static files, which are embedded in the binary.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Arc, LazyLock, OnceLock};

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use xxhash_rust::xxh3::xxh3_64;

use crate::app::App;
use crate::preload::{self, PAGES};

const EMBEDDED: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/web.rs"));

static FILES: LazyLock<BTreeMap<&str, File>> = LazyLock::new(|| {
    let file = |name, bytes| File::new(media_type(name), Bytes::from_static(bytes));
    EMBEDDED.iter().map(|&(name, bytes)| (name, file(name, bytes))).collect()
});

/// For each page, `index.html` with links to the page's scripts.
static DOCUMENTS: LazyLock<BTreeMap<&str, File>> = LazyLock::new(|| {
    let index = source("index.html").expect("web/index.html is embedded");
    let document = |page| {
        let html = index.replacen("</head>", &(preload::links(page, source) + "</head>"), 1);
        File::new(media_type("index.html"), html.into())
    };
    PAGES.iter().map(|&(_, page)| (page, document(page))).collect()
});

pub(crate) fn is_embedded(name: &str) -> bool {
    FILES.contains_key(name)
}

/// Returns an embedded text file.
pub(crate) fn source(name: &str) -> Option<&'static str> {
    str::from_utf8(&FILES.get(name)?.plain).ok()
}

/// An immutable response that is compressed on first use.
pub(crate) struct File {
    media_type: &'static str,
    plain: Bytes,
    gzip: OnceLock<Bytes>,
    tag: String,
}

impl File {
    pub(crate) fn new(media_type: &'static str, plain: Bytes) -> File {
        let tag = format!("W/\"{:x}\"", xxh3_64(&plain));
        File { media_type, plain, gzip: OnceLock::new(), tag }
    }

    pub(crate) fn compress(&self) -> &Bytes {
        self.gzip.get_or_init(|| {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
            let written = gzip.write_all(&self.plain).and_then(|()| gzip.finish());
            written.expect("writing to a vector cannot fail").into()
        })
    }

    pub(crate) fn respond(&self, request: &HeaderMap) -> Response {
        let items = |name| {
            let lines = request.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
            lines.flat_map(|line| line.split(',')).map(str::trim)
        };
        let headers = [
            (header::CONTENT_TYPE, self.media_type),
            (header::ETAG, self.tag.as_str()),
            (header::VARY, "accept-encoding"),
            (header::CACHE_CONTROL, "no-cache"),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "same-origin"),
        ];
        // A proxy that compresses a response makes its tag weak.
        let is_own = |tag: &str| tag.trim_start_matches("W/") == self.tag.trim_start_matches("W/");
        if items(header::IF_NONE_MATCH).any(is_own) {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        } else if items(header::ACCEPT_ENCODING).any(allows_gzip) {
            let body = Body::from(self.compress().clone());
            (headers, [(header::CONTENT_ENCODING, "gzip")], body).into_response()
        } else {
            (headers, Body::from(self.plain.clone())).into_response()
        }
    }
}

/// Returns whether an item of `Accept-Encoding` names gzip without giving it a weight of zero.
fn allows_gzip(item: &str) -> bool {
    let (name, weight) = item.split_once(';').unwrap_or((item, "q=1"));
    let weight = weight.split_once('=').and_then(|(_, value)| value.trim().parse::<f32>().ok());
    name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "text/plain; charset=utf-8",
    }
}

/// Returns the content security policy. Only pictures and map tiles may come from other hosts.
pub(crate) fn policy(tile_origin: &str) -> anyhow::Result<HeaderValue> {
    Ok(HeaderValue::try_from(format!(
        "default-src 'self'; img-src 'self' https: data: {tile_origin}; object-src 'none'; \
         base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
    ))?)
}

/// Serves a static file, or `index.html` for paths that the client-side router handles.
pub(crate) async fn get(State(app): State<Arc<App>>, uri: Uri, headers: HeaderMap) -> Response {
    let name = uri.path().trim_start_matches('/');
    let names_listing = name.starts_with("listing/") || name.starts_with("valuation/");
    let file = match FILES.get(name) {
        Some(file) => file,
        None if names_listing || !name.contains('.') => {
            preload::page_of(name).map_or(&FILES["index.html"], |page| &DOCUMENTS[page])
        }
        None => return StatusCode::NOT_FOUND.into_response(),
    };
    let chosen = app.settings().streets.and_then(|streets| policy(&streets.origin()?).ok());
    let policy = chosen.unwrap_or_else(|| app.policy.clone());
    ([(header::CONTENT_SECURITY_POLICY, policy)], file.respond(&headers)).into_response()
}
