//! Replicas that divide the change stream send what a single process sends.

use std::process::Command;

use futures_util::future::join_all;
use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::beside::{program, store};
use serde_json::json;

use crate::service::postgres::Postgres;
use crate::service::{Alerts, client, home};

const USERS: usize = 10;
const ZIPS: usize = 200;

fn zip(number: usize) -> String {
    (10_000 + number % ZIPS).to_string()
}

/// Writes one listing per ZIP. A `shift` of [`USERS`] moves each within its user's search.
async fn write(cluster: &Cluster, price: u64, shift: usize) {
    let store = client(cluster);
    let put = async |n: usize| {
        let body = home(&zip(n + shift), price, "").replace("Main", &format!("Road{n}"));
        store.put(format!("h{n}"), body).await.unwrap();
    };
    join_all((0..ZIPS).map(put)).await;
}

/// Saves searches for a new set of users, because a search sends only six emails per hour.
async fn subscribe(alerts: &Alerts, round: usize) {
    for (user, when) in (0..USERS).flat_map(|user| [(user, "instant"), (user, "weekly")]) {
        let zips = Vec::from_iter((user..ZIPS).step_by(USERS).map(zip));
        let search = json!({"email": "ada@example.com", "zip": zips, "when": when});
        assert_eq!(alerts.save(&format!("{when}-{round}-{user}/searches/s"), &search).await.0, 200);
    }
}

async fn expect(alerts: &Alerts, postgres: &Postgres, round: usize, kind: &str) {
    for when in ["instant", "weekly"] {
        for user in 0..USERS {
            let events = (user..ZIPS).step_by(USERS).map(|n| format!("h{n}:{kind} "));
            let user = format!("{when}-{round}-{user}");
            alerts.expect_events(&user, &String::from_iter(events)).await;
            alerts.status(&format!("DELETE /v1/users/{user}")).await;
        }
        postgres.execute("UPDATE digests SET due = 0").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::print_stdout, reason = "shown with --nocapture")]
async fn members_share_the_changes_and_lose_none_through_kills_and_a_split() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let postgres = Postgres::start().await;
    let mut members = Vec::new();
    let mut busiest = Vec::new();
    for (count, kind) in [(2, "new"), (4, "price")] {
        while members.len() < count {
            let own = dir.path().join(members.len().to_string());
            members.push(Alerts::on(&cluster, &own, Some(&postgres.url()), &[]).await);
        }
        for member in &members {
            member.wait_for_metric("shards", |shards| shards == (4 / count) as f64).await;
        }
        let counts = async || join_all(members.iter().map(|it| it.metric("evaluated_total"))).await;
        let before = counts().await;
        subscribe(&members[0], count).await;
        write(&cluster, 9_000 - count as u64, 0).await;
        expect(&members[0], &postgres, count, kind).await;
        let matched = counts().await.into_iter().zip(before).map(|(after, before)| after - before);
        busiest.push(matched.fold(0.0, f64::max));
    }
    println!("changes of the busiest member with two and with four: {busiest:?}");
    assert!(busiest[1] <= 0.6 * busiest[0], "{busiest:?}");

    // Each listing moves, usually between two members, and is a price cut rather than new.
    subscribe(&members[0], 5).await;
    let router = format!("--router=http://{}", cluster.router_address);
    let split = Command::new(program("platbook")).args(["cluster", "split", "1", &router]).spawn();
    write(&cluster, 8_000, USERS).await;
    members.pop().unwrap().process.kill().unwrap();
    assert!(split.unwrap().wait().unwrap().success());
    expect(&members[0], &postgres, 5, "price").await;
    postgres.reaches("SELECT count(owner) FROM positions", 5).await;

    subscribe(&members[0], 6).await;
    members[2].process.pause().unwrap();
    write(&cluster, 7_000, 0).await;
    members[0].process.kill().unwrap();
    expect(&members[1], &postgres, 6, "price").await;
}
