//! Tests that late messages reach the consumers that ask for them, and no others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{http, wait};
use platbook_client::Client;
use platbook_client::changes::{ChangeOp, Event};
use platbook_client::group::{Batch, GroupOptions};
use platbook_protocol::late::{Origin, Replay};
use platbook_server::Clock;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};

use crate::installation::{ZIPS, client, cluster};

/// The ZIP and price of each message, or a delete. The price returns, and the listing moves.
const LIFE: [Option<(usize, u64)>; 8] = [
    Some((0, 500)),
    Some((0, 500)),
    Some((0, 480)),
    Some((0, 500)),
    Some((1, 470)),
    None,
    Some((2, 460)),
    Some((2, 450)),
];
const LISTINGS: usize = 60;

fn message(id: usize, step: usize, start: u64) -> String {
    let (id, sent) = (format!("L{id}"), start + step as u64);
    let message = match LIFE[step] {
        Some((zip, price)) => {
            let listing = json!({"ListingKey": id, "PostalCode": ZIPS[zip], "ListPrice": price});
            json!({"op": "upsert", "sent": sent, "listing": listing})
        }
        None => json!({"op": "delete", "sent": sent, "id": id}),
    };
    format!("{message}\n")
}

async fn post(router: &str, lines: &[String], is_promised: bool) {
    let headers = [("content-type", "application/x-ndjson"), ("platbook-resend", "promised")];
    let headers = &headers[..1 + usize::from(is_promised)];
    let acknowledged = wait::until("all are acknowledged", TIMEOUT, async || {
        let answer = http::post(router, "/v1/listings", headers, lines.concat()).await.unwrap();
        let is_done = answer.json()["busy"].as_array().is_none_or(Vec::is_empty);
        if answer.status == 200 && is_done { Ok(()) } else { Err(answer.text()) }
    });
    acknowledged.await.unwrap();
}

/// Replays each listing from the stream, and returns the times and prices of its changes.
async fn histories(client: &Client) -> Vec<Vec<(u64, Option<u64>)>> {
    let mut events = client.changes().history().with_late().until_now().follow().unwrap();
    let (mut messages, mut prices) = (BTreeMap::<_, BTreeMap<_, _>>::new(), BTreeMap::new());
    while let Some(event) = events.try_next().await.unwrap() {
        let (id, rule, own, others, listing) = match event {
            Event::Change(change) => {
                let Origin { received, rule } = change.origin.unwrap();
                let listing = if let ChangeOp::Upsert(body) = change.what { body } else { None };
                (change.id, rule, Some(received), Vec::new(), listing)
            }
            Event::Late(one) => {
                (one.id, one.rule, one.report.late, one.report.withheld, one.listing)
            }
            _ => continue,
        };
        if let Some(listing) = listing {
            let price =
                serde_json::from_slice::<Value>(listing.body()).unwrap()["ListPrice"].as_u64();
            prices.insert(own.unwrap().upsert().unwrap().version.digest, price.unwrap());
        }
        messages
            .entry(id)
            .or_default()
            .extend(own.into_iter().chain(others).map(|one| (one, rule)));
    }
    let mut all = Vec::new();
    for messages in messages.into_values() {
        let (mut replay, mut history) = (Replay::default(), Vec::new());
        for (received, rule) in messages {
            if replay.apply(Origin { received, rule }) {
                let price = replay.current().map(|upsert| prices[&upsert.version.digest]);
                history.push((received.sent.0, price));
            }
        }
        all.push(history);
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shuffled_feed_has_its_true_history_for_consumers_that_ask() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster(dir.path()).await;
    let (client, router) = (client(&cluster), &cluster.router_address.to_string());
    let start = Clock::system().wall().0 - 86_400_000;
    let life = |id| (0..LIFE.len()).map(move |step| message(id, step, start));
    let mut lines: Vec<String> = (0..LISTINGS).chain(0..10).flat_map(life).collect();
    lines.shuffle(&mut StdRng::seed_from_u64(1));
    for (number, lines) in lines.chunks(40).enumerate() {
        post(router, lines, number % 3 > 0).await;
    }
    let mut expected: Vec<_> = (start..).zip(LIFE.map(|one| one.map(|(_, price)| price))).collect();
    expected.dedup_by_key(|(_, price)| *price);
    assert_eq!(histories(&client).await, vec![expected; LISTINGS]);

    let path = "/v1/changes?from=beginning&mode=history&live=false";
    let plain = http::get(router, path, &[]).await.unwrap().text();
    assert!(
        plain.contains("\"skip\"") && !plain.contains("\"late\"") && !plain.contains("\"sent\"")
    );

    // A member sees the position that it acknowledges, although nothing has changed.
    let group = client.group("plain");
    group.create(&GroupOptions::new().from_now()).await.unwrap();
    post(router, &[message(0, 2, start)], true).await;
    let handled = Arc::new(Mutex::new(BTreeSet::new()));
    let handler = |batch: Batch| {
        handled.lock().unwrap().insert(batch.changes().count());
        std::future::ready(Ok::<_, std::io::Error>(()))
    };
    let caught_up = wait::until("the group has no lag", TIMEOUT, async || {
        let shown = group.show().await.unwrap().unwrap();
        if shown["lag"] == "0" { Ok(()) } else { Err(shown.to_string()) }
    });
    group.run_until(handler, async { caught_up.await.unwrap() }).await.unwrap();
    assert_eq!(*handled.lock().unwrap(), BTreeSet::from([0]));
}
