//! Runs two indexers and two API replicas through failures while listings change.

use std::time::Duration;

use platbook_chaos_tests::beside::program;
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::{http, wait};
use platbook_client::Client;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use super::faults::{Site, counter, eventually, expect_readiness};
use crate::service::{Service, client};

/// The default for `RECOVERY_SECONDS`, which allows for tests that run at the same time.
const RECOVERY_SECONDS: u64 = 90;
const WRITE_INTERVAL: Duration = Duration::from_millis(40);
const LISTINGS: u32 = 200;

/// Creates, updates, moves and deletes listings until `stop` is cancelled.
async fn write(client: Client, stop: CancellationToken) {
    let mut random = StdRng::seed_from_u64(5);
    let mut ticks = tokio::time::interval(WRITE_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let id = format!("L{}", random.random_range(0..LISTINGS));
        let zip = random.random_range(98_001..98_040).to_string();
        let listing = json!({"PostalCode": zip, "ListPrice": random.random_range(1..900_000)});
        if random.random_ratio(1, 6) {
            client.delete(id).await.unwrap();
        } else {
            client.put(id, listing.to_string()).await.unwrap();
        }
    }
}

/// Waits until every replica has the writes of the first second after a failure. If `is_serving`,
/// no search may fail in the meantime.
#[expect(clippy::print_stdout, reason = "`make engines` shows the recovery times")]
async fn expect_recovery(failure: &str, replicas: &[Service], is_serving: bool) {
    let limit = std::env::var("RECOVERY_SECONDS").map_or(RECOVERY_SECONDS, |s| s.parse().unwrap());
    let since = now_ms();
    let recovered = wait::until(failure, Duration::from_secs(limit), async || {
        for replica in replicas {
            let response = http::get(&replica.address, "/v1/search?body=false", &[]).await.unwrap();
            assert!(response.status == 200 || !is_serving, "{failure}: {}", response.text());
            let at = response.json()["at"].as_u64();
            if at < Some(since + 1_000) {
                return Err(format!("the index is at {at:?}"));
            }
        }
        Ok(())
    });
    recovered.await.unwrap();
    println!("{failure}: recovered after {} ms", now_ms() - since);
}

/// Waits until there is a single consumer group in which two members have shards.
async fn expect_shared_work(site: &Site) {
    eventually(vec![2], async || {
        let groups = http::get(&site.cluster.router_address, "/v1/groups", &[]).await.unwrap();
        let is_working = |member: &&Value| {
            !member["shards"][0].is_null() && member["until"].as_u64() > Some(now_ms())
        };
        let workers =
            |group: &Value| group["members"].as_array().unwrap().iter().filter(is_working).count();
        groups.json()["groups"].as_array().into_iter().flatten().map(workers).collect()
    })
    .await;
}

async fn run(command: &mut Command) {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_survive_failures_a_split_and_a_rebuild() {
    let site = Site::start().await;
    let spawn = |name: &str, flags: &[&str]| {
        let dir = site.dir.path().join(name);
        Service::with_engine(&site.cluster, &dir, site.engine.direct_flags(), flags)
    };
    let mut apis = ["api-1", "api-2"].map(|name| spawn(name, &["--role=api"]));
    expect_readiness(&apis[0], 503).await;
    let stop = CancellationToken::new();
    let writer = tokio::spawn(write(client(&site.cluster), stop.clone()));
    let mut indexers = ["indexer-1", "indexer-2"]
        .map(|name| spawn(name, &["--role=indexer", "--engine-shards=3"]));
    for service in apis.iter().chain(&indexers) {
        service.ready().await;
    }
    assert_eq!(indexers[0].error("/v1/search").await.0, 404);
    let index = site.engine.call("GET /NAME-2-1", Value::Null).await;
    let shards = index["NAME-2-1"]["settings"]["index"]["number_of_shards"].to_string();
    assert_eq!(shards.trim_matches('"'), "3");

    // The two slowest failures are left to `make engines`.
    let restart = std::env::var_os("SEARCH_ENGINE_AGAIN");
    if restart.is_some() {
        expect_shared_work(&site).await;
        indexers[0].process.pause().unwrap();
        expect_recovery("an indexer is paused", &apis, true).await;
        indexers[0].process.resume().unwrap();
    }

    expect_shared_work(&site).await;
    indexers[1].process.kill().unwrap();
    apis[1].process.kill().unwrap();
    expect_recovery("an indexer and an API replica are killed", &apis[..1], true).await;
    for service in [&mut indexers[1], &mut apis[1]] {
        service.process.start_again().unwrap();
        service.ready().await;
    }

    // The shard splits while a second index is being built.
    let response = http::post(&apis[1].address, "/v1/search/rebuild", &[], "").await.unwrap();
    assert_eq!(response.status, 202);
    let router = format!("--router=http://{}", site.cluster.router_address);
    let split = ["cluster", "split", "1", &router, "--deadline-ms=60000"];
    run(Command::new(program("platbook")).args(split)).await;
    expect_recovery("a shard splits", &apis, true).await;
    eventually("2-2 about".to_string(), async || {
        for api in &apis {
            api.get("/v1/search?body=false").await;
        }
        site.engine.indexes().await
    })
    .await;

    expect_shared_work(&site).await;
    if let Some(restart) = restart {
        run(&mut Command::new(restart)).await;
        expect_recovery("OpenSearch restarts", &apis, false).await;
    }
    stop.cancel();
    writer.await.unwrap();
    expect_convergence(&apis, &indexers).await;
    site.expect_indexes("2-2 about").await;
}

async fn expect_convergence(apis: &[Service; 2], indexers: &[Service]) {
    for api in apis {
        api.catch_up(now_ms()).await;
    }
    let (is_equal, report) = tokio::task::block_in_place(|| apis[0].verify(&["--within", "0"]));
    assert!(is_equal && report["listings"].as_u64() > Some(50), "{report}");
    for service in apis.iter().chain(indexers) {
        assert_eq!(counter(service, "gaps").await, 0.0);
    }
}
