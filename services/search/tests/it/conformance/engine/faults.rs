//! Tests of the service against an engine that is shared, overloaded or loses data.

use std::collections::HashSet;
use std::fmt::Debug;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use platbook_chaos_tests::beside::{program, store};
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::rewind::Machines;
use platbook_chaos_tests::rewind::processes::Processes;
pub(super) use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Scrape, http, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::TestEngine;
use crate::service::{Service, client};

pub(super) struct Site {
    pub(super) engine: TestEngine,
    pub(super) cluster: Cluster,
    pub(super) dir: TempDir,
}

impl Site {
    pub(super) async fn start() -> Site {
        let dir = tempfile::tempdir().unwrap();
        let cluster = store(dir.path(), 1).await.unwrap();
        Site { engine: TestEngine::start().await, cluster, dir }
    }

    pub(super) fn spawn(&self, user_info: &str) -> Service {
        let flags = self.engine.flags(&format!("{user_info}{}", self.engine.address));
        Service::with_engine(&self.cluster, self.dir.path(), flags, &[])
    }

    pub(super) async fn put(&self, id: &str, city: &str) {
        let listing = json!({"PostalCode": "98103", "City": city});
        client(&self.cluster).put(id, listing.to_string()).await.unwrap();
    }

    pub(super) async fn expect_indexes(&self, names: &str) {
        eventually(names.to_string(), async || self.engine.indexes().await).await;
    }
}

pub(super) async fn eventually<T: Debug + PartialEq>(expected: T, read: impl AsyncFn() -> T) {
    let check = async || {
        let found = read().await;
        if found == expected { Ok(()) } else { Err(format!("found {found:?}")) }
    };
    wait::until(&format!("{expected:?}"), TIMEOUT, check).await.unwrap();
}

/// Waits until a search returns exactly these single-letter IDs.
pub(super) async fn expect_ids(service: &Service, expected: &str) {
    eventually(Some(expected.to_string()), async || {
        let page = http::get(&service.address, "/v1/search?body=false", &[]).await.ok()?.json();
        let mut ids: Vec<_> =
            page["hits"].as_array()?.iter().flat_map(|hit| hit["id"].as_str()).collect();
        ids.sort_unstable();
        Some(ids.concat())
    })
    .await;
}

pub(super) async fn expect_readiness(service: &Service, status: u16) {
    let read = async || Some(http::get(&service.address, "/readyz", &[]).await.ok()?.status);
    eventually(Some(status), read).await;
}

pub(super) async fn counter(service: &Service, name: &str) -> f64 {
    Scrape::of(&service.address).await.unwrap().sum(&format!("platbook_sink_{name}_total"), "")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_of_format_1_is_replaced_without_serving_and_foreign_indexes_are_preserved() {
    let site = Site::start().await;
    let engine = &site.engine;
    let mappings: Value = include_str!("../../../engine/mappings-2d7497f.json").parse().unwrap();
    let mut changes = client(&site.cluster).changes().until_now().follow().unwrap();
    while changes.try_next().await.unwrap().is_some() {}
    let token = changes.token().unwrap().to_string();
    let position = json!({"token": token, "at": 1, "is_whole": true}).to_string();
    engine.call("PUT /NAME-1-1", json!({"mappings": mappings, "aliases": {"NAME": {}}})).await;
    engine.call("PUT /NAME-about/_doc/NAME-1-1", json!({"position": position})).await;
    for foreign in ["2-1", "2024-01", "2024-10", "archive"] {
        engine.call(&format!("PUT /NAME-{foreign}"), json!({})).await;
    }
    // An administrator's clone, and the index of a service named NAME-2.
    for similar in ["1-99", "2-1-1"] {
        engine.call(&format!("PUT /NAME-{similar}"), json!({"mappings": mappings})).await;
    }
    // The release indexed `h` because it did not recognize this spelling of the opt-out.
    let hidden = json!({"PostalCode": "98103", "InternetEntireListingDisplayYn": false});
    client(&site.cluster).put("h", hidden.to_string()).await.unwrap();
    site.put("a", "Seattle").await;
    site.put("b", "Seattle").await;
    for (tie, id) in ["a", "h"].into_iter().enumerate() {
        let document = json!({"version": 1, "found": true, "tie": tie, "text": "two pools"});
        engine.call(&format!("PUT /NAME-1-1/_doc/{id}?refresh=true"), document).await;
    }
    engine.script(|call| call.body.contains("mappings").then(|| (503, json!({}))));
    let service = site.spawn("");
    expect_readiness(&service, 503).await;
    let live = async || service.get("/v1/search/status").await["current"]["outdated"] == true;
    eventually(true, live).await;
    expect_readiness(&service, 503).await;
    assert_eq!(service.error("/v1/search?q=%22two+pools%22").await.0, 503);
    site.expect_indexes("1-1 1-99 2-1 2-1-1 2024-01 2024-10 about archive").await;
    engine.script(|_| None);
    site.expect_indexes("1-99 2-1 2-1-1 2-2 2024-01 2024-10 about archive").await;
    service.ready().await;
    expect_ids(&service, "ab").await;
    assert_eq!(counter(&service, "gaps").await, 0.0);

    drop(service);
    let add = json!({"add": {"index": "NAME-archive", "alias": "NAME"}});
    engine.call("POST /_aliases", json!({"actions": [add]})).await;
    let mut service = site.spawn("");
    assert!(!service.process.ended_within(TIMEOUT).await.unwrap().success());
    assert!(std::fs::read_to_string(service.process.log()).unwrap().contains("did not create"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_is_rebuilt_if_the_store_was_rewound_while_every_process_was_stopped() {
    let mut site = Site::start().await;
    let store = site.dir.path().join("store");
    for (id, expected) in [("a", "a"), ("b", "ab")] {
        site.put(id, "Seattle").await;
        let service = site.spawn("");
        expect_ids(&service, expected).await;
        // This returns once the group, and therefore the checkpoint, has the change.
        service.get(&format!("/v1/search?body=false&min_at={}", now_ms())).await;
        drop(service);
        let mut disks = Processes { cluster: &mut site.cluster, dir: &store };
        disks.kill(0).await.unwrap();
        if id == "a" { disks.snapshot(0).await } else { disks.restore(0).await }.unwrap();
        disks.restart_routers().await.unwrap();
        disks.start(0).await.unwrap();
        site.cluster.ready().await.unwrap();
    }
    site.put("c", "Seattle").await;
    expect_ids(&site.spawn(""), "ac").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_and_oversized_writes_are_retried() {
    let site = Site::start().await;
    site.put("a", "Seattle").await;
    site.put("b", "Seattle").await;
    site.engine
        .script(|call| (call.body.matches("external").count() > 1).then(|| (413, json!({}))));
    let service = site.spawn("");
    service.ready().await;
    for (index, id, expected) in [("2-1", "c", "abc"), ("about", "d", "abcd")] {
        let settings = format!("PUT /NAME-{index}/_settings");
        let errors = counter(&service, "errors").await;
        site.engine.call(&settings, json!({"index.blocks.write": true})).await;
        site.put(id, "Seattle").await;
        eventually(true, async || counter(&service, "errors").await > errors).await;
        site.engine.call(&settings, json!({"index.blocks.write": false})).await;
        expect_ids(&service, expected).await;
    }
    // An unindexable listing blocks nothing, and its previous version does not stay searchable.
    site.put("a", &"x".repeat(40_000)).await;
    site.put("e", "Seattle").await;
    expect_ids(&service, "bcde").await;
    let (is_equal, report) = service.verify(&["--within", "0"]);
    assert_eq!((is_equal, &report["ids"]), (false, &json!(["a"])));
    site.expect_indexes("2-1 about").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn engine_errors_affect_readiness_but_never_the_index() {
    let site = Site::start().await;
    site.put("a", "Seattle").await;
    // Every kind of request is throttled once, the response to creating the index is lost, and
    // the password works only when it is decoded.
    let mut seen = HashSet::new();
    site.engine.script(move |call| {
        if call.headers["authorization"] != "Basic bWU6JTQx" {
            return Some((401, json!({})));
        }
        if call.body.contains("mappings") {
            return Some((504, json!({})));
        }
        seen.insert(format!("{} {}", call.method, call.uri)).then(|| (429, json!({})))
    });
    let mut service = site.spawn("me:%2541@");
    expect_ids(&service, "a").await;
    for (path, status) in [("_count", 429), ("_count", 404), ("_doc", 404), ("_doc", 503)] {
        service.process.kill().unwrap();
        site.engine.script(move |call| call.uri.path().contains(path).then(|| (status, json!({}))));
        service.process.start_again().unwrap();
        expect_readiness(&service, 503).await;
        eventually(true, async || counter(&service, "errors").await > 0.0).await;
        assert_eq!(counter(&service, "gaps").await, 0.0);
    }
    site.engine.script(|_| None);
    expect_readiness(&service, 200).await;
    for partial in [
        json!({"count": 0, "timed_out": true}),
        json!({"count": 0, "_shards": {"failed": 1}}),
        json!({"count": 0, "_shards": {"total": 2, "successful": 1, "failed": 0}}),
        json!("a proxy's login page"),
    ] {
        site.engine.script(move |_| Some((200, partial.clone())));
        for path in ["/v1/search", "/v1/search?q=lake+view", "/v1/suggest?q=sea"] {
            assert_eq!(service.error(path).await, (503, "not_ready".to_string()), "{path}");
        }
    }
    expect_readiness(&service, 503).await;
    site.engine.script(|_| None);
    site.put("b", "Seattle").await;
    expect_ids(&service, "ab").await;
    expect_readiness(&service, 200).await;
    site.expect_indexes("2-1 about").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_or_deleted_index_is_rebuilt() {
    let site = Site::start().await;
    site.put("a", "Seattle").await;
    let service = site.spawn("");
    expect_ids(&service, "a").await;
    site.engine.snapshot("NAME-2-1").await;
    site.put("b", "Seattle").await;
    expect_ids(&service, "ab").await;
    // Failing the creation of the replacement keeps the service in its unready state.
    site.engine.script(|call| call.body.contains("mappings").then(|| (503, json!({}))));
    site.engine.restore("NAME-2-1").await;
    eventually(1.0, async || counter(&service, "gaps").await).await;
    expect_readiness(&service, 503).await;
    site.engine.script(|_| None);
    expect_ids(&service, "ab").await;
    site.expect_indexes("2-2 about").await;

    // The index disappears just before a request that contains only a delete.
    site.engine.delete_before_next_bulk("NAME-2-2");
    client(&site.cluster).delete("a").await.unwrap();
    expect_ids(&service, "b").await;
    // Number 1 is free again, because it has neither an index nor a checkpoint.
    site.expect_indexes("2-1 about").await;
    assert_eq!(counter(&service, "gaps").await, 2.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_index_can_be_rebuilt() {
    let site = Site::start().await;
    site.put("a", "Seattle").await;
    let service = site.spawn("");
    expect_ids(&service, "a").await;
    site.engine.script(|call| call.uri.path().contains("-2-1/").then(|| (503, json!({}))));
    expect_readiness(&service, 503).await;
    let response = http::post(&service.address, "/v1/search/rebuild", &[], "").await.unwrap();
    assert_eq!(response.status, 202);
    expect_ids(&service, "a").await;
    assert_eq!(counter(&service, "gaps").await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rebuild_command_replaces_the_index() {
    let site = Site::start().await;
    site.put("a", "Seattle").await;
    let service = site.spawn("");
    expect_ids(&service, "a").await;
    let mut rebuild = Command::new(program("platbook-search"));
    rebuild.arg("rebuild").args(site.engine.flags(&site.engine.address));
    let output = tokio::task::block_in_place(|| rebuild.output()).unwrap();
    assert!(output.status.success(), "{output:?}");
    site.expect_indexes("2-2 about").await;
}

/// The history of the index agrees with its checkpoint, so only the group's offsets reveal the
/// loss.
#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_behind_the_consumer_group_causes_a_rebuild() {
    let site = Site::start().await;
    site.put("a", "Seattle").await;
    let mut service = site.spawn("");
    expect_ids(&service, "a").await;
    let saved = site.engine.call("GET /NAME-about/_doc/NAME-2-1", Value::Null).await;
    site.put("b", "Seattle").await;
    service.catch_up(now_ms()).await;
    assert!(service.process.terminate(TIMEOUT).await.unwrap().success());
    site.engine.call("DELETE /NAME-2-1/_doc/b", Value::Null).await;
    site.engine.call("PUT /NAME-about/_doc/NAME-2-1", saved["_source"].clone()).await;
    site.put("c", "Seattle").await;
    service.process.start_again().unwrap();
    expect_ids(&service, "abc").await;
    assert_eq!(counter(&service, "gaps").await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_is_kept_while_a_replacement_cluster_is_empty() {
    let mut site = Site::start().await;
    site.put("a", "Seattle").await;
    expect_ids(&site.spawn(""), "a").await;
    site.cluster = store(&site.dir.path().join("replacement"), 1).await.unwrap();
    let service = site.spawn("");
    let polls = Arc::new(AtomicUsize::new(0));
    let counted = polls.clone();
    site.engine.script(move |call| {
        counted.fetch_add(usize::from(call.uri.path().ends_with('*')), Ordering::Relaxed);
        None
    });
    eventually(true, async || polls.load(Ordering::Relaxed) >= 4).await;
    let response = http::get(&service.address, "/v1/search", &[]).await.unwrap();
    assert!(response.status == 503 && response.text().contains("platbook restore"));
    assert_eq!(site.engine.indexes().await, "2-1 about");
    site.put("b", "Seattle").await;
    expect_ids(&service, "b").await;
    assert_eq!(counter(&service, "gaps").await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for several timeouts: make engines"]
async fn a_new_field_mapping_takes_effect_when_the_old_indexers_have_stopped() {
    let site = Site::start().await;
    let listing = json!({"PostalCode": "98103", "Flag7": false});
    client(&site.cluster).put("a", listing.to_string()).await.unwrap();
    let old = site.spawn("");
    expect_ids(&old, "a").await;
    let config = site.dir.path().join("platbook.toml");
    std::fs::write(&config, "[fields]\nInternetEntireListingDisplayYN = '/Flag7'\n").unwrap();
    let flags = ["--config", config.to_str().unwrap()];
    let new =
        Service::with_engine(&site.cluster, site.dir.path(), site.engine.direct_flags(), &flags);
    site.put("b", "Seattle").await;
    expect_ids(&new, "b").await;
    new.catch_up(now_ms() + 3_000).await;
    assert_eq!(site.engine.indexes().await, "2-1 about");
    drop(old);
    site.expect_indexes("2-2 about").await;
    assert_eq!(new.get("/v1/search/status").await["current"]["outdated"], false);
    assert_eq!(new.ids("").await, (vec!["b".to_string()], 1));
}

#[tokio::test]
async fn invalid_engine_flags_are_reported_without_the_password() {
    let engine = TestEngine::start().await;
    let address = &engine.address;
    let valid = format!("--engine-url http://me:secret@{address}");
    let plain = format!("--engine-url http://{address}");
    for (args, expected) in [
        (format!("rebuild {}", valid.replace("http", "htp")), "invalid URL"),
        (format!("rebuild {}", valid.replace("//", "")), "invalid URL"),
        (format!("rebuild {valid} --engine-index homes*"), "invalid --engine-index"),
        (format!("rebuild {valid} --engine-api-key secret"), "only one of"),
        (format!("rebuild {plain} --engine-api-key secret\u{e9}"), "invalid --engine-api-key"),
        (format!("rebuild {plain} --engine-aws-region us/west"), "invalid --engine-aws-region"),
        (format!("rebuild {plain} --engine-ca /dev/null"), "requires an https"),
        (format!("rebuild --engine-url https://{address} --engine-ca /dev/null"), "no PEM"),
        ("rebuild --engine-api-key secret".to_string(), "require --engine-url"),
        (format!("--router http://{address} --role api"), "require --engine-url"),
    ] {
        let output =
            Command::new(program("platbook-search")).args(args.split(' ')).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains(expected) && !error.contains("secret"), "{args}: {error}");
    }
}
