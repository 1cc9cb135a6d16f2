//! Shards are split while consumers read their changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::installation::{client, cluster, command, put, split};
use platbook_chaos_tests::wait;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_client::group::{Batch, GroupOptions, Handler};
use platbook_client::{Client, Token};
use serde_json::{Value, json};

const LISTINGS: usize = 12;

/// The results of two group members, stored atomically with their positions.
#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<LedgerState>>);

#[derive(Default)]
struct LedgerState {
    /// The prices of each listing, in the order in which they were processed.
    prices: BTreeMap<String, Vec<u64>>,
    shards: BTreeMap<u32, (u64, Token)>,
}

impl Handler for Ledger {
    type Error = std::io::Error;

    async fn handle(&mut self, batch: Batch) -> Result<(), std::io::Error> {
        tokio::task::yield_now().await;
        let mut kept = self.0.lock().expect("the lock is not poisoned");
        for change in batch.changes() {
            let (shard, seq) = (change.shard.0, change.seq.0);
            if kept.shards.get(&shard).is_some_and(|(last, _)| seq <= *last) {
                continue;
            }
            let price = change.after.as_ref().and_then(|facts| facts.price).expect("a price");
            kept.prices.entry(change.id.to_string()).or_default().push(price);
            kept.shards.insert(shard, (seq, batch.token().clone()));
        }
        Ok(())
    }

    async fn positions(&mut self) -> Result<Vec<Token>, std::io::Error> {
        let kept = self.0.lock().expect("the lock is not poisoned");
        Ok(kept.shards.values().map(|(_, token)| token.clone()).collect())
    }
}

async fn lag(client: &Client) -> Result<(), String> {
    let shown = client.group("ledger").show().await.expect("a response").expect("the group");
    match shown["lag"] == json!("0") {
        true => Ok(()),
        false => Err(shown.to_string()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_a_group_process_each_change_of_a_listing_once_and_in_order() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let member = |name: &str| client.group("ledger").member(name).session(Duration::from_secs(3));
    let groups = [member("a"), member("b")];
    groups[0].create(&GroupOptions::new().from_now()).await.expect("creation succeeds");
    let ledger = Ledger::default();
    let (mut price, mut shards) = (0, vec![1, 2, 3, 4]);
    let work = async {
        for _ in 0..2 {
            for shard in shards.clone() {
                for _ in 0..4 {
                    price += 1;
                    for number in 0..LISTINGS {
                        put(&client, number, price).await;
                    }
                }
                shards.push(tokio::task::block_in_place(|| split(&cluster, shard)));
            }
        }
        wait::until("everything is acknowledged", TIMEOUT, async || lag(&client).await)
            .await
            .expect("no timeout");
    };
    // Stop both members once all writes are acknowledged.
    let (done, ended) = tokio::sync::watch::channel(false);
    let until_done = || {
        let mut ended = ended.clone();
        async move { drop(ended.wait_for(|done| *done).await) }
    };
    let work = async {
        work.await;
        done.send_replace(true);
    };
    let (a, b, ()) = tokio::join!(
        groups[0].run_until(ledger.clone(), until_done()),
        groups[1].run_until(ledger.clone(), until_done()),
        work
    );
    a.and(b).expect("both members stop cleanly");
    let kept = ledger.0.lock().expect("the lock is not poisoned");
    let all: Vec<u64> = (1..=price as u64).collect();
    assert_eq!((kept.prices.len(), shards.len()), (LISTINGS, 16));
    for (id, prices) in &kept.prices {
        assert_eq!(prices, &all, "{id}");
    }
}

/// An export contains each listing once, and its token resumes without gaps after a split, even
/// with a shard filter.
#[tokio::test(flavor = "multi_thread")]
async fn a_token_from_before_a_split_resumes_in_the_new_shards() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    for number in 0..LISTINGS {
        put(&client, number, 1).await;
    }
    let file = dir.path().join("token");
    let export = || {
        let mut command = command(&cluster, "export");
        let output = command.arg("--token-file").arg(&file).output().expect("the command runs");
        let token = std::fs::read_to_string(&file).expect("a token").trim().to_string();
        (String::from_utf8_lossy(&output.stdout).lines().count(), token)
    };
    let (count, old) = export();
    assert_eq!(count, LISTINGS);
    for number in 0..LISTINGS {
        put(&client, number, 2).await;
    }
    for shard in 1..=4 {
        split(&cluster, shard);
    }
    for number in 0..LISTINGS {
        put(&client, number, 3).await;
    }
    assert_eq!(export().0, LISTINGS);
    let changes = async |query: &str| {
        let path = format!("/v1/changes?from={old}&live=false{query}");
        let router = &cluster.router_address;
        platbook_chaos_tests::http::get(router, &path, &[]).await.expect("a response")
    };
    let prices = |text: &str| {
        let mut found: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for line in text.lines() {
            let line: Value = serde_json::from_str(line).expect("JSON");
            if let Some(id) = line["id"].as_str() {
                let price = line["listing"]["ListPrice"].as_u64().expect("a price");
                found.entry(id.to_string()).or_default().push(price);
            }
        }
        found
    };
    let found = prices(&changes("").await.text());
    assert_eq!(found.len(), LISTINGS);
    assert!(found.values().all(|prices| prices == &[2, 3]), "{found:?}");
    // With a ZIP filter, the parent shard's changes precede the child's.
    let found = prices(&changes("&zip=98103").await.text());
    assert_eq!(found.len(), LISTINGS / 3);
    assert!(found.values().all(|prices| prices == &[2, 3]), "{found:?}");
    let refused = changes("&shard=1").await;
    assert_eq!(refused.json()["code"], "token_scope", "{}", refused.text());
    let both = prices(&changes("&shard=1&shard=5").await.text());
    assert!(both.values().all(|prices| prices == &[2, 3]), "{both:?}");
}
