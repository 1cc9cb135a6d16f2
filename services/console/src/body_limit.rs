//! Keeps request bodies small, except on the routes that check a credential before they read one.
//!
//! Larger bodies share one memory budget, which uploads need. Within this limit a body takes
//! nothing from that budget, so neither strangers nor the users of a public site can use it up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use platbook_api::{ApiError, params};
use platbook_protocol::problem::Code;

use crate::reply::ApiResult;

/// A saved search with the largest polygon has about two thirds of this.
const BYTES_MAX: usize = 64 << 10;

/// These routes need a key, an administrator, and the secret of the URL for bounces.
fn takes_large_bodies(path: &str) -> bool {
    path.starts_with("/v1/") || path == "/api/operations/upload" || path.starts_with("/b/")
}

fn too_large() -> ApiError {
    ApiError::new(Code::BodyTooLarge, format!("the request body exceeds {BYTES_MAX} bytes"))
}

pub(crate) async fn enforce(request: Request, next: Next) -> ApiResult<Response> {
    if takes_large_bodies(request.uri().path()) {
        return Ok(next.run(request).await);
    }
    if params::number(request.headers(), "content-length")? > Some(BYTES_MAX as u64) {
        return Err(too_large());
    }
    // A body need not announce its length. Its handler sees only that reading it has failed.
    let has_exceeded = Arc::new(AtomicBool::new(false));
    let flag = has_exceeded.clone();
    let request = request.map(|body| {
        Body::new(Limited::new(body, BYTES_MAX).map_err(move |error| {
            flag.store(error.is::<LengthLimitError>(), Ordering::Relaxed);
            error
        }))
    });
    let response = next.run(request).await;
    if has_exceeded.load(Ordering::Relaxed) { Err(too_large()) } else { Ok(response) }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::middleware::from_fn;
    use platbook_api::params::Document;
    use tower::Service;

    use super::*;

    #[tokio::test]
    async fn a_large_body_is_refused_whether_or_not_it_is_announced() {
        let mut routes = Router::new().fallback(async |_: Document| ()).layer(from_fn(enforce));
        for (path, announced, sent, expected) in [
            ("/auth/link", Some(BYTES_MAX), BYTES_MAX, 200),
            ("/auth/link", Some(BYTES_MAX + 1), 0, 413),
            ("/auth/link", None, BYTES_MAX + 1, 413),
            ("/api/keys", None, BYTES_MAX + 1, 413),
            ("/api/operations/upload", None, BYTES_MAX + 1, 200),
        ] {
            let mut request = Request::post(path);
            if let Some(bytes) = announced {
                request = request.header("content-length", bytes);
            }
            let request = request.body(Body::from(vec![b' '; sent])).unwrap();
            assert_eq!(routes.call(request).await.unwrap().status(), expected, "{path} {sent}");
        }
    }
}
