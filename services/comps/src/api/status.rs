//! The status, metrics and verification of the service, and fits on request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use http::StatusCode;
use platbook_api::Reader;
use platbook_api::job::Run;
use platbook_runtime::Monitor;
use platbook_runtime::listen::ServiceStatus;
use platbook_runtime::verify::Report;
use platbook_server::Permission;
use platbook_server::metrics::Page;
use platbook_valuation::{MODEL_VERSION, MarketId};
use serde::Serialize;

use super::{App, Result, not_ready};
use crate::engine::{RunningAccuracy, Summary};
use crate::group::Holdings;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize)]
pub(super) struct Status {
    ready: bool,
    model: &'static str,
    listings: u64,
    sales: usize,
    leases: usize,
    opportunities: usize,
    markets: usize,
    pending_markets: usize,
    held_markets: usize,
    replicas: usize,
    at: u64,
    lag_ms: u64,
    accuracy: RunningAccuracy,
    verified: Option<Run<Report>>,
}

/// Returns the markets whose holders have different fits, until one has taken the other's.
fn disputed(all: &[Holdings]) -> impl Iterator<Item = &MarketId> {
    let mut hashes = BTreeMap::new();
    let fits = all.iter().flat_map(Holdings::offered_fits);
    fits.filter_map(move |(tenure, id, stamp)| {
        (*hashes.entry((tenure, id)).or_insert(stamp.hash) != stamp.hash).then_some(id)
    })
}

fn status(app: &App) -> Status {
    let ready = app.startup_progress().is_none();
    let peers = app.group.iter().flat_map(|group| group.peers().into_values());
    let all: Vec<Holdings> = peers.chain([Holdings::of(&app.engine, &app.monitor)]).collect();
    let held: BTreeMap<_, _> = all.iter().flat_map(|one| one.markets.iter().copied()).collect();
    let sum = |count: fn(&Summary) -> usize| held.values().map(count).sum();
    let has_everything = app.engine.database.catalog().has_everything();
    // This replica comes last, so its own counts replace those that it has polled.
    let counts = all.iter().flat_map(|one| one.listings.iter().copied());
    let listings = BTreeMap::from_iter(counts).values().sum();
    let state = app.engine.state();
    let mut pending: BTreeSet<_> = all.iter().flat_map(|one| &one.pending).collect();
    pending.extend(state.known.iter().filter(|id| !held.contains_key(id)));
    pending.extend(disputed(&all));
    Status {
        ready,
        model: MODEL_VERSION,
        listings: if has_everything { state.position.listings } else { listings },
        sales: sum(|market| market.sales),
        leases: sum(|market| market.leases),
        opportunities: sum(|market| market.flags),
        markets: sum(|market| market.has_model.into()),
        pending_markets: pending.len(),
        held_markets: state.held.values().filter(|market| market.has_model).count(),
        replicas: all.len(),
        at: state.resolved_ms,
        lag_ms: app.monitor.lag().as_millis() as u64,
        accuracy: state.scorecard.summary(),
        verified: None,
    }
}

pub(super) async fn get(State(app): State<Arc<App>>, reader: Reader) -> Json<Status> {
    // A report names listings from any ZIP.
    let may_verify = reader.caller().is_none_or(|caller| caller.has(Permission::Operate));
    let verified = app.verified.last().filter(|_| may_verify && !reader.is_limited());
    Json(Status { verified, ..status(&app) })
}

pub(super) async fn verify(State(app): State<Arc<App>>, reader: Reader) -> Result<StatusCode> {
    reader.check(&[])?;
    app.ready(None).await?;
    let compared = app.clone();
    app.verified.start(&app.clock, async move {
        crate::verify::compare(&compared).await.map_err(|error| format!("{error:#}"))
    });
    Ok(StatusCode::ACCEPTED)
}

/// Queues a fit of this replica's markets, which includes the writes acknowledged until now.
pub(super) async fn fit(State(app): State<Arc<App>>, reader: Reader) -> Result<StatusCode> {
    reader.check(&[])?;
    let now = app.clock.wall().0;
    app.ready(None).await?;
    if app.wait_until(now, CATCH_UP_TIMEOUT).await < now {
        return Err(not_ready("comps has not caught up with the store"));
    }
    app.engine.request_fits();
    Ok(StatusCode::ACCEPTED)
}

impl ServiceStatus for App {
    fn unready(&self, monitor: &Monitor) -> Option<String> {
        // A failed database suspends the engine. Any other stall comes from the store, and would
        // take all replicas out of service at once.
        let counts = || !self.engine.state().is_current();
        let stall = || monitor.unready().filter(|_| counts());
        monitor.pending_restore().or_else(|| self.startup_progress()).or_else(stall)
    }

    fn write_metrics(&self, page: &mut Page) {
        let Status {
            listings, sales, opportunities, pending_markets, held_markets, accuracy, ..
        } = status(self);
        let state = self.engine.state();
        let [refits, stored, loaded] = [state.refits, state.position.listings, state.loaded];
        let revalued = state.revalued;
        drop(state);
        let mut put = |name, help, value: Option<f64>| {
            page.help(name, help);
            page.put(name, value.unwrap_or(f64::NAN));
        };
        put("platbook_comps_listings", "Listings read from the store.", Some(listings as f64));
        put("platbook_comps_stored_listings", "Listings on this replica.", Some(stored as f64));
        put("platbook_comps_loaded_total", "Listings read for new markets.", Some(loaded as f64));
        put("platbook_comps_sales", "Sales usable as comparables.", Some(sales as f64));
        put("platbook_comps_opportunities", "Flagged listings.", Some(opportunities as f64));
        put("platbook_comps_pending_markets", "Markets to update.", Some(pending_markets as f64));
        put("platbook_comps_held_markets", "Markets of this replica.", Some(held_markets as f64));
        put("platbook_comps_refits_total", "Fits by this replica.", Some(refits as f64));
        put("platbook_comps_revalued_total", "Offers reached by sales.", Some(revalued as f64));
        let RunningAccuracy { scored, abstained, median_error, coverage, .. } = accuracy;
        put("platbook_comps_scored_total", "New sales with an estimate.", Some(scored as f64));
        put(
            "platbook_comps_abstained_total",
            "New sales with no estimate.",
            Some(abstained as f64),
        );
        put("platbook_comps_median_error_ratio", "Median error on recent sales.", median_error);
        put("platbook_comps_coverage_ratio", "Recent sales within the 80% interval.", coverage);
        page.help(
            "platbook_comps_compute_seconds",
            "Time to rank or value listings for a request.",
        );
        page.put_histogram("platbook_comps_compute_seconds", &[], &self.latency);
    }
}
