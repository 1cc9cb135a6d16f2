//! Checks that the operating guide documents exactly the exported metrics.

mod commands;
mod reference;

use std::collections::BTreeSet;
use std::io::BufRead;

use crate::installation::{encrypted_cluster, listing, sinks};
use platbook_chaos_tests::http;

const DOCS: &str = "../../docs";
/// The alarms and runbooks, which may name only metrics that exist.
const OPERATING_PAGES: [&str; 6] = [
    "operating.md",
    "queue.md",
    "sinks.md",
    "reference/alarms.md",
    "reference/queue.md",
    "reference/repairs.md",
];

/// Extracts metric names from text, treating a histogram's series as one metric.
fn names(text: &str) -> BTreeSet<String> {
    let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let words = text.split(|c: char| !is_name(c));
    let words = words.filter(|word| word.starts_with("platbook_") && !word.ends_with('_'));
    let whole = |word: &str| {
        let part = ["_bucket", "_sum", "_count"].iter().find_map(|end| word.strip_suffix(end));
        part.unwrap_or(word).to_string()
    };
    words.map(whole).collect()
}

/// Returns the metrics of a `pull` whose store and provider never respond.
async fn metrics_of_pull() -> String {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", silent.local_addr().expect("an address"));
    let address = platbook_chaos_tests::cluster::free_addresses(1).expect("a port").remove(0);
    let mut pull = std::process::Command::new(crate::platbook_path())
        .args(["pull", "--url", &url, "--router", &url, "--listen", &address, "--log", "info"])
        .stderr(std::process::Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut log = std::io::BufReader::new(pull.stderr.take().expect("a pipe")).lines();
    assert!(log.any(|line| line.is_ok_and(|line| line.contains("serving probes"))));
    let page = http::get(&address, "/metrics", &[]).await;
    pull.kill().expect("it is running");
    pull.wait().expect("it has ended");
    page.expect("a page").text().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_and_exported_metrics_are_the_same() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = encrypted_cluster(dir.path()).await;
    let body = format!("{{\"op\":\"upsert\",\"listing\":{}}}", listing(1, 1));
    http::post(&cluster.router_address, "/v1/listings", &[], body).await.expect("a response");
    let mut found = BTreeSet::new();
    for address in [
        &cluster.node_addresses[0],
        &cluster.router_address,
        &cluster.ingest_address,
        &cluster.feed_address,
    ] {
        let response = http::get(address, "/metrics", &[]).await.expect("a response");
        let metrics = names(&response.text());
        assert!(metrics.len() > 3, "{address}: {metrics:?}");
        found.extend(metrics);
    }
    let read_page = |name: &str| std::fs::read_to_string(format!("{DOCS}/{name}")).expect(name);
    let guide = OPERATING_PAGES.map(read_page).join("\n");
    let table = std::fs::read_to_string(format!("{DOCS}/reference/metrics.md"));
    let mut documented = names(&table.expect("the reference"));
    for (sink, address) in sinks(&cluster, dir.path()).await {
        found.extend(names(&http::get(&address, "/metrics", &[]).await.expect("a page").text()));
        let page = std::fs::read_to_string(format!("{DOCS}/{}.md", sink.name()));
        documented.extend(names(&page.expect("the sink has a page")));
        // A sink that has a reference page lists its metrics there.
        let details = std::fs::read_to_string(format!("{DOCS}/reference/{}.md", sink.name()));
        documented.extend(names(&details.unwrap_or_default()));
    }
    found.extend(names(&metrics_of_pull().await));
    documented.extend(names(
        &std::fs::read_to_string(format!("{DOCS}/reference/pull.md")).expect("a page"),
    ));
    let missing: Vec<&String> = found.difference(&documented).collect();
    assert!(missing.is_empty(), "exported but not documented: {missing:?}");
    documented.extend(names(&guide));
    // This is the name of a PostgreSQL schema.
    documented.remove("platbook_alerts");
    let unknown: Vec<&String> = documented.difference(&found).collect();
    assert!(unknown.is_empty(), "documented but not exported: {unknown:?}");
}
