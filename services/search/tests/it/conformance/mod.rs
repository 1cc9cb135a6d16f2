//! Runs the sink conformance suite, and the tests of faults specific to an external engine.
//!
//! The suite uses the embedded engine, or OpenSearch if `SEARCH_ENGINE` is set by `make engines`.

mod engine;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use engine::TestEngine;
use platbook_chaos_tests::beside::program;
use platbook_chaos_tests::http;
use platbook_conformance::{
    Expected, Fault, Kind, Launch, Proxy, ProxyMode, Setup, Subject, replace_dir,
};
use tokio_util::task::AbortOnDropHandle;

mod search {
    platbook_conformance::suite!(super::Search);
}

/// The number of listings whose indexed price is checked. `verify` checks every revision.
const PRICES_CHECKED: usize = 100;

struct Search {
    setup: Setup,
    remote: Option<(TestEngine, Proxy)>,
    /// Holds the embedded index's metadata lock, which every commit needs.
    lock_holder: Option<AbortOnDropHandle<()>>,
}

impl Search {
    fn data(&self) -> PathBuf {
        self.setup.dir.join("data")
    }

    async fn ids(&self, query: &str) -> Result<Vec<String>> {
        let mut ids = Vec::new();
        let mut cursor = String::new();
        loop {
            let path = format!("/v1/search?body=false&limit=100{query}{cursor}");
            let response = http::get(&self.setup.address, &path, &[]).await?;
            let page = response.json();
            let hits = page["hits"].as_array().with_context(|| response.text())?;
            ids.extend(hits.iter().filter_map(|hit| hit["id"].as_str().map(str::to_string)));
            let Some(next) = page["cursor"].as_str() else { return Ok(ids) };
            cursor = format!("&cursor={next}");
        }
    }

    fn set_disk_fault(&mut self, fault: Option<Fault>) -> Result<()> {
        // The fixed name also asserts that no fault causes a rebuild.
        let index = self.data().join("index-2-1");
        let registry = index.join(".managed.json");
        let saved = self.setup.dir.join("managed.json");
        self.lock_holder = None;
        match fault {
            // tantivy rewrites this file before creating any other. Permissions do not stop root.
            Some(Fault::Reject) => {
                while fs::create_dir(&registry).is_err() {
                    fs::rename(&registry, &saved)?;
                }
            }
            Some(fault) => {
                let lock = File::open(index.join(".tantivy-meta.lock"))?;
                let millis = if fault == Fault::Stall { 600_000 } else { 700 };
                let task = tokio::spawn(toggle_lock(lock, Duration::from_millis(millis)));
                self.lock_holder = Some(AbortOnDropHandle::new(task));
            }
            None if registry.is_dir() => {
                fs::remove_dir(&registry)?;
                fs::rename(&saved, &registry)?;
            }
            None => {}
        }
        Ok(())
    }
}

async fn toggle_lock(file: File, period: Duration) {
    let mut ticks = tokio::time::interval(period);
    loop {
        ticks.tick().await;
        file.lock().expect("the file can be locked");
        ticks.tick().await;
        file.unlock().expect("the file can be unlocked");
    }
}

impl Subject for Search {
    const KIND: Kind = Kind::Copy;

    async fn create(setup: &Setup) -> Result<Search> {
        let mut remote = None;
        if std::env::var_os("SEARCH_ENGINE").is_some() {
            let engine = TestEngine::start().await;
            let proxy = Proxy::start(&engine.address).await?;
            remote = Some((engine, proxy));
        }
        Ok(Search { setup: setup.clone(), remote, lock_holder: None })
    }

    fn launch(&self) -> Launch {
        let args = match &self.remote {
            Some((engine, proxy)) => engine.flags(proxy.address()),
            None => vec![format!("--data={}", self.data().display())],
        };
        Launch { binary: program("platbook-search"), args, env: Vec::new() }
    }

    /// Listings in a response come from the store, so prices are checked by filtering on them.
    async fn check(&mut self, expected: &Expected) -> Result<()> {
        let ids = self.ids("").await?;
        let price = |id: &String| expected.listings.get(id).map_or(0, |home| home.price);
        let found: BTreeMap<_, _> = ids.iter().map(|id| (id.clone(), price(id))).collect();
        ensure!(found.len() == ids.len(), "the results contain duplicates");
        expected.ensure_prices(&found)?;
        for (id, price) in found.iter().take(PRICES_CHECKED) {
            let matches = self.ids(&format!("&min_price={price}&max_price={price}")).await?;
            ensure!(matches.contains(id), "{id} is not indexed with the price {price}");
        }
        Ok(())
    }

    async fn verify(&mut self, _: &Expected) -> Result<()> {
        let Launch { binary, args, .. } = self.launch();
        let mut command = tokio::process::Command::new(binary);
        let output =
            command.args(["verify", "--router", &self.setup.router]).args(args).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    }

    async fn set_fault(&mut self, fault: Option<Fault>) -> Result<()> {
        let Some((_, proxy)) = &self.remote else { return self.set_disk_fault(fault) };
        proxy.set_mode(ProxyMode::for_http(fault));
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        match &self.remote {
            Some((engine, _)) => engine.snapshot("NAME-2-1").await,
            None => replace_dir(&self.data(), &self.setup.dir.join("saved"))?,
        }
        Ok(())
    }

    async fn roll_back(&mut self) -> Result<()> {
        match &self.remote {
            Some((engine, _)) => engine.restore("NAME-2-1").await,
            None => replace_dir(&self.setup.dir.join("saved"), &self.data())?,
        }
        Ok(())
    }
}
