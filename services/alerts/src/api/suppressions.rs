//! Handlers that add to, list and correct the suppression list.

use axum::extract::FromRequest;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use http::{StatusCode, Uri};
use platbook_api::ApiError;
use platbook_api::params::{self, Document, Segment};
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use serde_json::{Value, json};

use super::{ApiResult, BackEnd};
use crate::app::App;
use crate::deliver::{bounce, ses};
use crate::users::address;

const PAGE_SIZE: usize = 1_000;

pub(super) async fn report_bounce(
    State(app): State<Arc<App>>,
    _: BackEnd,
    Document(body): Document,
) -> ApiResult<Json<Value>> {
    report(&app, &body).await
}

/// Accepts a report from Amazon SNS, which cannot present a bearer token or a certificate.
pub(super) async fn report_bounce_with_secret(
    State(app): State<Arc<App>>,
    Segment(secret): Segment,
    request: Request,
) -> ApiResult<Json<Value>> {
    // Hashes are compared in constant time.
    if app.bounce_secret != Some(blake3::hash(secret.as_bytes())) {
        return Err(ApiError::new(Code::NotFound, "no such path"));
    }
    let Document(body) = Document::from_request(request, &()).await?;
    report(&app, &body).await
}

async fn report(app: &App, body: &[u8]) -> ApiResult<Json<Value>> {
    if body.len() > bounce::BYTES_MAX {
        let detail = format!("the report exceeds the limit of {} bytes", bounce::BYTES_MAX);
        return Err(ApiError::new(Code::BodyTooLarge, detail));
    }
    let mut entries = match serde_json::from_slice::<Value>(body) {
        Ok(json) => {
            if let Some(url) = ses::confirmation_url(&json) {
                tracing::warn!(%url, "to receive SES notifications, confirm this SNS subscription");
            }
            ses::recipients(&json)
        }
        Err(_) => {
            let report = String::from_utf8_lossy(body);
            let mut entries = bounce::unknown_recipients(&report);
            entries.extend(app.denials.repeated(&report, app.clock.wall().0));
            entries
        }
    };
    entries.retain(|entry| address::canonical(&entry.address).len() <= address::BYTES_MAX);
    let addresses: Vec<String> = entries.iter().map(|entry| entry.address.clone()).collect();
    if !entries.is_empty() {
        app.database.suppress(entries).await?;
    }
    Ok(Json(json!({"unreachable": addresses})))
}

pub(super) async fn list(
    State(app): State<Arc<App>>,
    _: BackEnd,
    uri: Uri,
) -> ApiResult<Json<Value>> {
    let after = only_parameter(&uri, "after")?;
    let page = app.database.suppressions(after, PAGE_SIZE).await?;
    let next = page.get(PAGE_SIZE - 1).map(|last| &last.address);
    Ok(Json(json!({"suppressions": page, "next": next})))
}

pub(super) async fn lift(
    State(app): State<Arc<App>>,
    _: BackEnd,
    Segment(address): Segment,
) -> ApiResult<StatusCode> {
    app.database.lift(address).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn lift_by_reason(
    State(app): State<Arc<App>>,
    _: BackEnd,
    uri: Uri,
) -> ApiResult<Json<Value>> {
    let text = only_parameter(&uri, "reason")?;
    if text.trim().is_empty() {
        return Err(bad("`reason` is required: set it to text from the suppressions to lift"));
    }
    let lifted = app.database.lift_by_reason(text).await?;
    tracing::info!(lifted, "lifted suppressions");
    Ok(Json(json!({"lifted": lifted})))
}

/// Returns the value of the route's only query parameter, or an empty string if it is absent.
pub(super) fn only_parameter(uri: &Uri, expected: &str) -> ApiResult<String> {
    let mut pairs = params::query(uri, &[])?;
    if let Some((name, _)) = pairs.iter().find(|(name, _)| name != expected) {
        return Err(bad(format!("unknown parameter `{name}`; expected `{expected}`")));
    }
    Ok(pairs.pop().map(|(_, value)| value).unwrap_or_default())
}
