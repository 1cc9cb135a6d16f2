//! The result of a handler, and the errors that many handlers share.

use axum::Json;
use platbook_api::ApiError;
use platbook_protocol::problem::Code;
use serde_json::Value;

pub(crate) type ApiResult<T = Json<Value>> = Result<T, ApiError>;

pub(crate) fn not_found() -> ApiError {
    ApiError::new(Code::NotFound, "no such path")
}

/// Returns an optional service, or an error that names the flag that configures it.
pub(crate) fn configured<'a, S>(service: Option<&'a S>, name: &str) -> ApiResult<&'a S> {
    service.ok_or_else(|| {
        let detail = format!("this console has no {name} service: start it with --{name}");
        ApiError::new(Code::NotReady, detail)
    })
}
