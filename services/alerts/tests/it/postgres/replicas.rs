//! Two replicas on one database, while either replica or the database fails.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::{Cluster, wait};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tempfile::TempDir;

use crate::service::postgres::Postgres;
use crate::service::{Alerts, TIMEOUT, client, home, listing_ids};

const INTERRUPTION_MAX: Duration = Duration::from_secs(20);
const USERS: usize = 20;

struct Deployment {
    /// Each replica has its own relay.
    replicas: [Alerts; 2],
    postgres: Postgres,
    cluster: Cluster,
    /// The recipients and listings that must appear in an email.
    expected: BTreeSet<(String, String)>,
    _dir: TempDir,
}

impl Deployment {
    async fn start() -> Deployment {
        let dir = tempfile::tempdir().unwrap();
        let cluster = store(dir.path(), 1).await.unwrap();
        let postgres = Postgres::start().await;
        let url = postgres.url();
        let flags = ["--smtp-connections=2", "--smtp-rate=10", "--smtp-timeout=3600"];
        let start = async |dir: &Path| Alerts::on(&cluster, dir, Some(&url), &flags).await;
        let dirs = ["a", "b"].map(|name| dir.path().join(name));
        // Starting together makes both replicas try to create the schema.
        let replicas = tokio::join!(start(&dirs[0]), start(&dirs[1])).into();
        Deployment { replicas, postgres, cluster, expected: BTreeSet::new(), _dir: dir }
    }

    async fn leader(&self) -> usize {
        let find = async || {
            let [a, b] = &self.replicas;
            match (a.metric("leader").await == 1.0, b.metric("leader").await == 1.0) {
                (true, false) => Ok(0),
                (false, true) => Ok(1),
                other => Err(format!("{other:?}")),
            }
        };
        wait::until("there is one leader", TIMEOUT, find).await.unwrap()
    }

    async fn subscribe(&self, zip: &str) {
        for user in 0..USERS {
            self.replicas[user % 2].subscribe(&format!("{zip}-{user}"), zip).await;
        }
        // A second search must not cause a second email, whichever replica sends it.
        for user in (0..USERS).step_by(2).map(|user| format!("{zip}-{user}")) {
            let search = json!({"email": format!("{user}@example.com"), "zip": zip});
            let path = format!("{user}/searches/overlapping");
            assert_eq!(self.replicas[0].save(&path, &search).await.0, 200);
        }
    }

    async fn publish(&mut self, id: &str, zip: &str) {
        client(&self.cluster).put(id, home(zip, 1_000, "")).await.unwrap();
        let addresses = (0..USERS).map(|user| format!("{zip}-{user}@example.com"));
        self.expected.extend(addresses.map(|address| (address, id.to_string())));
    }

    /// Waits until every expected alert has arrived, each under exactly one `Message-ID`.
    async fn verify(&self) {
        let mut parsed = 0;
        let check = async || {
            let count: usize = self.replicas.iter().map(|replica| replica.relay.count()).sum();
            if std::mem::replace(&mut parsed, count) == count {
                return Err(format!(
                    "{count} emails\n{}\n{}",
                    self.replicas[0].log(),
                    self.replicas[1].log()
                ));
            }
            let mut found: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
            for mail in self.replicas.iter().flat_map(|replica| replica.relay.mails()) {
                let header = |name: &str| mail["headers"][name].as_str().unwrap().to_string();
                for id in listing_ids(&mail) {
                    found.entry((header("x-to"), id)).or_default().insert(header("message-id"));
                }
            }
            assert!(found.values().all(|ids| ids.len() == 1), "{found:?}");
            found.keys().eq(&self.expected).then_some(()).ok_or("alerts are missing".to_string())
        };
        wait::until("all alerts arrive", TIMEOUT, check).await.unwrap();
    }

    /// Like [`Deployment::verify`], and checks that the last email arrived soon after `fault`.
    async fn verify_recovery(&self, fault: Instant) {
        self.verify().await;
        let [a, b] = &self.replicas;
        let took = fault.elapsed().saturating_sub(a.relay.idle_for().min(b.relay.idle_for()));
        assert!(took < INTERRUPTION_MAX, "{took:?}\n{}\n{}", a.log(), b.log());
        #[allow(clippy::print_stdout, reason = "shown with --nocapture")]
        {
            println!("recovered in {took:.1?}");
        }
    }

    /// Makes the leader fail while it is sending, and returns its number after the other replica
    /// has sent those emails and the alerts for a later change.
    async fn fail_over(&mut self, fault: fn(&mut Alerts)) -> usize {
        self.subscribe("98103").await;
        self.subscribe("98115").await;
        let leader = self.leader().await;
        self.replicas[leader].relay.set_reply("DATA", "stall");
        self.replicas[1 - leader].relay.set_reply("DATA", "stall");
        self.publish("before", "98103").await;
        self.replicas[leader].wait_for_metric("in_flight", |count| count == 2.0).await;
        self.replicas[1 - leader].relay.set_reply("DATA", "");
        fault(&mut self.replicas[leader]);
        let failed = Instant::now();
        self.publish("after", "98115").await;
        let survivor = &self.replicas[1 - leader];
        assert_eq!(survivor.status("GET /readyz").await, 200);
        survivor.wait_for_metric("sent_total", |sent| sent >= 2.0 * USERS as f64).await;
        assert!(survivor.metric("in_doubt_total").await >= 2.0);
        self.verify_recovery(failed).await;
        leader
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_takes_over_from_a_killed_leader() {
    let mut deployment = Deployment::start().await;
    deployment.fail_over(|leader| leader.process.kill().unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_leader_loses_its_locks_and_repeats_nothing_when_it_resumes() {
    let mut deployment = Deployment::start().await;
    // This session stands for a transaction of the leader that the server's timeouts do not end.
    let stalled = deployment.postgres.url().replace("/@", "%2F%40");
    let stalled = format!("{stalled}?application_name=platbook-alerts");
    let (session, connection) =
        tokio_postgres::connect(&stalled, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    session.batch_execute("BEGIN; SELECT FROM platbook_alerts.lease FOR KEY SHARE").await.unwrap();
    let old = deployment.fail_over(|leader| leader.process.pause().unwrap()).await;
    assert!(session.is_closed());

    deployment.replicas[old].relay.set_reply("DATA", "");
    deployment.replicas[old].process.resume().unwrap();
    assert_eq!(deployment.leader().await, 1 - old);
    deployment.replicas[old].wait_for_metric("outbox", |queued| queued == 0.0).await;
    assert!(deployment.replicas[old].metric("sent_total").await <= 2.0);
    deployment.replicas[1 - old].process.terminate(TIMEOUT).await.unwrap();
    deployment.publish("last", "98115").await;
    deployment.verify().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_share_limits_and_survive_a_crash_of_the_database() {
    let mut deployment = Deployment::start().await;
    let replicas = &deployment.replicas;
    let request =
        json!({"email": "ada@example.com", "url": "https://a.example/{token}", "send": false});
    let links = (0..12).map(|n| replicas[n % 2].post("/v1/sign-in-links", request.clone()));
    let mut links = join_all(links).await;
    links.retain(|(status, _)| *status != 429);
    assert_eq!(links.len(), 5, "{links:?}");
    let token = json!({"token": links[0].1["token"]});
    let uses = join_all((0..4).map(|n| replicas[n % 2].post("/v1/sign-ins", token.clone()))).await;
    assert_eq!(uses.iter().filter(|(status, _)| *status == 200).count(), 1, "{uses:?}");
    let search = json!({"email": "ada@example.com", "zip": "10001"});
    let paths: Vec<_> = (0..104).map(|n| format!("ada/searches/{n}")).collect();
    let saves = join_all((0..104).map(|n| replicas[n % 2].save(&paths[n], &search))).await;
    let refused: Vec<_> = saves.iter().filter(|(status, _)| *status != 200).collect();
    assert!(refused.len() == 4 && refused.iter().all(|(status, _)| *status < 500), "{refused:?}");

    deployment.subscribe("98103").await;
    deployment.subscribe("98115").await;
    deployment.publish("before", "98103").await;
    deployment.replicas[0].wait_for_metric("sent_total", |sent| sent > 0.0).await;
    deployment.postgres.crash();
    deployment.publish("during", "98115").await;
    for replica in &deployment.replicas {
        assert_eq!(replica.save("bob/searches/home", &search).await.0, 503);
        let check =
            async || (replica.status("GET /readyz").await == 503).then_some(()).ok_or("200");
        wait::until("the replica is not ready", TIMEOUT, check).await.unwrap();
    }
    deployment.postgres.start_again().await;
    let restarted = Instant::now();
    deployment.verify_recovery(restarted).await;
    for replica in &deployment.replicas {
        replica.ready().await;
        replica.wait_for_metric("searches", |count| count == 160.0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; run by `make test-postgres`"]
async fn no_alert_is_lost_or_rendered_twice_under_random_faults() {
    let rounds = std::env::var("KILLS").map_or(9, |kills| kills.parse().expect("a number"));
    let mut deployment = Deployment::start().await;
    let mut random = StdRng::seed_from_u64(3);
    let store = client(&deployment.cluster);
    for round in 0..rounds {
        let zip = format!("98{round:03}");
        deployment.subscribe(&zip).await;
        let victim = deployment.leader().await ^ usize::from(random.random_ratio(1, 4));
        for listing in 0..3 {
            deployment.publish(&format!("{round}-{listing}"), &zip).await;
            // Other writes keep the leader in transactions, and vary the time of the fault.
            for price in 0..random.random_range(0..300) {
                store.put("other", home("99004", 1 + price, "")).await.unwrap();
            }
        }
        match round % 3 {
            0 => deployment.replicas[victim].process.pause().unwrap(),
            1 => deployment.replicas[victim].process.kill().unwrap(),
            _ => {
                deployment.postgres.crash();
                deployment.postgres.start_again().await;
            }
        }
        let failed = Instant::now();
        deployment.publish(&format!("{round}-last"), &zip).await;
        deployment.verify_recovery(failed).await;
        match round % 3 {
            0 => deployment.replicas[victim].process.resume().unwrap(),
            1 => deployment.replicas[victim].process.start_again().unwrap(),
            _ => {}
        }
        for replica in &deployment.replicas {
            replica.ready().await;
        }
    }
}
