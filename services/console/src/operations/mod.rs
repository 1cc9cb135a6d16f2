//! The administrator's pages and actions: health with its [`findings`], [`sources`] and [`upload`].
//!
//! Health matters most during an outage, so its parts load concurrently under one short deadline,
//! and a part that fails reports its own error.

mod command;
pub(crate) mod explain;
mod findings;
mod health;
pub(crate) mod reports;
mod sampler;
pub(crate) mod sources;
mod state_file;
mod tools;
pub(crate) mod upload;

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use platbook_api::params::Segment;
use platbook_api::{ApiError, Reader};
use platbook_client::Error;
use platbook_health::{LAG_SECONDS_MAX, check_cluster, check_groups};
use platbook_protocol::problem::Code;
use serde_json::{Value, json};
use tokio::time::timeout;

pub(crate) use self::sampler::Sampler;
pub(crate) use self::tools::{ToolArgs, Tools};
use crate::app::App;
use crate::auth;
use crate::reply::{ApiResult, configured};
use crate::service::Service;
use crate::store::store_error;

/// The number of quarantined messages and suspects to list.
const PAGE_SIZE: u32 = 50;
const DEADLINE: Duration = Duration::from_secs(1);
/// The router's deadline is half a second shorter, so that it has time to report the nodes that did
/// respond.
const CLUSTER_DEADLINE: Duration = Duration::from_millis(1_500);

/// Requires an administrator's session if sign-in is on and the server has not checked `operate`.
/// Rejects ZIP-limited callers, as the router does, because these routes cover every ZIP.
pub(crate) async fn authorize(
    State(app): State<Arc<App>>,
    reader: Reader,
    request: Request,
    next: Next,
) -> ApiResult<Response> {
    if reader.is_limited() {
        let detail = "cannot administer the cluster: use credentials without a ZIP limit";
        return Err(ApiError::new(Code::Forbidden, detail));
    }
    if app.sign_in.is_some() && reader.caller().is_none() {
        let headers = request.headers().clone();
        if !app.is_administrator(&auth::Session::read(&app, &headers)?) {
            let detail = "this account lacks the `operate` permission";
            return Err(ApiError::new(Code::Forbidden, detail));
        }
        if request.method().is_safe() {
            // Running both together keeps their deadlines from adding up during an outage.
            let (viewer, response) = tokio::join!(auth::viewer(&app, &headers), next.run(request));
            return viewer.map(|_| response);
        }
        auth::session(&app, &headers).await?;
    }
    Ok(next.run(request).await)
}

async fn in_time<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    let result = timeout(DEADLINE, call).await.map_err(|_| "the store is not responding")?;
    result.map_err(|error| error.to_string())
}

async fn status(service: Option<&Service>, path: &str) -> Option<Value> {
    Some(match timeout(DEADLINE, service?.json(path)).await {
        Ok(result) => result.unwrap_or_else(|error| json!({"error": error.detail()})),
        Err(_) => json!({"error": "the service is not responding"}),
    })
}

/// Returns the status of the cluster and its services.
pub(crate) async fn overview(State(app): State<Arc<App>>) -> ApiResult {
    let admin = app.client.with_deadline(CLUSTER_DEADLINE).admin();
    let reports = async {
        match &app.reports {
            Some(dir) => reports::list(dir).await,
            None => Value::Null,
        }
    };
    let (cluster, groups, quarantine, suspects, search, comps, reports) = tokio::join!(
        admin.cluster_status(),
        in_time(admin.group_summaries()),
        in_time(admin.quarantine_list(PAGE_SIZE, None)),
        in_time(admin.suspects(PAGE_SIZE, None)),
        status(app.search.as_ref(), "/v1/search/status"),
        status(app.comps.as_ref(), "/v1/comps/status"),
        timeout(DEADLINE, reports),
    );
    let observed = app.sampler.observed.borrow().clone();
    let cluster = cluster.map_err(|error| error.to_string());
    let mut findings = check_cluster(&cluster);
    findings.extend(observed.findings);
    findings.extend(check_groups(&groups, app.clock.wall(), LAG_SECONDS_MAX));
    let doctor = app.tools.doctor.as_ref().map(|doctor| doctor.show(&app, &mut findings));
    Ok(Json(json!({
        "at": app.unix_seconds(),
        "health": health::Health::new(findings),
        "doctor": doctor,
        "services": observed.processes,
        "samples": observed.samples,
        "cluster": or_error(cluster.map(health::annotated)),
        "groups": or_error(groups.map(|groups| json!(groups))),
        "quarantine": first_page(quarantine),
        "suspects": first_page(suspects),
        "search": search,
        "comps": comps,
        "warehouse": app.warehouse.as_ref().map(|warehouse| warehouse.verified.last()),
        "busy": app.live.busy(),
        "reports": reports.unwrap_or_else(|_| json!({"error": "listing the reports timed out"})),
    })))
}

fn first_page(page: Result<platbook_client::admin::Page, String>) -> Value {
    or_error(page.map(|page| json!({"items": page.items, "more": page.next.is_some()})))
}

fn or_error(result: Result<Value, impl ToString>) -> Value {
    result.unwrap_or_else(|error| json!({"error": error.to_string()}))
}

fn check_enabled(app: &App) -> ApiResult<()> {
    if app.may_operate {
        return Ok(());
    }
    let detail = "administrative actions are disabled: start the console with --operator";
    Err(ApiError::new(Code::Forbidden, detail))
}

/// Starts a comparison of `search`, `comps` or `warehouse` with the store.
pub(crate) async fn verify(
    State(app): State<Arc<App>>,
    Segment(copy): Segment,
) -> ApiResult<StatusCode> {
    check_enabled(&app)?;
    match copy.as_str() {
        name @ ("search" | "comps") => {
            let service = if name == "search" { &app.search } else { &app.comps };
            let service = configured(service.as_ref(), name)?;
            let path = format!("/v1/{name}/verify");
            let status = service
                .forward(Method::POST, &path, &HeaderMap::new(), Bytes::new())
                .await?
                .status();
            if !status.is_success() {
                let detail = format!("cannot verify: the {name} service returned {status}");
                return Err(ApiError::new(Code::NotReady, detail));
            }
            Ok(StatusCode::ACCEPTED)
        }
        "warehouse" => {
            configured(app.warehouse.as_ref(), "warehouse")?.verify();
            Ok(StatusCode::ACCEPTED)
        }
        _ => {
            let detail = format!("cannot verify `{copy}`: use search, comps or warehouse");
            Err(ApiError::new(Code::NotFound, detail))
        }
    }
}

/// Retries a quarantined message.
pub(crate) async fn retry(State(app): State<Arc<App>>, Segment(id): Segment) -> ApiResult {
    check_enabled(&app)?;
    let retried = app.client.admin().quarantine_retry(&id, None).await;
    let failed = |error: platbook_client::WriteError| match error {
        platbook_client::WriteError::NotDone(error) => store_error(error),
        unknown => ApiError::new(Code::OutcomeUnknown, unknown.to_string()),
    };
    retried.map(Json).map_err(failed)
}
