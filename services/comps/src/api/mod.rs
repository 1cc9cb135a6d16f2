//! The HTTP API, as specified in `openapi.json`.
//!
//! Subjects are always read from the store, so a response never shows a listing that has since been
//! hidden, deleted or moved out of the caller's ZIPs.

mod anchor;
mod changes;
mod estimates;
mod explain;
mod forward;
mod grid;
mod inputs;
mod offers;
mod opportunities;
mod order;
mod overrides;
mod params;
mod ranking;
mod reasons;
mod reassess;
mod revisions;
mod screening;
mod selection;
mod status;
mod subject;
mod worth;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::middleware::map_request;
use axum::routing::{get, post};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;
use platbook_api::ApiError;
use platbook_api::job::Job;
use platbook_client::{Client, Error, Event, Token, Versioned};
use platbook_criteria::catalog::{Values, with_filters};
use platbook_listing::Date;
use platbook_protocol::problem::Code;
use platbook_runtime::Monitor;
use platbook_runtime::verify::Report;
use platbook_server::blocking::CpuPool;
use platbook_server::metrics::Histogram;
use platbook_server::{Clock, DrainedBody, Permission, RequiredAccess};
use platbook_valuation::Home;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::engine::{Engine, Fitted, Tenure};
use crate::group::{Group, PEER_PATH};
use crate::sink::COMMIT_INTERVAL;

const CONCURRENT_READS: usize = 16;
/// Each request for changes holds a stream from the store.
const CHANGE_REQUESTS_MAX: usize = 64;
const MIN_AT_TIMEOUT: Duration = Duration::from_secs(2);
/// The tolerated clock skew of a caller.
const SKEW_MS_MAX: u64 = 1_000;

type Result<T> = std::result::Result<T, ApiError>;

/// The state shared by all request handlers.
pub(crate) struct App {
    pub(crate) engine: Arc<Engine>,
    pub(crate) group: Option<Arc<Group>>,
    /// Whether every market has had its flags.
    pub(crate) is_ready: AtomicBool,
    pub(crate) client: Client,
    pub(crate) clock: Clock,
    pub(crate) monitor: Monitor,
    stop: CancellationToken,
    threads: CpuPool,
    /// Limits concurrent rankings and valuations of closed listings, which may take seconds and
    /// must not delay other requests.
    fitting_threads: CpuPool,
    change_requests: Semaphore,
    verified: Job<Report>,
    latency: Histogram,
}

fn peer_routes() -> Router<Arc<App>> {
    Router::new()
        .route("/v1/comps/peer-1/holdings", post(forward::holdings))
        .route("/v1/comps/peer-1/read", post(forward::read))
        .route("/v1/comps/peer-1/unflagged", post(reassess::answer))
        .route("/v1/comps/peer-1/estimate", post(forward::answer::<estimates::Estimation>))
        .route("/v1/comps/peer-1/explain", post(forward::answer::<opportunities::Explanation>))
        .route("/v1/comps/peer-1/rank", post(forward::answer::<ranking::Ranking>))
        .route("/v1/comps/peer-1/offers", post(forward::answer::<screening::Screening>))
        .route("/v1/comps/peer-1/reassess", post(forward::answer::<reassess::Reassessment>))
}

pub(crate) fn routes(app: Arc<App>) -> Router {
    let document =
        async || axum::Json(with_filters(include_str!("openapi.json"), Values::Requested));
    Router::new()
        .merge(peer_routes())
        .route("/v1/estimates", post(estimates::posted))
        .route("/v1/estimates/{id}", get(estimates::stored))
        .route("/v1/opportunities", get(opportunities::list).post(opportunities::list))
        .route("/v1/opportunities/changes", get(changes::follow).post(changes::follow))
        .route("/v1/offers", get(offers::list).post(offers::list))
        .route("/v1/comps/status", get(status::get))
        .route("/v1/comps/revisions/{id}", get(revisions::get))
        .route("/v1/comps/fit", post(status::fit))
        .route("/v1/comps/verify", post(status::verify))
        .route("/v1/openapi.json", get(document))
        .fallback(async || ApiError::new(Code::NotFound, "no such path; see /v1/openapi.json"))
        .method_not_allowed_fallback(async || {
            ApiError::new(Code::MethodNotAllowed, "this path does not support the method")
        })
        .layer(map_request(async |request: http::Request<Body>| {
            DrainedBody::of(request).map(Body::new)
        }))
        .with_state(app)
}

pub(crate) fn required_access(_: &Method, path: &str) -> RequiredAccess {
    match path {
        "/healthz" | "/readyz" => RequiredAccess::Nothing,
        "/metrics" | "/v1/comps/status" | "/v1/openapi.json" => RequiredAccess::Identity,
        "/v1/opportunities/changes" => RequiredAccess::Permission(Permission::Follow),
        "/v1/offers" => RequiredAccess::Permission(Permission::Browse),
        _ if path.starts_with("/v1/estimates") || path.starts_with("/v1/opportunities") => {
            RequiredAccess::Permission(Permission::Browse)
        }
        _ if path.starts_with(PEER_PATH) => RequiredAccess::Permission(Permission::Follow),
        _ => RequiredAccess::Permission(Permission::Operate),
    }
}

fn not_ready(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::NotReady, detail).with_retry_after_ms(1_000)
}

/// Logs a failure whose message may contain paths or addresses, and returns a retryable error.
fn unavailable(operation: &str, error: impl Into<anyhow::Error>) -> ApiError {
    tracing::warn!(error = format!("{:#}", error.into()), "cannot {operation}");
    not_ready(format!("cannot {operation}; see the log of the comps service"))
}

fn unreadable(error: anyhow::Error) -> ApiError {
    unavailable("read the database", error)
}

impl App {
    pub(crate) fn new(
        engine: Engine,
        group: Option<Arc<Group>>,
        client: Client,
        clock: Clock,
        monitor: Monitor,
        stop: CancellationToken,
    ) -> App {
        App {
            engine: Arc::new(engine),
            group,
            is_ready: AtomicBool::new(false),
            client,
            clock,
            monitor,
            stop,
            threads: CpuPool::new(),
            fitting_threads: CpuPool::new(),
            change_requests: Semaphore::new(CHANGE_REQUESTS_MAX),
            verified: Job::default(),
            latency: Histogram::default(),
        }
    }

    pub(crate) fn today(&self) -> i32 {
        Date::of(self.clock.wall()).0
    }

    fn startup_progress(&self) -> Option<String> {
        if self.is_ready.load(Ordering::Relaxed) {
            return None;
        }
        let state = self.engine.state();
        let listings = state.position.listings;
        let is_elsewhere = |id| self.group.as_ref().is_some_and(|group| group.expects(id));
        let missing = state.known.iter().filter(|id| !state.held.contains_key(id));
        // Otherwise the first request would have to fit every market that changed during the stop.
        let unscored = state.held.keys().filter(|id| state.has_unscored(**id));
        let markets = missing.filter(|id| !is_elsewhere(**id)).chain(unscored).count();
        let is_ready = state.is_current() && markets == 0;
        self.is_ready.fetch_or(is_ready, Ordering::Relaxed);
        (!is_ready).then(|| {
            format!("comps is starting: {listings} listings read, {markets} markets to fit")
        })
    }

    /// Fails during startup. Returns the time up to which writes are applied.
    async fn ready(&self, min_at: Option<u64>) -> Result<u64> {
        match self.startup_progress() {
            Some(progress) => Err(not_ready(progress)),
            None => Ok(self.wait_until(min_at.unwrap_or(0), MIN_AT_TIMEOUT).await),
        }
    }

    /// Waits for the writes acknowledged before `at_ms`. Returns the time that was reached.
    pub(crate) async fn wait_until(&self, at_ms: u64, timeout: Duration) -> u64 {
        let present = || self.clock.wall().0 + SKEW_MS_MAX;
        let is_past = at_ms <= present();
        // A resolved time in the future came from a wrong clock, and proves nothing.
        let is_credible = |resolved: &u64| at_ms == 0 || !is_past || *resolved <= present();
        let resolved = || Some(self.engine.state().resolved_ms).filter(is_credible).unwrap_or(0);
        let wait = async {
            // An idle store reports its resolved time only every few seconds.
            while resolved() < at_ms && !(is_past && self.is_caught_up().await.unwrap_or(false)) {
                tokio::time::sleep(COMMIT_INTERVAL).await;
            }
            at_ms
        };
        tokio::time::timeout(timeout, wait).await.unwrap_or(0).max(resolved())
    }

    async fn is_caught_up(&self) -> std::result::Result<bool, Error> {
        let Some(token) = self.engine.state().position.token.clone() else { return Ok(false) };
        let request = self.client.changes().from(Token::from(token));
        let mut changes = request.without_bodies().until_now().follow()?;
        while let Some(event) = changes.try_next().await? {
            if matches!(event, Event::Change(_) | Event::StateBegin | Event::StateEnd { .. }) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn market(&self, tenure: Tenure, home: &Home) -> Result<Arc<Fitted>> {
        self.engine.market(tenure, home, self.today()).map_err(unreadable)
    }

    /// Reads the listings that still exist, in the order of `ids`.
    async fn read(&self, ids: Vec<String>) -> Result<Vec<Versioned>> {
        let reads: Vec<_> = ids.into_iter().map(|id| self.client.get(id)).collect();
        let found = stream::iter(reads).buffered(CONCURRENT_READS).try_collect::<Vec<_>>().await;
        let found = found.map_err(|error| unavailable("read listings from the store", error))?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn compute<T: Send + 'static>(
        self: &Arc<App>,
        pool: &CpuPool,
        work: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let app = self.clone();
        let started = Instant::now();
        let result = pool.run(move || work(&app)).await;
        self.latency.observe(started.elapsed());
        result.map_err(|lost| ApiError::new(Code::Internal, lost.to_string()))?
    }
}
