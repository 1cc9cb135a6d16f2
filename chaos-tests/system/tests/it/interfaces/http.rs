//! Checks the methods, parameters, headers and response fields of the router's routes.

use std::path::Path;

use platbook_chaos_tests::Cluster;
use serde_json::{Value, json};

use super::shapes::{ANY, DECIMAL, HttpResponse, NUMBER, Server, TEXT, TRUTH};
use crate::installation::{ZIPS, cluster, listing};

const LINES: (&str, &str) = ("accept", "application/x-ndjson");

async fn start(dir: &Path) -> (Cluster, Server) {
    let cluster = cluster(dir).await;
    let router = Server::at(&cluster.router_address);
    (cluster, router)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_has_its_response_format() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cluster, router) = start(dir.path()).await;
    processes(&cluster, &router).await;
    writes(&router).await;
    bulk(&router).await;
    by_id(&router).await;
    zips(&router).await;
    let events = changes(&router).await;
    formats_of_changes(&router, &events).await;
    groups(&router).await;
    members(&router).await;
    quarantine(&router).await;
    operators(&router).await;
}

async fn processes(cluster: &Cluster, router: &Server) {
    let (node, ingest, feed) =
        (&cluster.node_addresses[0], &cluster.ingest_address, &cluster.feed_address);
    for address in [node, &cluster.router_address, ingest, feed] {
        let server = Server::at(address);
        for (path, text) in [("/healthz", "ok\n"), ("/readyz", "ready\n")] {
            let response = server.get(path).await;
            assert_eq!((response.status, response.text()), (200, text), "{address}{path}");
        }
        let metrics = server.get("/metrics").await;
        assert!(metrics.status == 200 && metrics.text().contains("# TYPE "), "{address}");
        assert_eq!(server.get("/nowhere").await.status, 404, "{address}");
    }
    let metrics = router.get("/metrics").await;
    assert_eq!(metrics.header("content-type"), "text/plain; version=0.0.4");
    let version = json!({
        "name": "platbook", "version": TEXT, "build": TEXT, "protocol": NUMBER, "format": NUMBER,
    });
    router.get("/v1/version").await.is(200, version);
}

async fn writes(router: &Server) {
    let written = json!({"outcome": "applied", "revision": DECIMAL});
    let time = super::recently();
    let [first, next] = [time, time + 1].map(|time| time.to_string());
    let sent = ("platbook-sent", first.as_str());
    let headers = [sent, ("x-deadline-ms", "20000"), ("x-request-id", "mine")];
    let put = router.ask("PUT /v1/listings/L00000", &headers, listing(0, 100)).await;
    let revision = put.is(200, written.clone())["revision"].as_str().expect("a string").to_string();
    assert_eq!(put.header("etag"), format!("\"{revision}\""));
    assert_eq!(put.header("x-request-id"), "mine");
    let again = router.ask("PUT /v1/listings/L00000", &[sent], listing(0, 100)).await;
    again.is(200, json!({"outcome": "duplicate", "revision": revision}));
    let newer = [("platbook-sent", next.as_str())];
    let newer = router.ask("PUT /v1/listings/L00000", &newer, listing(0, 100)).await;
    newer.is(200, json!({"outcome": "unchanged", "revision": revision}));
    let stale = [("platbook-sent", "1700000000000")];
    let stale = router.ask("DELETE /v1/listings/L00000", &stale, "").await;
    stale.is(200, json!({"outcome": "stale", "revision": DECIMAL}));

    let other = router.ask("DELETE /v1/listings/L00000", &[("if-match", "\"1\"")], "").await;
    other.is(412, json!({"code": "precondition_failed", "revision": revision}));
    let put = router.ask("PUT /v1/listings/L00018", &[], listing(18, 1)).await;
    let tag = [("if-match", put.header("etag"))];
    router.ask("DELETE /v1/listings/L00018", &tag, "").await.is(200, written);
}

async fn bulk(router: &Server) {
    let sent = super::recently();
    let lines = [
        format!(r#"{{"op":"upsert","listing":{}}}"#, listing(3, 300)),
        format!(r#"{{"op":"upsert","sent":{sent},"listing":{}}}"#, listing(6, 600)),
        listing(9, 900),
        format!(r#"{{"op":"delete","id":"L00021","sent":{sent}}}"#),
        r#"{"ListingKey":"L00024"}"#.to_string(),
        r#"{"op":"merge","id":"L00009"}"#.to_string(),
    ];
    let headers = [("platbook-resend", "promised"), ("content-type", "application/x-ndjson")];
    let response = router.ask("POST /v1/listings", &headers, lines.join("\n")).await;
    let counts = ["applied", "unchanged", "stale", "duplicate", "suspect"];
    let mut promised = json!({
        "busy": [], "rejected": [{"line": 6, "code": "unknown_op", "detail": TEXT}],
    });
    counts.iter().for_each(|count| promised[count] = json!(NUMBER));
    let response = response.is(200, promised);
    let done: u64 = counts.iter().filter_map(|count| response[count].as_u64()).sum();
    assert_eq!(done, 5, "a key-only line is a delete: {response}");
}

async fn by_id(router: &Server) {
    let one = router.get("/v1/listings/L00003?consistency=linearizable").await;
    one.is(200, json!({"ListingKey": "L00003", "ListPrice": 300}));
    let revision = one.header("platbook-revision");
    assert_eq!(one.header("etag"), format!("\"{revision}\""));
    let headers = ["content-type", "cache-control", "platbook-zip"].map(|name| one.header(name));
    assert_eq!(headers, ["application/json", "no-cache", ZIPS[0]]);
    let known = [("if-none-match", one.header("etag"))];
    assert_eq!(router.ask("GET /v1/listings/L00003", &known, "").await.status, 304);
    let path = "/v1/listings?ids=L00006,none,L00003&fields=ListPrice";
    let prices = json!([{"ListPrice": 600}, null, {"ListPrice": 300}]);
    assert_eq!(router.get(path).await.json(), prices);
}

async fn zips(router: &Server) {
    let path = format!("/v1/zips/{}/listings", ZIPS[0]);
    let all = router.get(&path).await;
    all.is(200, json!([{"ListingKey": TEXT, "PostalCode": ZIPS[0]}]));
    let names = ["platbook-count", "cache-control", "vary", "content-type"];
    let expected = ["4", "no-cache", "accept, accept-encoding", "application/json"];
    assert_eq!(names.map(|name| all.header(name)), expected);
    let known = [("if-none-match", all.header("etag"))];
    let same = router.ask(&format!("GET {path}"), &known, "").await;
    assert_eq!((same.status, same.header("platbook-count")), (304, "4"));
    let head = router.ask(&format!("HEAD {path}"), &[], "").await;
    assert_eq!((head.status, head.header("etag")), (200, all.header("etag")));

    let first = router.ask(&format!("GET {path}?limit=2&fields=ListingKey"), &[LINES], "").await;
    assert_eq!(first.lines(), [json!({"ListingKey": "L00000"}), json!({"ListingKey": "L00003"})]);
    let rest = format!("{path}?cursor={}", first.header("platbook-next"));
    assert_eq!(router.get(&rest).await.json().as_array().map(Vec::len), Some(2));
    for (filter, count) in [
        ("min_price=300&max_price=599", 1),
        ("min_beds=1", 0),
        ("status=Active", 0),
        ("type=Residential", 0),
    ] {
        let found = router.get(&format!("{path}?{filter}")).await.json();
        assert_eq!(found.as_array().map(Vec::len), Some(count), "{filter}");
    }
    for coding in ["gzip", "zstd"] {
        let coded = router.ask(&format!("GET {path}"), &[("accept-encoding", coding)], "").await;
        assert_eq!((coded.status, coded.header("content-encoding")), (200, coding));
    }
    let token = all.header("platbook-token");
    let nothing = router.get(&format!("/v1/changes?from={token}&zip={}&live=false", ZIPS[0])).await;
    assert!(nothing.lines().iter().all(|line| line["control"].is_string()), "{nothing:?}");
}

/// Reads a snapshot and the changes after it, and returns the path of the second request.
async fn changes(router: &Server) -> String {
    let path = "/v1/changes?from=beginning&mode=state&live=false&heartbeat=5";
    let state = router.get(path).await;
    let names = ["content-type", "cache-control"].map(|name| state.header(name));
    assert_eq!(names, ["application/x-ndjson", "no-store"]);
    let row = json!({
        "shard": NUMBER, "seq": DECIMAL, "op": "upsert", "reason": "state", "id": TEXT,
        "zip": TEXT, "revision": DECIMAL, "before": null, "listing": {"ListingKey": TEXT},
    });
    let rows = events(&state, &["heartbeat", "state-end", "end"]);
    assert_eq!(rows.len(), 4);
    rows.iter().for_each(|found| state.has(found, &row));
    let lines = state.lines();
    let token = lines[lines.len() - 1]["token"].as_str().expect("the end has a token").to_string();

    router.ask("PUT /v1/listings/L00003", &[], listing(3, 301)).await;
    router.ask("PUT /v1/listings/L00003", &[], listing(3, 301).replace(ZIPS[0], ZIPS[1])).await;
    let path = format!("/v1/changes?from={token}&mode=state&live=false");
    let response = router.get(&format!("{path}&zip={}", ZIPS[0])).await;
    let changes = events(&response, &["heartbeat", "end"]);
    let change = json!({
        "shard": NUMBER, "seq": DECIMAL, "prev": DECIMAL, "id": "L00003", "zip": ZIPS[0],
        "revision": DECIMAL, "at": NUMBER, "before": {"price": NUMBER},
    });
    changes.iter().for_each(|found| response.has(found, &change));
    let update = json!({
        "op": "upsert", "reason": "feed", "changed": ["price"], "listing": {"ListPrice": 301},
    });
    response.has(&changes[0], &update);
    response.has(&changes[1], &json!({"op": "delete", "reason": "moved", "moved_to": ZIPS[1]}));
    path
}

/// Returns a response's events, asserting that it includes the control lines `controls`.
fn events(response: &HttpResponse, controls: &[&str]) -> Vec<Value> {
    let (found, events): (Vec<Value>, Vec<Value>) =
        response.lines().into_iter().partition(|line| line["control"].is_string());
    for control in controls {
        let line = found.iter().find(|line| line["control"] == *control);
        let line = line.unwrap_or_else(|| panic!("no {control}: {response:?}"));
        response.has(line, &json!({"token": TEXT}));
    }
    events
}

/// Requests the same changes with every format and option.
async fn formats_of_changes(router: &Server, path: &str) {
    let count = async |line: &str, body: &str| {
        let response = router.ask(line, &[], body.to_string()).await;
        assert_eq!(response.status, 200, "{response:?}");
        response.lines().iter().filter(|line| line["op"].is_string()).count()
    };
    for (choice, changes) in [
        ("", 3),
        ("&op=upsert", 2),
        ("&op=delete", 1),
        ("&min_price=301&max_price=301&body=false", 3),
        ("&status=Active", 0),
        ("&fields=ListPrice", 3),
    ] {
        assert_eq!(count(&format!("GET {path}{choice}"), "").await, changes, "{choice}");
    }
    let filtered = router.get(&format!("{path}&min_price=301&zip={}", ZIPS[0])).await;
    let transitions: Vec<Value> =
        events(&filtered, &[]).iter().map(|change| change["filter"].clone()).collect();
    assert_eq!(transitions, ["enter", "leave"]);
    let poll = path.replace("live=false", "live=long-poll&wait=5");
    assert!(count(&format!("GET {poll}"), "").await > 0);
    let shards = json!({
        "from": "beginning", "mode": "history", "live": "false", "shard": [1, 2, 3, 4],
    });
    assert!(count("POST /v1/changes", &shards.to_string()).await > 3);

    let events = [("accept", "text/event-stream")];
    let events = router.ask(&format!("GET {path}"), &events, "").await;
    assert_eq!(events.header("content-type"), "text/event-stream");
    let event: Vec<&str> = events
        .text()
        .split("\n\n")
        .find(|e| e.contains("event: change"))
        .expect("one")
        .lines()
        .collect();
    assert!(event[0].starts_with("id: ") && event[2].starts_with("data: {"), "{event:?}");
    let last = [("accept", "text/event-stream"), ("last-event-id", &event[0][4..])];
    let rest = router.ask(&format!("GET {path}"), &last, "").await;
    assert_eq!(rest.text().matches("event: change").count(), 2);
    let records = [("accept", "application/vnd.platbook.changes")];
    let records = router.ask(&format!("GET {path}"), &records, "").await;
    assert_eq!(records.header("content-type"), "application/vnd.platbook.changes");
    assert_eq!(records.body[..6], [2, 0, 0, 0, 0, 1], "a version 1 header");
}

async fn groups(router: &Server) {
    let group = json!({
        "name": "alerts", "state": "idle", "generation": DECIMAL, "query": {"mode": "history"},
        "lease_hours": 72, "lease_bytes": 1_073_741_824, "members": [], "lag": ANY,
        "lag_seconds": ANY, "overtaken": 0,
    });
    let mut shown = group.clone();
    shown["shards"] = json!([{
        "shard": NUMBER, "seq": DECIMAL, "newest": DECIMAL, "state": TRUTH, "lag": DECIMAL,
        "lag_seconds": ANY, "overtaken": false, "moved": ANY,
    }]);
    let order = json!({
        "from": "beginning", "mode": "history", "lease_hours": 72, "lease_bytes": 1_073_741_824,
    });
    let order = order.to_string();
    router.ask("POST /v1/groups/alerts", &[], order.clone()).await.is(201, shown.clone());
    router.ask("POST /v1/groups/alerts", &[], order).await.is(200, shown.clone());
    router.get("/v1/groups/alerts").await.is(200, shown.clone());
    router.get("/v1/groups").await.is(200, json!({"groups": [group]}));
    let moves = json!({
        "name": "alerts", "dry_run": true, "generation": DECIMAL, "shards": [{
            "shard": NUMBER, "from": DECIMAL, "to": DECIMAL, "state": false, "again": DECIMAL,
            "skipped": DECIMAL,
        }],
    });
    let seek = r#"{"to":"now","dry_run":true}"#;
    router.ask("POST /v1/groups/alerts/seek", &[], seek).await.is(200, moves);
    shown["state"] = json!("paused");
    router.ask("POST /v1/groups/alerts/pause", &[], "").await.is(200, shown.clone());
    shown["state"] = json!("idle");
    router.ask("POST /v1/groups/alerts/resume", &[], "").await.is(200, shown);
}

async fn members(router: &Server) {
    let attends = json!({"member": "a", "generation": DECIMAL, "shards": [NUMBER], "session": 5});
    router.ask("POST /v1/groups/alerts/members/a?session=5", &[], "").await.is(200, attends);
    let path = "/v1/groups/alerts/changes?member=a&session=5&live=false&body=false&heartbeat=5";
    let share = router.get(path).await;
    assert!(!events(&share, &["heartbeat", "end"]).is_empty());
    let end = share.lines().pop().expect("a line");
    let ack = json!({"token": end["token"]}).to_string();
    let done = router.ask("POST /v1/groups/alerts/ack", &[], ack).await;
    done.is(200, json!({"acknowledged": NUMBER}));
    let own = json!({"member": "a", "from": [end["token"]], "live": "false"}).to_string();
    let rest = router.ask("POST /v1/groups/alerts/changes", &[], own).await;
    assert!(events(&rest, &["end"]).is_empty(), "all of it is acknowledged: {rest:?}");
    assert_eq!(router.ask("DELETE /v1/groups/alerts/members/a", &[], "").await.status, 204);
    assert_eq!(router.ask("DELETE /v1/groups/alerts", &[], "").await.status, 204);
}

async fn quarantine(router: &Server) {
    let message = json!({
        "message_id": "m1", "code": "bad_json", "detail": "not JSON", "body": "{",
        "attributes": {"source": "mls"}, "sent": super::recently(),
    });
    let mut binary = message.clone();
    binary["message_id"] = json!("m2");
    binary["body_base64"] = json!("/w==");
    binary.as_object_mut().expect("an object").remove("body");
    let put = router.ask("POST /v1/quarantine", &[], format!("{message}\n{binary}")).await;
    put.is(200, json!({"quarantined": 2}));
    let mut shown = message.clone();
    shown["quarantined"] = json!(NUMBER);
    router.get("/v1/quarantine/m1").await.is(200, shown.clone());
    router.get("/v1/quarantine/m2").await.is(200, json!({"body_base64": "/w=="}));
    let entry = json!([{
        "message_id": TEXT, "code": "bad_json", "detail": TEXT, "attributes": {"source": "mls"},
        "sent": NUMBER, "quarantined": NUMBER, "body_bytes": 1,
    }]);
    router.get("/v1/quarantine").await.is(200, entry);
    let page = router.ask("GET /v1/quarantine?limit=1", &[LINES], "").await;
    let rest = format!("GET /v1/quarantine?cursor={}", page.header("platbook-next"));
    let rest = router.ask(&rest, &[LINES], "").await;
    assert_eq!((page.lines().len(), rest.lines().len()), (1, 1));
    let corrected = router.ask("POST /v1/quarantine/m1/retry", &[], listing(12, 1)).await;
    corrected.is(200, json!({"outcome": "applied", "revision": DECIMAL}));
    assert_eq!(router.ask("DELETE /v1/quarantine/m2", &[], "").await.status, 204);

    // The provider's timestamp is far in the future.
    let ahead = listing(15, 1).replace("2026-11-01", "2999-11-01");
    let ahead = router.ask("PUT /v1/listings/L00015", &[], ahead).await;
    ahead.is(200, json!({"outcome": "applied"}));
    let suspects = json!([{"id": "L00015", "reason": "modified_ahead", "noticed": NUMBER}]);
    router.get("/v1/suspects?limit=5").await.is(200, suspects);
    assert_eq!(router.ask("DELETE /v1/suspects/L00015", &[], "").await.status, 204);
}

async fn operators(router: &Server) {
    let export = router.ask("GET /v1/export?shard=1", &[LINES], "").await;
    assert_eq!((export.status, export.header("content-type")), (200, "application/x-ndjson"));
    assert!(!export.header("platbook-token").is_empty());
    let node = json!({
        "id": NUMBER, "address": TEXT, "zone": TEXT, "reachable": true, "clock_offset_ms": ANY,
        "read_only": false, "fsyncs": NUMBER, "scrubbed": ANY, "damage": ANY,
    });
    let replica = json!({
        "replica": NUMBER, "node": NUMBER, "role": TEXT, "term": NUMBER, "leader": ANY,
        "last_log": NUMBER, "applied": NUMBER, "seq": DECIMAL, "fault": null, "content": ANY,
    });
    let shard = json!({"id": NUMBER, "slots": ANY, "leader": ANY, "replicas": [replica]});
    let status = json!({
        "cluster": TEXT, "incarnation": NUMBER, "epoch": NUMBER, "dictionary": ANY,
        "nodes": [node], "shards": [shard],
    });
    router.get("/v1/cluster").await.is(200, status);
    let status = router.get("/v1/cluster?hashes=true").await;
    let shard = status.json()["shards"][1].clone();
    let content = json!({"applied": NUMBER, "hash": TEXT});
    let slots = json!({"first": NUMBER, "last": NUMBER});
    let members = json!({"slots": slots, "replicas": [{"content": content}]});
    status.has(&shard, &members);
    let to = shard["leader"].as_u64().expect("it has a leader") % 3 + 1;
    let order = json!({"shard": shard["id"], "to": to}).to_string();
    let moved = router.ask("POST /v1/cluster/transfer-leader", &[], order).await;
    moved.is(200, json!({"shard": NUMBER, "leader": to}));
    let order = json!({"shard": shard["id"], "replica": 999_999, "on": to}).to_string();
    let refused = router.ask("POST /v1/cluster/replace-replica", &[], order).await;
    assert!(refused.status >= 400 && refused.json()["code"].is_string(), "{refused:?}");
}
