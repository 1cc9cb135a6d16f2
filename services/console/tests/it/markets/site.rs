//! A real store and real consoles, with a stand-in for the search service.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Json;
use axum::extract::RawQuery;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, Program, Scrape, beside, cluster, http, wait};
use platbook_http::StreamingBody;
use platbook_listing::Date;
use platbook_server::{Clock, Limits, Security, Server};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::relay::Relay;

/// Search reports the first two as the default region, so the third is their neighbour.
pub(super) const ZIPS: [&str; 3] = ["98103", "98107", "98115"];

pub(super) fn today() -> Date {
    Date::of(Clock::system().wall())
}

/// Returns a home that is for sale, or else was sold on the given day.
pub(super) fn home(number: usize, zip: &str, price: usize, sold: Option<Date>) -> Value {
    let mut home = json!({
        "ListingKey": format!("L{number}"), "PostalCode": zip, "City": "Seattle",
        "UnparsedAddress": format!("{} Elm St", number / 2 + 1), "LivingArea": 1_000 + number / 2,
        "Latitude": 47.67, "Longitude": -122.34, "StandardStatus": "Active", "ListPrice": price,
        "DaysOnMarket": number % 40,
    });
    if let Some(day) = sold {
        home["StandardStatus"] = "Closed".into();
        home["ClosePrice"] = price.into();
        home["CloseDate"] = day.to_string().into();
    }
    home
}

/// What the router has served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reads {
    /// Requests for a ZIP, including the checks of its version.
    pub(super) zips: u64,
    /// Requests for listings by their IDs.
    pub(super) listings: u64,
    /// The listings and summaries that were sent for either kind of request.
    pub(super) rows: u64,
}

pub(super) struct Site {
    pub(super) store: Cluster,
    search: String,
    searches: Arc<AtomicUsize>,
    pub(super) dir: TempDir,
}

impl Site {
    pub(super) async fn start() -> Site {
        let dir = tempfile::tempdir().expect("a directory");
        let store = beside::store(dir.path(), 1).await.expect("the store starts");
        let searches = Arc::new(AtomicUsize::new(0));
        let counter = searches.clone();
        let respond = async move |RawQuery(query): RawQuery| {
            counter.fetch_add(1, Ordering::Relaxed);
            let query = query.unwrap_or_default();
            let is_found = |zip: &&str| {
                if query.contains("zip=") { query.contains(zip) } else { *zip != ZIPS[2] }
            };
            let facet = |zip| json!({"name": zip, "listings": 1});
            let zips = Vec::from_iter(ZIPS.into_iter().filter(is_found).map(facet));
            Json(json!({"total": zips.len(), "facets": {"zip": zips}}))
        };
        let routes = axum::Router::new().route("/v1/search", axum::routing::get(respond));
        let address = ([127, 0, 0, 1], 0).into();
        let server = Server::bind(address, Security::default(), Limits::default());
        let server = server.await.expect("a free port");
        let search = server.address().to_string();
        tokio::spawn(server.serve(routes, CancellationToken::new()));
        Site { store, search, searches, dir }
    }

    /// Starts a console that has rankings, and therefore reads ZIPs in the background.
    pub(super) fn console(&self, flags: &[&str], env: &[(&str, &str)]) -> Console {
        let search = format!("--search=http://{}", self.search);
        self.plain_console(&[flags, &[&search]].concat(), env)
    }

    pub(super) fn plain_console(&self, flags: &[&str], env: &[(&str, &str)]) -> Console {
        self.console_of(&self.store.router_address, flags, env)
    }

    /// Starts a console with rankings that reaches the store through `relay`.
    pub(super) fn console_behind(&self, relay: &Relay) -> Console {
        self.console_of(&relay.address, &[&format!("--search=http://{}", self.search)], &[])
    }

    fn console_of(&self, router: &str, flags: &[&str], env: &[(&str, &str)]) -> Console {
        let address = cluster::free_addresses(1).expect("a free port").remove(0);
        let router = format!("http://{router}");
        let args = [&["--listen", &address, "--router", &router], flags].concat();
        let program = Program {
            name: format!("console-{address}"),
            binary: env!("CARGO_BIN_EXE_platbook-console").into(),
            args: args.into_iter().map(Into::into).collect(),
            env: env.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            logs: self.dir.path().join("logs"),
        };
        let process = Process::start(program).expect("the console starts");
        Console { process, address }
    }

    pub(super) fn cache_flag(&self) -> String {
        format!("--cache={}", self.dir.path().join("cache").display())
    }

    pub(super) async fn write(&self, messages: &[Value]) {
        let body: String = messages.iter().map(|message| format!("{message}\n")).collect();
        let written = wait::until("the messages are applied", TIMEOUT, async || {
            let headers = [("prefer", "replace")];
            let sent =
                http::post(&self.store.router_address, "/v1/listings", &headers, body.clone());
            let response = sent.await.map_err(|error| error.to_string())?;
            let is_empty = |field: &str| response.json()[field][0].is_null();
            let is_whole = response.status == 200 && is_empty("busy") && is_empty("rejected");
            if is_whole { Ok(()) } else { Err(response.text()) }
        });
        written.await.expect("the store accepts writes");
    }

    pub(super) fn searches(&self) -> usize {
        self.searches.load(Ordering::Relaxed)
    }

    /// Returns what the router serves while `work` runs.
    pub(super) async fn reads_of(&self, work: impl Future<Output = ()>) -> Reads {
        let before = self.reads().await;
        work.await;
        let after = self.reads().await;
        Reads {
            zips: after.zips - before.zips,
            listings: after.listings - before.listings,
            rows: after.rows - before.rows,
        }
    }

    pub(super) async fn reads(&self) -> Reads {
        let scrape = Scrape::of(&self.store.router_address).await.expect("the router's metrics");
        let responses = |route| scrape.sum("platbook_router_responses_total", route) as u64;
        Reads {
            zips: responses(r#"route="zip""#),
            listings: responses(r#"route="listing""#),
            rows: scrape.sum("platbook_router_listings_streamed_total", "") as u64,
        }
    }
}

pub(super) struct Console {
    pub(super) process: Process,
    address: String,
}

impl Console {
    /// Retries while the console starts or the store recovers, but never a response that claims
    /// to be current.
    pub(super) async fn get(&self, path: &str) -> Value {
        let page = wait::until(path, TIMEOUT, async || {
            let response = http::get(&self.address, path, &[]).await;
            let response = response.map_err(|error| error.to_string())?;
            let is_zero = |field: &str| response.json()[field].as_u64() < Some(1);
            let is_current = response.status == 200 && is_zero("pending") && is_zero("unchecked");
            if is_current { Ok(response.json()) } else { Err(response.text()) }
        });
        page.await.expect("the page is served")
    }

    pub(super) async fn get_once(&self, path: &str) -> Value {
        let response = http::get(&self.address, path, &[]).await.expect("a response");
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()
    }

    /// Returns every page that is computed from the mirrors, by its path.
    pub(super) async fn pages(&self) -> BTreeMap<String, Value> {
        let mut paths = vec!["/api/rankings".to_string(), "/api/related/L0".to_string()];
        for zip in ZIPS {
            paths.push(format!("/api/markets/{zip}?limit=3&sort=price"));
            paths.push(format!("/api/markets/{zip}?limit=3&stage=closed"));
        }
        let mut pages = BTreeMap::new();
        for path in paths {
            pages.insert(path.clone(), self.get(&path).await);
        }
        pages
    }

    /// Waits until the console follows the change stream. Pages do not need that.
    pub(super) async fn ready(&self) {
        beside::ready(&self.address).await.expect("the console becomes ready");
    }

    /// Waits until the console tells browsers that the store confirms no progress.
    pub(super) async fn stale(&self) {
        let mut events = self.subscribe("L0").await;
        crate::access::read_until(&mut events, Some("event: stale")).await;
    }

    async fn subscribe(&self, id: &str) -> StreamingBody {
        let url = format!("http://{}/api/live?id={id}", self.address);
        let request = ::http::Request::get(url).body(String::new()).expect("a valid request");
        let client = platbook_http::Client::new();
        client.stream(request, TIMEOUT, TIMEOUT).await.expect("a subscription").into_body()
    }

    /// Runs `write`, and waits until the console's stream has delivered its change of `id`.
    pub(super) async fn observe(&self, id: &str, write: impl Future<Output = ()>) {
        self.ready().await;
        let mut events = self.subscribe(id).await;
        write.await;
        crate::access::read_until(&mut events, Some(&format!("\"{id}\""))).await;
    }

    pub(super) fn restart(&mut self) {
        self.process.start_again().expect("the console starts");
    }
}
