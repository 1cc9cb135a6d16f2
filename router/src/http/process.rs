//! Health, metrics and version of the process.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use platbook_protocol::codec::PROTOCOL_VERSION;
use platbook_protocol::level::Levels;
use platbook_protocol::problem::Code;
use platbook_server::FullResponse;
use serde_json::json;

use crate::app::App;
use crate::problem::ApiError;

/// `GET /healthz`: the process is alive.
pub(crate) async fn health() -> &'static str {
    "ok\n"
}

/// `GET /readyz`: requests can be served.
pub(crate) async fn ready(State(app): State<Arc<App>>) -> Response {
    if let Err(mismatch) = app.ordering.verify().await {
        return mismatch.into_response();
    }
    if let Some(cause) = app.cluster_view.obstacle(false) {
        return ApiError::new(Code::NotReady, cause).into_response();
    }
    if app.is_ready() {
        return "ready\n".into_response();
    }
    let cause = match app.cluster_view.map() {
        Some(_) => "the router is draining".to_string(),
        None => app.cluster_view.why_no_map(),
    };
    ApiError::new(Code::NotReady, cause).into_response()
}

/// `GET /metrics`: returns metrics in the Prometheus text format.
pub(crate) async fn metrics(State(app): State<Arc<App>>) -> FullResponse {
    let mut page = app.metrics.page();
    page.put("platbook_router_clock_offset_ms", app.clock.local_error_ms() as f64);
    page.put("platbook_router_nodes_relayed", app.cluster_view.relayed().len() as f64);
    app.security.write_metrics(&mut page);
    page.put_build_info();
    page.into_response()
}

/// `GET /v1/version`: build, protocol and format of the data.
pub(crate) async fn version() -> axum::Json<serde_json::Value> {
    axum::Json(json!({
        "name": "platbook",
        "version": env!("CARGO_PKG_VERSION"),
        "build": platbook_server::BUILD,
        "protocol": PROTOCOL_VERSION,
        "format": Levels::READ.newest.0,
        "oldest_format": Levels::READ.oldest.0,
    }))
}
