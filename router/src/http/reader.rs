//! Restrictions on callers that are limited to certain ZIPs, or to the public view.
//!
//! The former may read a ZIP, one or several listings by ID, and the change stream. All other
//! routes are denied: an export spans all ZIPs, for example, and a delete specifies none.

use axum::extract::{MatchedPath, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::Method;
pub(crate) use platbook_api::Reader;
use platbook_protocol::problem::Code;
use platbook_server::{Caller, Permission, RequiredAccess, VIEW_HEADER};

use super::permissions::needs;
use crate::problem::ApiError;

/// Denies a request that asks for the public view every route that cannot give it, and confirms the
/// view otherwise. A caller whose own permissions are that narrow never reaches such a route.
pub(crate) async fn narrow(reader: Reader, request: Request, next: Next) -> Response {
    if !request.headers().contains_key(VIEW_HEADER) {
        return next.run(request).await;
    }
    let path = request.uri().path();
    let has_view = matches!(path, "/v1/export" | "/v1/cluster")
        || matches!(
            needs(request.method(), path),
            RequiredAccess::Permission(Permission::Browse | Permission::Write)
        );
    if !has_view && let Err(refusal) = reader.full_access(&format!("`{path}`")) {
        return refusal.into_response();
    }
    let mut response = next.run(request).await;
    reader.view().confirm(response.headers_mut());
    response
}

/// Denies ZIP-restricted callers every route except the four permitted reads.
pub(crate) async fn limit(request: Request, next: Next) -> Response {
    let is_limited = request.extensions().get().is_some_and(Caller::is_limited);
    let path = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let is_read = matches!(
        (path, request.method()),
        (
            Some("/v1/zips/{zip}/listings" | "/v1/listings" | "/v1/listings/{id}"),
            &Method::GET | &Method::HEAD
        ) | (Some("/v1/changes"), _)
    );
    if is_limited && !is_read {
        let detail = "credentials restricted to certain ZIPs may only read those ZIPs";
        return ApiError::new(Code::Forbidden, detail).into_response();
    }
    next.run(request).await
}
