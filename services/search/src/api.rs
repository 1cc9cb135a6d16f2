//! The HTTP interface of the search service.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::middleware::map_request;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{Method, StatusCode, Uri};
use platbook_api::job::{Job, Run};
use platbook_api::params::{self, Document, Segment};
use platbook_api::{ApiError, Reader};
use platbook_client::Client;
use platbook_criteria::catalog::{Values, lists, with_filters};
use platbook_criteria::place::Area;
use platbook_criteria::{bad, value};
use platbook_protocol::problem::Code;
use platbook_protocol::status::HeldRevision;
use platbook_runtime::Monitor;
use platbook_server::blocking::CpuPool;
use platbook_server::metrics::Histogram;
use platbook_server::{Clock, DrainedBody, Permission, RequiredAccess};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use crate::catalog::Catalog;
use crate::clusters::Cluster;
use crate::engine::Index;
use crate::error::EngineError;
use crate::fresh::wait_until_current;
use crate::page::Page;
use crate::planner::Planner;
use crate::request::SearchRequest;
use crate::serving::{Role, Serving};
use crate::suggestion::Suggestion;
use crate::{fetch, verify};

/// Maximum time that a request waits for `min_at`.
const WAIT: Duration = Duration::from_secs(2);
/// How often a waiting request checks whether an outdated index has been replaced.
const REPLACEMENT_POLL: Duration = Duration::from_millis(50);
/// The lag that verification tolerates.
const BEHIND_MAX: Duration = Duration::from_secs(30);
/// The tolerated clock skew of a caller.
const SKEW_MS_MAX: u64 = 1_000;
/// The default and maximum number of suggestions.
const SUGGESTIONS: usize = 10;
const SUGGESTIONS_MAX: usize = 50;
pub(crate) const PREFIX_BYTES_MAX: usize = 200;

/// The state shared by all request handlers.
pub(crate) struct App {
    pub(crate) catalog: Catalog,
    pub(crate) serving: Serving,
    pub(crate) client: Client,
    pub(crate) monitor: Monitor,
    /// Whether the process serves searches. An indexer serves only the administrative routes.
    pub(crate) serves_searches: bool,
    pub(crate) clock: Clock,
    pub(crate) threads: CpuPool,
    /// The running or most recent verification.
    pub(crate) verified: Job<Verified>,
    /// Search latency, excluding the time to fetch listings from the store.
    pub(crate) latency: Histogram,
}

/// Returns every route except the probes and metrics.
pub(crate) fn routes(app: Arc<App>) -> Router {
    let mut router = Router::new();
    if app.serves_searches {
        router = router
            .route("/v1/search", get(search).post(search_by_body))
            .route("/v1/suggest", get(suggestions))
            .route("/v1/clusters", get(clusters));
    }
    router
        .route("/v1/search/status", get(status))
        .route("/v1/search/rebuild", post(rebuild))
        .route("/v1/search/revisions/{id}", get(revision))
        .route("/v1/search/verify", post(verify))
        .route("/v1/openapi.json", get(openapi))
        .fallback(async || ApiError::new(Code::NotFound, "no such path"))
        .method_not_allowed_fallback(async || {
            ApiError::new(Code::MethodNotAllowed, "this path does not support the method")
        })
        .layer(map_request(async |request: Request| DrainedBody::of(request).map(Body::new)))
        .with_state(app)
}

/// Returns the access that a route requires when authentication is enabled.
pub(crate) fn required_access(method: &Method, path: &str) -> RequiredAccess {
    match (method, path) {
        (&Method::GET, "/healthz" | "/readyz") => RequiredAccess::Nothing,
        (&Method::GET, "/metrics" | "/v1/openapi.json" | "/v1/search/status") => {
            RequiredAccess::Identity
        }
        (&Method::GET | &Method::HEAD, "/v1/search" | "/v1/suggest" | "/v1/clusters")
        | (&Method::POST, "/v1/search") => RequiredAccess::Permission(Permission::Browse),
        (_, _) => RequiredAccess::Permission(Permission::Operate),
    }
}

impl App {
    /// Returns an explanation while the service waits for a replacement cluster to be restored.
    pub(crate) fn pending_restore(&self) -> Option<String> {
        self.monitor.pending_restore().or_else(|| self.serving.pending_restore())
    }

    /// Returns the live index.
    fn index(&self) -> Result<Index, ApiError> {
        if let Some(reason) = self.pending_restore() {
            return Err(ApiError::new(Code::NotReady, reason).with_retry_after_ms(1_000));
        }
        let building = || {
            let listings =
                self.serving.get(Role::Pending).map_or(0, |next| next.progress().listings());
            let detail = format!("the index is being built: {listings} listings so far");
            ApiError::new(Code::NotReady, detail).with_retry_after_ms(1_000)
        };
        self.serving.searchable().ok_or_else(building)
    }

    /// Waits up to [`WAIT`] for an outdated index to be replaced.
    async fn await_replacement(&self) -> Result<(), ApiError> {
        let started = Instant::now();
        while self.index()?.progress().is_outdated() {
            if started.elapsed() >= WAIT {
                return Err(needs_new_index());
            }
            tokio::time::sleep(REPLACEMENT_POLL).await;
        }
        Ok(())
    }

    /// Waits up to [`WAIT`] for the live index to reach `min_at`. Returns the index and the time up
    /// to which it is complete.
    async fn index_at(&self, min_at: Option<u64>) -> Result<(Index, u64), ApiError> {
        let can_advance = min_at.is_some() && self.await_replacement().await.is_ok();
        let index = self.index()?;
        // Reading the time first guarantees that the results are at least this recent.
        let at = index.progress().position().at;
        // A position in the future came from a wrong clock, and says nothing about the present.
        let present = self.clock.wall().0 + SKEW_MS_MAX;
        let is_unproven = |min_at: u64| min_at > at || (at > present && min_at <= present);
        let Some(min_at) = min_at.filter(|min_at| can_advance && is_unproven(*min_at)) else {
            return Ok((index, at));
        };
        let is_past = min_at <= present;
        let current = wait_until_current(&index, &self.client, &self.clock);
        let waited = tokio::time::timeout(WAIT, current).await;
        let at = if is_past && matches!(waited, Ok(Ok(()))) {
            min_at
        } else {
            index.progress().position().at
        };
        Ok((index, at))
    }

    /// Runs a search, recording its latency and logging any failure.
    async fn measured<T>(
        &self,
        search: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, ApiError> {
        let started = Instant::now();
        let found = search.await;
        self.latency.observe(started.elapsed());
        found.map_err(|error| {
            if matches!(error, EngineError::TooComplex) {
                return bad(error.to_string());
            }
            // Clients and load balancers retry a 503, which helps only during an outage.
            let is_outage = matches!(&error, EngineError::Remote(error) if !error.is_refusal());
            let error = format!("{:#}", anyhow::Error::from(error));
            tracing::error!(%error, "a search failed");
            let code = if is_outage { Code::NotReady } else { Code::Internal };
            ApiError::new(code, "the search engine failed to run the query; see the service log")
        })
    }
}

fn needs_new_index() -> ApiError {
    let detail = "this request needs the new index, which is still being built";
    ApiError::new(Code::NotReady, detail).with_retry_after_ms(1_000)
}

async fn openapi() -> Json<Value> {
    let mut document = with_filters(include_str!("openapi.json"), Values::Requested);
    document["info"]["version"] = env!("CARGO_PKG_VERSION").into();
    Json(document)
}

async fn search(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> Result<Response, ApiError> {
    respond(&app, &reader, SearchRequest::parse(params::query(&uri, &lists())?)?).await
}

async fn search_by_body(
    State(app): State<Arc<App>>,
    reader: Reader,
    Document(body): Document,
) -> Result<Response, ApiError> {
    respond(&app, &reader, SearchRequest::parse(params::object(&body, &lists())?)?).await
}

async fn respond(app: &App, reader: &Reader, request: SearchRequest) -> Result<Response, ApiError> {
    reader.check(&request.filter.criteria.zips)?;
    let view = reader.choose(request.wants_full)?;
    // An outdated index may lack the tags of these filters, and would then match nothing.
    let needs_current = !request.background.is_empty();
    if needs_current {
        app.await_replacement().await?;
    }
    let (index, at) = app.index_at(request.min_at).await?;
    let is_outdated = index.progress().is_outdated();
    if needs_current && is_outdated {
        return Err(needs_new_index());
    }
    let search = async {
        let mut planner = Planner::new(&index, &app.threads, &request);
        let (plan, interpretation) = planner.plan(&request.text).await?;
        let found = index.find(plan.clone(), &app.threads).await?;
        let ids = found.ids.clone();
        // The counts of an outdated index could reveal listings that are now hidden.
        let needs_relaxations = found.total == 0 && !is_outdated;
        let mut page = Page::new(found, at, &request.text, &interpretation);
        if needs_relaxations {
            page.relaxations = planner.relax(&interpretation).await?;
            page.unmatched = planner.unmatched().await?;
        }
        Ok((page, ids, plan.condition))
    };
    let (mut page, ids, condition) = app.measured(search).await?;
    if request.with_listings || request.with_highlights || is_outdated {
        let listings = fetch::read(&app.client, reader, &ids).await?;
        let fill = move || {
            page.fill(&listings, (&request, view), &condition, is_outdated);
            page
        };
        let failed = |error| ApiError::new(Code::Internal, format!("cannot build hits: {error}"));
        page = app.threads.run(fill).await.map_err(failed)?;
    }
    Ok(Json(page).into_response())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SuggestParams {
    q: String,
    limit: Option<usize>,
}

#[derive(Serialize)]
struct Suggestions {
    suggestions: Vec<Suggestion>,
    at: u64,
}

async fn suggestions(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> Result<Json<Suggestions>, ApiError> {
    // Suggestions count listings in all ZIP codes, so they require unrestricted access.
    reader.check(&[])?;
    let Query(SuggestParams { q, limit }) =
        Query::try_from_uri(&uri).map_err(|error| bad(error.body_text()))?;
    let limit = limit.unwrap_or(SUGGESTIONS);
    if q.len() > PREFIX_BYTES_MAX {
        return Err(bad(format!("q: {} bytes, the limit is {PREFIX_BYTES_MAX}", q.len())));
    }
    if !(1..=SUGGESTIONS_MAX).contains(&limit) {
        return Err(bad(format!("limit: {limit} is not between 1 and {SUGGESTIONS_MAX}")));
    }
    let (index, at) = app.index_at(None).await?;
    let mut suggestions = app.measured(index.suggest(q, limit, &app.threads)).await?;
    if index.progress().is_outdated() {
        // The index may contain streets that are withheld under the current rules.
        suggestions.retain(|suggestion| suggestion.kind != "street");
    }
    Ok(Json(Suggestions { suggestions, at }))
}

#[derive(Serialize)]
struct Clusters {
    clusters: Vec<Cluster>,
    at: u64,
}

async fn clusters(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> Result<Json<Clusters>, ApiError> {
    let mut pairs = params::query(&uri, &lists())?;
    let zoom = pairs.iter().position(|(name, _)| name == "zoom").map(|at| pairs.remove(at).1);
    let zoom = zoom.ok_or_else(|| bad("`zoom` is missing: the zoom level of the map"))?;
    let zoom = value::<u8>("zoom", &zoom)?;
    let request = SearchRequest::parse(pairs)?;
    reader.check(&request.filter.criteria.zips)?;
    let bounds = request.filter.criteria.areas.iter().find_map(|area| match area {
        Area::Bounds(bounds) => Some(*bounds),
        _ => None,
    });
    let bounds = bounds.ok_or_else(|| bad("`bounds` is missing: south,west,north,east"))?;
    // Clusters reveal coordinates, and cannot be checked against the store as hits are.
    app.await_replacement().await?;
    let (index, at) = app.index_at(request.min_at).await?;
    let search = async {
        let (plan, _) = Planner::new(&index, &app.threads, &request).plan(&request.text).await?;
        index.clusters(plan.condition, bounds, zoom, &app.threads).await
    };
    let clusters = app.measured(search).await?;
    Ok(Json(Clusters { clusters, at }))
}

/// The size and lag of an index.
#[derive(Serialize)]
pub(crate) struct IndexStatus {
    name: String,
    pub(crate) listings: u64,
    /// The index includes every write acknowledged before this time.
    at: u64,
    /// The time elapsed since `at`.
    pub(crate) lag_ms: u64,
    /// Whether the index has an older format or another field mapping.
    outdated: bool,
}

/// The result of a verification.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Verified {
    listings: u64,
    different: u64,
    /// Examples of listings that differ.
    ids: Vec<String>,
}

#[derive(Serialize)]
struct Status {
    /// The live index.
    current: Option<IndexStatus>,
    /// The index that is being built.
    next: Option<IndexStatus>,
    /// The most recent verification, if any.
    verified: Option<Run<Verified>>,
}

impl App {
    pub(crate) fn status_of(&self, index: &Index) -> IndexStatus {
        let listings = index.progress().listings();
        let at = index.progress().position().at;
        let name = index.progress().name.clone();
        IndexStatus {
            name,
            listings,
            at,
            lag_ms: self.clock.wall().0.saturating_sub(at),
            outdated: index.progress().is_outdated(),
        }
    }
}

async fn status(State(app): State<Arc<App>>) -> Json<Status> {
    let [current, next] = [app.serving.get(Role::Live), app.serving.get(Role::Pending)]
        .map(|index| index.map(|index| app.status_of(&index)));
    Json(Status { current, next, verified: app.verified.last() })
}

async fn rebuild(State(app): State<Arc<App>>, reader: Reader) -> Result<StatusCode, ApiError> {
    reader.check(&[])?;
    let failed =
        |error| ApiError::new(Code::Internal, format!("cannot request a rebuild: {error:#}"));
    app.catalog.request_rebuild().await.map_err(anyhow::Error::from).map_err(failed)?;
    Ok(StatusCode::ACCEPTED)
}

async fn verify(State(app): State<Arc<App>>, reader: Reader) -> Result<StatusCode, ApiError> {
    reader.check(&[])?;
    let index = app.index()?;
    let compared = app.clone();
    app.verified.start(&app.clock, async move {
        let report = verify::compare(&compared.client, &index, None, BEHIND_MAX).await;
        let report = report.map_err(|error| format!("{error:#}"))?;
        let name = compared.serving.get(Role::Live).map(|index| index.progress().name.clone());
        if name.as_ref() != Some(&index.progress().name) {
            return Err("the index was replaced during verification; run it again".to_string());
        }
        Ok(Verified { listings: report.listings, different: report.different, ids: report.ids })
    });
    Ok(StatusCode::ACCEPTED)
}

/// Returns the revision of a listing in the live index.
async fn revision(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
) -> Result<Json<HeldRevision>, ApiError> {
    reader.check(&[])?;
    params::listing_id(&id)?;
    let versions = app.measured(app.index()?.versions_of(vec![id])).await?;
    let revision = versions.into_values().next().map(crate::document::revision);
    Ok(Json(HeldRevision { revision: revision.map(|revision| revision.0) }))
}
