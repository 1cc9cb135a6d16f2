//! `GET /v1/openapi.json`: the OpenAPI 3.1 description of the API.
//!
//! `openapi.json` is not generated. `chaos-tests/system/tests/it/openapi.rs` checks it against the
//! routes and against the responses of a running cluster.

use std::sync::LazyLock;

use axum::response::{IntoResponse, Response};
use http::header;
use platbook_protocol::problem::Code;
use serde_json::Value;

/// The description without the version and error codes, which are filled in at run time.
const TEMPLATE: &str = include_str!("openapi.json");

static DESCRIPTION: LazyLock<String> = LazyLock::new(|| {
    let mut description: Value =
        serde_json::from_str(TEMPLATE).expect("openapi.json is valid JSON");
    description["info"]["version"] = env!("CARGO_PKG_VERSION").into();
    let codes: Vec<&str> = Code::ALL.iter().map(|code| code.as_str()).collect();
    description["components"]["schemas"]["Code"]["x-extensible-enum"] = codes.into();
    description.to_string()
});

/// `GET /v1/openapi.json`.
pub(crate) async fn get() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], DESCRIPTION.as_str()).into_response()
}
