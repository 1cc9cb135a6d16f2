//! Runs the search service against a test cluster.

pub(crate) mod naive;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use platbook_chaos_tests::beside::{self, program};
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, Program, cluster, http, wait};
use platbook_client::Client;
use platbook_protocol::problem::Problem;
use serde_json::Value;

/// Returns a client whose deadline outlasts the injected faults.
pub(crate) fn client(cluster: &Cluster) -> Client {
    let url = format!("http://{}", cluster.router_address);
    Client::builder(url).deadline(Duration::from_secs(60)).build().expect("a valid url")
}

/// A running search service.
pub(crate) struct Service {
    pub(crate) process: Process,
    pub(crate) address: String,
    router: String,
    data: PathBuf,
    engine: Vec<String>,
    env: Vec<(String, String)>,
}

/// Returns the flags that select the engine in `SEARCH_ENGINE`, which `make engines` sets. Each
/// service uses its own index name.
fn engine() -> Vec<String> {
    let Ok(url) = std::env::var("SEARCH_ENGINE") else { return Vec::new() };
    let name = format!("platbook-test-{}", rand::random::<u64>());
    ["--engine-url", &url, "--engine-index", &name].map(String::from).to_vec()
}

impl Service {
    /// Starts the service with the default engine and additional flags.
    pub(crate) fn start(cluster: &Cluster, dir: &Path, flags: &[&str]) -> Service {
        Service::with_engine(cluster, dir, engine(), flags)
    }

    /// Starts the service with the given `--engine-*` flags.
    pub(crate) fn with_engine(
        cluster: &Cluster,
        dir: &Path,
        engine: Vec<String>,
        flags: &[&str],
    ) -> Service {
        Service::with_env(cluster, dir, engine, flags, &[])
    }

    /// Like [`Service::with_engine`], with environment variables that `verify` also receives.
    pub(crate) fn with_env(
        cluster: &Cluster,
        dir: &Path,
        engine: Vec<String>,
        flags: &[&str],
        env: &[(&str, &str)],
    ) -> Service {
        let env: Vec<_> =
            env.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let address = cluster::free_addresses(1).expect("a free port").remove(0);
        let router = format!("http://{}", cluster.router_address);
        let data = dir.join("search");
        let data_flag = data.display().to_string();
        let args = ["--router", &router, "--listen", &address, "--data", &data_flag];
        let engine: Vec<&str> = engine.iter().map(String::as_str).collect();
        let process = Process::start(Program {
            name: "search".to_string(),
            binary: program("platbook-search"),
            args: args.iter().chain(&engine).chain(flags).map(Into::into).collect(),
            env: env.clone(),
            logs: dir.join("logs"),
        });
        let process = process.expect("the program starts");
        let engine = engine.into_iter().map(str::to_string).collect();
        Service { process, address, router, data, engine, env }
    }

    /// Waits until the service is ready.
    pub(crate) async fn ready(&self) {
        beside::ready(&self.address).await.expect("the service is ready");
    }

    /// Sends a request that must succeed and returns its JSON body.
    pub(crate) async fn get(&self, path: &str) -> Value {
        let response = http::get(&self.address, path, &[]).await.expect("the service responds");
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        response.json()
    }

    /// Sends a request that must fail and returns its status and error code.
    pub(crate) async fn error(&self, path: &str) -> (u16, String) {
        let response = http::get(&self.address, path, &[]).await.expect("the service responds");
        assert_eq!(response.header("content-type"), Some(Problem::MEDIA_TYPE), "{path}");
        (response.status, response.json()["code"].as_str().expect("a code").to_string())
    }

    /// Returns the IDs from all pages in order, and the total reported by the first page.
    pub(crate) async fn ids(&self, query: &str) -> (Vec<String>, u64) {
        let mut ids = Vec::new();
        let mut total = None;
        let mut cursor = String::new();
        loop {
            let page = self.get(&format!("/v1/search?body=false&limit=100&{query}{cursor}")).await;
            let hits = page["hits"].as_array().expect("a list");
            ids.extend(hits.iter().map(|hit| hit["id"].as_str().expect("an id").to_string()));
            total = total.or(page["total"].as_u64());
            match page["cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => return (ids, total.expect("a total")),
            }
        }
    }

    /// Waits until the index includes every write acknowledged before `now`.
    pub(crate) async fn catch_up(&self, now: u64) {
        let caught_up = wait::until("the index", TIMEOUT, async || {
            let at = self.get("/v1/search/status").await["current"]["at"].as_u64();
            if at.is_some_and(|at| at > now) { Ok(()) } else { Err(format!("it is at {at:?}")) }
        });
        caught_up.await.expect("the index catches up");
    }

    /// Runs `platbook search verify` and returns its success and its report.
    pub(crate) fn verify(&self, flags: &[&str]) -> (bool, Value) {
        let mut command = Command::new(program("platbook-search"));
        command.args(["verify", "--router", &self.router, "--data"]).arg(&self.data);
        command.args(&self.engine).args(flags).envs(self.env.clone());
        let output = command.output().expect("the program runs");
        let report = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        let report = report.lines().next().unwrap_or_else(|| panic!("no report: {stderr}"));
        (output.status.success(), serde_json::from_str(report).expect("JSON"))
    }
}
