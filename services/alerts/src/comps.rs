//! A client for the comps service. It requests only the public view.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::{Method, StatusCode, header};
use platbook_criteria::strategy::activity::Activity;
use platbook_criteria::strategy::inputs::Inputs;
use platbook_http::Limits;
use platbook_runtime::Remote;
use platbook_server::Clock;
use platbook_server::metrics::Counter;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::users::saved::{OpportunityKind, SavedSearch};

const POLL_SECONDS: u64 = 20;
const POLL_LIMITS: Limits =
    Limits { timeout: Duration::from_secs(POLL_SECONDS + 15), response_bytes: 128 << 20 };
const ESTIMATE_LIMITS: Limits = Limits { timeout: Duration::from_secs(5), response_bytes: 8 << 20 };
/// After a failure, estimates fail immediately for this long, so that a stalled service cannot hold
/// up other emails.
pub(crate) const RETRY_DELAY_MS: u64 = 10_000;
/// After a slow answer, emails do without optional estimates for this long.
const SLOW_MS: u64 = 30_000;

/// The reasons besides caveats that warn.
const WARNINGS: [&str; 4] = ["suspect", "suspect_words", "unbuilt", "unknown_condition"];

const MISS_LIFETIME: Duration = Duration::from_secs(300);
const MISSES_MAX: usize = 100_000;

/// The fields that decide [`Valuation::qualifies_for`] are also stored for digests.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Valuation {
    pub(crate) asking_price: Option<u64>,
    #[serde(flatten)]
    pub(crate) as_is: Estimate,
    /// Present if the home needs repair.
    pub(crate) after_repair: Option<Estimate>,
    pub(crate) basis: Option<String>,
    pub(crate) as_of: Option<String>,
    #[serde(default, skip_serializing)]
    reasons: Vec<Reason>,
    #[serde(default)]
    caveats: Vec<String>,
    distressed: bool,
    #[serde(default, skip_serializing)]
    pub(crate) comparables: Vec<Comparable>,
    pub(crate) notice: String,
    #[serde(skip_serializing)]
    pub(crate) flagged_at: Option<u64>,
    /// Repeats `flagged_at` for a write that left the home and its price as they were.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) known_since: Option<u64>,
    #[serde(skip_serializing)]
    pub(crate) inputs: Option<Inputs>,
    #[serde(skip_serializing)]
    pub(crate) activity: Option<Activity>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Estimate {
    #[serde(rename = "estimate")]
    pub(crate) median: Option<u64>,
    pub(crate) p10: Option<u64>,
    pub(crate) p90: Option<u64>,
    pub(crate) discount: Option<f64>,
    level: Option<String>,
    confidence: Option<String>,
    /// Absent if there is no estimate, and in the valuations that are stored for digests.
    #[serde(default, skip_serializing)]
    pub(crate) value: Option<MarketValue>,
}

/// What a home would sell for, given its asking price and its time on the market.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct MarketValue {
    pub(crate) price: u64,
    pub(crate) p10: u64,
    pub(crate) p90: u64,
    discount: Option<f64>,
}

#[derive(Clone, Debug, Deserialize)]
struct Reason {
    kind: String,
    text: String,
}

impl Valuation {
    /// Returns whether this is an opportunity of the kind, level and confidence of a search.
    pub(crate) fn qualifies_for(&self, saved: &SavedSearch) -> bool {
        let meets = |found: &Option<String>, best: &str, minimum: &Option<String>| {
            found.as_deref() == Some(best) || (found.is_some() && found == minimum)
        };
        let is_flagged = |estimate: &Estimate, confidence: &Option<String>| {
            meets(&estimate.level, "strong", &saved.level)
                && meets(&estimate.confidence, "high", confidence)
                && estimate.discount >= saved.refinements.min_discount
        };
        let is_underpriced = is_flagged(&self.as_is, &saved.confidence);
        // The confidence of a value after repair is at most medium, so `high` would match nothing.
        let medium = Some("medium".to_string());
        let is_renovation = self.after_repair.as_ref().is_some_and(|it| is_flagged(it, &medium));
        self.has_caveats_for(saved)
            && match saved.kind {
                None | Some(OpportunityKind::Underpriced) => is_underpriced,
                Some(OpportunityKind::Bargain) => is_underpriced && self.after_repair.is_none(),
                Some(OpportunityKind::Renovation) => is_renovation,
                Some(OpportunityKind::All) => is_underpriced || is_renovation,
            }
    }

    /// Returns `false` if the home was the same opportunity before the search was saved. A full
    /// export writes such homes again, if only for their days on the market.
    pub(crate) fn is_news_for(&self, saved: &SavedSearch) -> bool {
        self.known_since.is_none_or(|at| at >= saved.created)
    }

    /// Returns by how many whole percent the asking price is below the market value.
    pub(crate) fn gap(&self) -> Option<i64> {
        // A share of a home has a value, but no discount from it.
        Some((100.0 * self.as_is.value?.discount?).round() as i64)
    }

    pub(crate) fn has_caveats_for(&self, saved: &SavedSearch) -> bool {
        saved.refinements.accept_caveats(&self.caveats, self.distressed)
    }

    /// Returns the sentences that warn about the home.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = &str> {
        let warns =
            |kind: &String| self.caveats.contains(kind) || WARNINGS.contains(&kind.as_str());
        self.reasons.iter().filter(move |one| warns(&one.kind)).map(|one| one.text.as_str())
    }
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Comparable {
    pub(crate) id: String,
    pub(crate) address: String,
    pub(crate) zip: Option<String>,
    pub(crate) price: u64,
    pub(crate) date: Option<String>,
    pub(crate) beds: Option<u16>,
    pub(crate) baths: Option<f64>,
    pub(crate) area: Option<u32>,
    pub(crate) distance_km: f64,
    pub(crate) relation: Option<String>,
}

/// A page of the opportunity feed.
#[derive(Debug, Deserialize)]
pub(crate) struct Page {
    pub(crate) changes: Vec<Change>,
    pub(crate) cursor: String,
    pub(crate) more: bool,
    pub(crate) gap: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Change {
    pub(crate) id: String,
    pub(crate) at: u64,
    /// Whether the write left the price and the main facts as they were.
    #[serde(default)]
    pub(crate) unchanged: bool,
    /// `None` if the listing is no longer an opportunity.
    pub(crate) opportunity: Option<Valuation>,
}

/// A failed call, which has already been logged.
#[derive(Clone)]
pub(crate) struct Unavailable;

/// Hashes of the listings that have just missed a strategy. An email that took too long to render
/// is rendered again, and would never be sent if it had to value them all again.
#[derive(Default)]
pub(crate) struct Misses(Mutex<HashMap<u64, Instant>>);

impl Misses {
    pub(crate) fn contains(&self, hash: u64) -> bool {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&hash).is_some_and(|at| at.elapsed() < MISS_LIFETIME)
    }

    pub(crate) fn insert(&self, hash: u64) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= MISSES_MAX {
            all.clear();
        }
        all.insert(hash, Instant::now());
    }
}

pub(crate) struct Comps {
    pub(crate) misses: Misses,
    remote: Remote,
    clock: Clock,
    retry_at: AtomicU64,
    slow_until: AtomicU64,
    /// Separate, because an email may need a slow market for a gap that no strategy needs.
    gaps_slow_until: AtomicU64,
    pub(crate) errors: Counter,
}

impl Comps {
    pub(crate) fn new(remote: Remote, clock: Clock) -> Comps {
        Comps {
            misses: Misses::default(),
            remote,
            clock,
            retry_at: AtomicU64::new(0),
            slow_until: AtomicU64::new(0),
            gaps_slow_until: AtomicU64::new(0),
            errors: Counter::default(),
        }
    }

    /// Returns the changes after `cursor`. Without one, returns the current position.
    pub(crate) async fn changes(
        &self,
        cursor: Option<&str>,
        may_wait: bool,
    ) -> anyhow::Result<Page> {
        let wait = if may_wait { POLL_SECONDS } else { 0 };
        let body = match cursor {
            Some(cursor) => json!({"cursor": cursor, "wait": wait, "comparables": 0}),
            None => json!({}),
        };
        let send = async |body: String| {
            let request = self.remote.request(Method::POST, "/v1/opportunities/changes").await?;
            let request = request.header(header::CONTENT_TYPE, "application/json");
            anyhow::Ok(self.remote.http.send(request, body, POLL_LIMITS).await?)
        };
        let mut all_kinds = body.clone();
        all_kinds["kind"] = "all".into();
        all_kinds["distressed"] = true.into();
        let mut response = send(all_kinds.to_string()).await?;
        if response.status() == StatusCode::BAD_REQUEST {
            // During an upgrade, the comps service may not know `kind` yet.
            response = send(body.to_string()).await?;
        }
        if response.status() != StatusCode::OK {
            return Err(self.remote.error(response.status(), response.body()));
        }
        Ok(serde_json::from_slice(response.body())?)
    }

    /// Values a listing. Returns `None` if it was deleted or hidden.
    pub(crate) async fn estimate(&self, id: &str) -> Result<Option<Valuation>, Unavailable> {
        if self.clock.wall().0 < self.retry_at.load(Ordering::Relaxed) {
            return Err(Unavailable);
        }
        self.fetch_estimate(id).await.map_err(|error| {
            self.record_error(&error);
            self.retry_at.store(self.clock.wall().0 + RETRY_DELAY_MS, Ordering::Relaxed);
            Unavailable
        })
    }

    /// Awaits an estimate that an email can do without. Once one has missed its deadline, the
    /// following ones are skipped, so that a stalled service does not delay every email.
    pub(crate) async fn if_prompt<T>(
        &self,
        deadline: Instant,
        estimate: impl Future<Output = T>,
    ) -> Option<T> {
        self.unless_slow(
            &self.slow_until,
            "opportunities may get separate emails",
            deadline,
            estimate,
        )
        .await
    }

    /// The same for the estimates that only add a gap to an email.
    pub(crate) async fn gap_if_prompt<T>(
        &self,
        deadline: Instant,
        estimate: impl Future<Output = T>,
    ) -> Option<T> {
        self.unless_slow(&self.gaps_slow_until, "emails may lack market values", deadline, estimate)
            .await
    }

    async fn unless_slow<T>(
        &self,
        slow_until: &AtomicU64,
        consequence: &str,
        deadline: Instant,
        estimate: impl Future<Output = T>,
    ) -> Option<T> {
        if self.clock.wall().0 < slow_until.load(Ordering::Relaxed) {
            return None;
        }
        let result = timeout_at(deadline, estimate).await;
        if result.is_err() {
            tracing::warn!("the comps service is slow; {consequence}");
            slow_until.store(self.clock.wall().0 + SLOW_MS, Ordering::Relaxed);
        }
        result.ok()
    }

    async fn fetch_estimate(&self, id: &str) -> anyhow::Result<Option<Valuation>> {
        let path = format!("/v1/estimates/{}", platbook_http::encode(id));
        let request = self.remote.request(Method::GET, &path).await?;
        let response = self.remote.http.send(request, "", ESTIMATE_LIMITS).await?;
        match response.status() {
            StatusCode::OK => Ok(Some(serde_json::from_slice(response.body())?)),
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(self.remote.error(status, response.body())),
        }
    }

    pub(crate) fn record_error(&self, error: &anyhow::Error) {
        self.errors.add(1);
        tracing::warn!(error = format!("{error:#}"), "cannot check for opportunities; retrying");
    }
}
