//! Checks metrics, alerts and the dashboard with Prometheus and `promtool` from `make setup`.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::installation::{cluster, listing, sinks};
use platbook_chaos_tests::beside::package_path;
use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, Program, http, wait};
use serde_json::{Value, json};

/// The exit code of `promtool check metrics` for valid metrics with naming warnings.
const LINT_EXIT_CODE: i32 = 3;

/// Returns the path of a file in `ops/monitoring`.
fn monitoring(name: &str) -> PathBuf {
    package_path("../../ops/monitoring").join(name)
}

/// Every server, with a metric that only servers of its kind have.
fn servers<'a>(
    cluster: &'a Cluster,
    sinks: &'a [(Process, String)],
) -> Vec<(&'a str, &'static str)> {
    let nodes = cluster.node_addresses.iter();
    let nodes = nodes.map(|address| (address.as_str(), "platbook_node_replicas"));
    let others = [
        (cluster.router_address.as_str(), "platbook_router_connections"),
        (cluster.ingest_address.as_str(), "platbook_ingest_messages_held"),
        (cluster.feed_address.as_str(), "platbook_feed_messages_waiting"),
    ];
    let sinks = sinks.iter().map(|(_, address)| (address.as_str(), "platbook_sink_lag_seconds"));
    nodes.chain(others).chain(sinks).collect()
}

/// Starts Prometheus with these scrape targets and returns its address.
fn prometheus(dir: &Path, targets: &[(&str, &str)]) -> (Process, String) {
    let targets: Vec<&str> = targets.iter().map(|(address, _)| *address).collect();
    // JSON is valid YAML.
    let config = json!({
        "global": {"scrape_interval": "200ms", "scrape_timeout": "200ms"},
        "rule_files": [monitoring("alarms.yml")],
        "scrape_configs": [
            {"job_name": "platbook", "static_configs": [{"targets": targets}]},
        ],
    });
    let file = dir.join("prometheus.yml");
    std::fs::write(&file, config.to_string()).expect("a configuration");
    let address = free_addresses(1).expect("a free port").remove(0);
    let process = Process::start(Program {
        name: "prometheus".to_string(),
        binary: "prometheus".into(),
        args: vec![
            format!("--config.file={}", file.display()).into(),
            format!("--storage.tsdb.path={}", dir.join("prometheus").display()).into(),
            format!("--web.listen-address={address}").into(),
        ],
        env: Vec::new(),
        logs: dir.to_owned(),
    });
    (process.expect("`prometheus` is in PATH: run `make setup`"), address)
}

/// Returns the `data` field of a Prometheus API response.
async fn api_get(prometheus: &str, path: &str) -> Result<Value, String> {
    let response = http::get(prometheus, path, &[]).await.map_err(|error| error.to_string())?;
    match response.status {
        200 => Ok(response.json()["data"].clone()),
        _ => Err(response.text()),
    }
}

/// Evaluates a PromQL expression and returns its value for each instance.
async fn query(prometheus: &str, expression: &str) -> Result<Vec<(String, String)>, String> {
    let expression: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let response = api_get(prometheus, &format!("/api/v1/query?query={expression}")).await?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let found = response["result"].as_array().cloned().unwrap_or_default();
    let value = |one: &Value| (text(&one["metric"]["instance"]), text(&one["value"][1]));
    Ok(found.iter().map(value).collect())
}

/// Checks that `promtool` parses `/metrics`, and that the response has a content type, without
/// which Prometheus 3 fails the scrape.
async fn check_metrics(server: &str) {
    let response = http::get(server, "/metrics", &[]).await.expect("a response");
    let media_type = response.header("content-type").unwrap_or_default();
    assert!(media_type.starts_with("text/plain; "), "{server}: `{media_type}`");
    let mut promtool = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("`promtool` is in PATH: run `make setup`");
    let mut input = promtool.stdin.take().expect("stdin is piped");
    input.write_all(&response.body).expect("promtool reads");
    drop(input);
    let output = promtool.wait_with_output().expect("the process exits");
    let is_readable = output.status.success() || output.status.code() == Some(LINT_EXIT_CODE);
    assert!(is_readable, "{server}: {}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_scrapes_every_server_and_promtool_reads_its_metrics() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let sinks = sinks(&cluster, dir.path()).await;
    let servers = servers(&cluster, &sinks);
    for (server, _) in &servers {
        check_metrics(server).await;
    }
    let (mut process, address) = prometheus(dir.path(), &servers);
    let scraped = wait::until("a scrape of each server", TIMEOUT, async || {
        process.check().map_err(|error| error.to_string())?;
        let up = query(&address, "up").await?;
        for (server, metric) in &servers {
            if !up.contains(&(server.to_string(), "1".to_string())) {
                return Err(format!("{server} is not up: {up:?}"));
            }
            let found = query(&address, metric).await?;
            if !found.iter().any(|(instance, _)| instance == server) {
                return Err(format!("{server} has no {metric}: {found:?}"));
            }
        }
        Ok(())
    });
    scraped.await.expect("all are up");
}

#[tokio::test(flavor = "multi_thread")]
async fn alert_rules_load_and_every_dashboard_panel_has_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let sinks = sinks(&cluster, dir.path()).await;
    let (_process, address) = prometheus(dir.path(), &servers(&cluster, &sinks));
    let responses =
        wait::until("Prometheus", TIMEOUT, async || api_get(&address, "/api/v1/rules").await);
    let rules = responses.await.expect("the server responds");
    let loaded = rules["groups"][0]["rules"].as_array().expect("a list").len();
    assert_eq!(loaded, platbook_health::alarms_file().matches("- alert: ").count());
    let dashboard = std::fs::read(monitoring("dashboard.json")).expect("a dashboard");
    let dashboard: Value = serde_json::from_slice(&dashboard).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("a list").iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let expressions: Vec<&str> = targets.filter_map(|target| target["expr"].as_str()).collect();
    assert!(expressions.len() > 20, "{}", expressions.len());
    let shown = wait::until("data for every panel", TIMEOUT, async || {
        let body = format!("{{\"op\":\"upsert\",\"listing\":{}}}", listing(1, 1));
        let _ = http::post(&cluster.router_address, "/v1/listings", &[], body).await;
        let _ = http::get(&cluster.router_address, "/v1/zips/98103/listings", &[]).await;
        for expression in &expressions {
            let asked = expression.replace("$__rate_interval", "1m").replace("$instance", ".*");
            if query(&address, &asked).await?.is_empty() {
                return Err(format!("nothing for {expression}"));
            }
        }
        Ok(())
    });
    shown.await.expect("all have data");
}
