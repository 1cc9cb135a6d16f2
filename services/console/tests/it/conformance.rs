//! Runs the sink conformance suite. The destination is a client that behaves like a page.
//!
//! The client loads its listings once and afterwards reads only those that an event names, or all
//! of them on `everything`. Its prices must equal the store's after every failure, so a change or
//! a gap that the console does not announce fails the test.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use http::Request;
use http_body_util::BodyExt;
use platbook_chaos_tests::http::get;
use platbook_conformance::{
    Expected, Fault, Kind, Launch, Proxy, ProxyMode, Scenario, Setup, Subject, ZIPS,
};
use platbook_http::{Client, StreamingBody};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);
/// A check stops reading events after this much silence. The suite retries failed checks.
const QUIET: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
struct Page {
    prices: BTreeMap<String, u64>,
    last_event_id: Option<String>,
}

struct Browser {
    setup: Setup,
    http: Client,
    /// The network between the console and the event stream's reader.
    network: Proxy,
    stream: Option<StreamingBody>,
    unparsed: String,
    page: Page,
    saved: Page,
    reloads: usize,
}

impl Browser {
    async fn connect(&mut self) -> Result<StreamingBody> {
        let url = format!("http://{}/api/live?zip={}", self.network.address(), ZIPS.join("&zip="));
        let mut request = Request::get(url);
        if let Some(id) = &self.page.last_event_id {
            request = request.header("last-event-id", id);
        }
        let response = self.http.stream(request.body(String::new())?, TIMEOUT, TIMEOUT).await?;
        ensure!(response.status() == 200, "cannot subscribe: {}", response.status());
        self.unparsed.clear();
        Ok(response.into_body())
    }

    async fn read_cards(&mut self, path: &str, field: &str) -> Result<()> {
        let response = get(&self.setup.address, path, &[]).await?;
        let body = response.json();
        for card in body[field].as_array().with_context(|| response.text())? {
            if let Some(id) = card["id"].as_str() {
                let price = card["listing"]["ListPrice"].as_u64().context("no price")?;
                self.page.prices.insert(id.to_string(), price);
            }
        }
        Ok(())
    }

    async fn reload(&mut self) -> Result<()> {
        self.reloads += 1;
        self.page.prices.clear();
        for zip in ZIPS {
            self.read_cards(&format!("/api/zips/{zip}"), "hits").await?;
        }
        Ok(())
    }

    async fn handle(&mut self, event: &str) -> Result<()> {
        let field = |prefix: &str| event.lines().find_map(|line| line.strip_prefix(prefix));
        if field("event: ") == Some("everything") {
            self.reload().await?;
        } else if let Some(data) = field("data: ") {
            let mut data: Value = serde_json::from_str(data)?;
            let ids: Vec<String> = serde_json::from_value(data["ids"].take())?;
            self.page.prices.retain(|id, _| !ids.contains(id));
            for ids in ids.chunks(100) {
                let path = format!("/api/listings?ids={}", ids.join(","));
                self.read_cards(&path, "listings").await?;
            }
        }
        if let Some(id) = field("id: ") {
            self.page.last_event_id = Some(id.to_string());
        }
        Ok(())
    }
}

impl Subject for Browser {
    const KIND: Kind = Kind::LiveEvents;

    async fn create(setup: &Setup) -> Result<Browser> {
        Ok(Browser {
            setup: setup.clone(),
            http: Client::new(),
            network: Proxy::start(&setup.address).await?,
            stream: None,
            unparsed: String::new(),
            page: Page::default(),
            saved: Page::default(),
            reloads: 0,
        })
    }

    fn launch(&self) -> Launch {
        let binary = env!("CARGO_BIN_EXE_platbook-console").into();
        Launch { binary, args: Vec::new(), env: Vec::new() }
    }

    async fn on_ready(&mut self) -> Result<()> {
        self.stream = Some(self.connect().await?);
        if self.reloads == 0 {
            self.reload().await?;
        }
        Ok(())
    }

    async fn check(&mut self, expected: &Expected) -> Result<()> {
        // An error drops the stream, and the next check resumes after the last handled event.
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.connect().await?,
        };
        while let Ok(frame) = tokio::time::timeout(QUIET, stream.frame()).await {
            let data = frame.context("the stream ended")??.into_data().unwrap_or_default();
            self.unparsed += std::str::from_utf8(&data)?;
            while let Some(end) = self.unparsed.find("\n\n") {
                let event: String = self.unparsed.drain(..end + 2).collect();
                self.handle(&event).await?;
            }
        }
        self.stream = Some(stream);
        expected.ensure_prices(&self.page.prices)
    }

    async fn verify(&mut self, _: &Expected) -> Result<()> {
        let is_lossless = matches!(
            self.setup.scenario,
            Scenario::Split | Scenario::SplitDuringSnapshot | Scenario::FaultyDestination
        );
        ensure!(is_lossless == (self.reloads == 1), "the page was loaded {} times", self.reloads);
        Ok(())
    }

    async fn set_fault(&mut self, fault: Option<Fault>) -> Result<()> {
        // The client reads only during checks, so it stalls without any help from the network.
        // The other faults drop its connection.
        if fault != Some(Fault::Stall) {
            self.network.set_mode(ProxyMode::for_http(fault));
        }
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        self.saved = self.page.clone();
        Ok(())
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.page = self.saved.clone();
        Ok(())
    }
}

platbook_conformance::suite!(Browser);
