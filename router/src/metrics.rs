//! Router metrics.

use std::sync::Arc;
use std::time::Duration;

use platbook_parser::WarningKind;
use platbook_server::metrics::{Counter, Gauge, Histogram, Page};

use crate::withheld::Withheld;

/// Calls of one kind to shards.
#[derive(Debug, Default)]
pub(crate) struct BatchMetrics {
    items: Counter,
    failures: Counter,
    duration: Histogram,
}

impl BatchMetrics {
    /// Records a call with `items` items.
    pub(crate) fn on_batch(&self, items: usize, took: Duration, is_ok: bool) {
        self.items.add(items as u64);
        self.duration.observe(took);
        if !is_ok {
            self.failures.add(1);
        }
    }
}

/// The routes with separate metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Reads of one ZIP.
    Zip,
    /// Reads by id.
    Listing,
    /// Single writes.
    Write,
    /// Bulk writes.
    Bulk,
    /// Everything else.
    Other,
}

const ROUTES: [(Route, &str); 5] = [
    (Route::Zip, "zip"),
    (Route::Listing, "listing"),
    (Route::Write, "write"),
    (Route::Bulk, "bulk"),
    (Route::Other, "other"),
];

/// Labels for the HTTP status classes.
const STATUSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// Requests of one route.
#[derive(Debug, Default)]
struct RouteMetrics {
    /// Response counts, indexed like [`STATUSES`].
    responses: [Counter; STATUSES.len()],
    duration: Histogram,
}

/// All metrics of one router.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    routes: [RouteMetrics; ROUTES.len()],
    /// Client connections.
    pub(crate) connections: Arc<Gauge>,
    /// Requests in flight.
    pub(crate) requests: Gauge,
    /// Requests rejected with status 429 by admission control.
    pub(crate) shed: Counter,
    /// Calls to apply operations.
    pub(crate) proposals: BatchMetrics,
    /// Calls to read listings by their ids.
    pub(crate) listings: BatchMetrics,
    /// Calls to read registers.
    pub(crate) registers: BatchMetrics,
    /// Calls to read rows.
    pub(crate) rows: BatchMetrics,
    /// Requests to nodes that carried several calls.
    pub(crate) bundles: Counter,
    /// The calls in those requests.
    pub(crate) bundled_calls: Counter,
    /// Listings streamed to clients.
    pub(crate) listings_streamed: Counter,
    /// Listings that nodes sent for segmented responses, because they were not cached.
    pub(crate) listings_scanned: Counter,
    /// ZIP reads served from the cache after validation.
    pub(crate) cache_hits: Counter,
    /// Segments of gzip responses that were not in the cache.
    pub(crate) segments_compressed: Counter,
    /// ZIP reads that returned status 304.
    pub(crate) not_modified: Counter,
    /// Subscriptions to shared tails.
    pub(crate) followers_resting: Gauge,
    /// Size of the cached ZIP responses in bytes.
    pub(crate) cache_bytes: Arc<Gauge>,
    /// Responses aborted because the client stalled or a node failed.
    pub(crate) streams_cut: Counter,
    /// Listings accepted with a value that could not be interpreted.
    pub(crate) doubts: Arc<WarningCounts>,
    /// Listings that an unclear display flag withholds from the public.
    pub(crate) withheld: Arc<Withheld>,
}

/// A counter for each [`WarningKind`].
#[derive(Debug, Default)]
pub(crate) struct WarningCounts([Counter; WarningKind::ALL.len()]);

impl WarningCounts {
    /// Records a warning.
    pub(crate) fn note(&self, kind: WarningKind) {
        self.0[kind as usize].add(1);
    }
}

impl Metrics {
    /// Records a response on `route`.
    pub(crate) fn on_response(&self, route: Route, status: u16, took: Duration) {
        let of_route = &self.routes[ROUTES.iter().position(|(r, _)| *r == route).unwrap_or(0)];
        let hundreds = usize::from(status / 100).clamp(1, 5) - 1;
        of_route.responses[hundreds].add(1);
        of_route.duration.observe(took);
    }

    /// Renders the page served at `GET /metrics`.
    pub(crate) fn page(&self) -> Page {
        let mut page = Page::default();
        self.put_routes(&mut page);
        self.put_batches(&mut page);
        let gauges: [(&str, &Gauge); 4] = [
            ("platbook_router_connections", &self.connections),
            ("platbook_router_requests_in_flight", &self.requests),
            ("platbook_router_cache_bytes", &self.cache_bytes),
            ("platbook_router_followers_resting", &self.followers_resting),
        ];
        for (name, gauge) in gauges {
            page.put(name, gauge);
        }
        let counters = [
            ("platbook_router_requests_shed_total", &self.shed),
            ("platbook_router_bundles_total", &self.bundles),
            ("platbook_router_bundled_calls_total", &self.bundled_calls),
            ("platbook_router_listings_streamed_total", &self.listings_streamed),
            ("platbook_router_listings_scanned_total", &self.listings_scanned),
            ("platbook_router_cache_hits_total", &self.cache_hits),
            ("platbook_router_segments_compressed_total", &self.segments_compressed),
            ("platbook_router_not_modified_total", &self.not_modified),
            ("platbook_router_streams_cut_total", &self.streams_cut),
        ];
        for (name, counter) in counters {
            page.put(name, counter);
        }
        for (doubt, counter) in WarningKind::ALL.iter().zip(&self.doubts.0) {
            let labels = [("doubt", doubt.as_str())];
            page.put_labelled("platbook_router_listings_doubtful_total", &labels, counter);
        }
        self.withheld.put(&mut page);
        page
    }

    fn put_routes(&self, page: &mut Page) {
        for ((_, label), route) in ROUTES.iter().zip(&self.routes) {
            for (status, counter) in STATUSES.iter().zip(&route.responses) {
                let labels = [("route", *label), ("status", *status)];
                page.put_labelled("platbook_router_responses_total", &labels, counter);
            }
        }
        for ((_, label), route) in ROUTES.iter().zip(&self.routes) {
            let name = "platbook_router_request_duration_seconds";
            page.put_histogram(name, &[("route", *label)], &route.duration);
        }
    }

    fn put_batches(&self, page: &mut Page) {
        let kinds = [
            ("propose", &self.proposals),
            ("listings", &self.listings),
            ("registers", &self.registers),
            ("rows", &self.rows),
        ];
        for (label, batch) in kinds {
            page.put_labelled(
                "platbook_router_batch_items_total",
                &[("kind", label)],
                &batch.items,
            );
        }
        for (label, batch) in kinds {
            let name = "platbook_router_batch_failures_total";
            page.put_labelled(name, &[("kind", label)], &batch.failures);
        }
        for (label, batch) in kinds {
            let name = "platbook_router_batch_duration_seconds";
            page.put_histogram(name, &[("kind", label)], &batch.duration);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_counted_by_route_and_status_class() {
        let metrics = Metrics::default();
        metrics.on_response(Route::Bulk, 429, Duration::from_millis(1));
        let expected = "platbook_router_responses_total{route=\"bulk\",status=\"4xx\"} 1\n";
        assert!(metrics.page().into_text().contains(expected));
    }
}
