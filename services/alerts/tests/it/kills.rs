//! Kills the service and its relay at random points. Every listing must appear in exactly one
//! email, although two searches match it and that email may be delivered twice.

use std::collections::{BTreeMap, BTreeSet};

use crate::service::{Alerts, client, home, listing_ids};
use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::http;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

/// The default number of kills. The `KILLS` environment variable overrides it.
const KILLS: usize = 6;

#[tokio::test(flavor = "multi_thread")]
async fn no_alert_is_lost_when_the_service_or_the_relay_is_killed() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    let mut alerts = Alerts::start(&cluster, dir.path(), &[]).await;
    let kills = std::env::var("KILLS").map_or(KILLS, |kills| kills.parse().expect("a number"));
    // Use one user per round to stay below the limit of six emails per search and hour.
    let zip = |search: usize| format!("98{search:03}");
    for search in 0..kills {
        let wanted = json!({"email": "ada@example.com", "zip": zip(search)});
        for name in ["home", "overlapping"] {
            let path = format!("user{search}/searches/{name}");
            assert_eq!(alerts.save(&path, &wanted).await.0, 200);
        }
    }
    let mut random = StdRng::seed_from_u64(2);
    let mut homes = BTreeSet::new();
    for round in 0..kills {
        for _ in 0..random.random_range(1..20) {
            let id = format!("home{}", homes.len());
            store.put(&id, home(&zip(round), 1_000, "")).await.unwrap();
            homes.insert(id);
        }
        // Unrelated writes delay the kill to a random point between the change and its email.
        for _ in 0..random.random_range(0..400) {
            store.put("other", home("99004", 1, "")).await.unwrap();
        }
        let process = if round % 3 == 2 { &mut alerts.relay.process } else { &mut alerts.process };
        process.kill().unwrap();
        process.start_again().unwrap();
        alerts.ready().await;
    }
    let sent = platbook_chaos_tests::wait::until(
        "all emails arrive",
        std::time::Duration::from_secs(150),
        async || {
            let mut sent: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
            for mail in alerts.relay.mails() {
                let message_id = mail["headers"]["message-id"].as_str().expect("an id").to_string();
                for id in listing_ids(&mail) {
                    sent.entry(id).or_default().insert(message_id.clone());
                }
            }
            let missing = homes.iter().filter(|id| !sent.contains_key(*id)).count();
            if missing == 0 {
                Ok(sent)
            } else {
                Err(format!("{missing} of {} are missing", homes.len()))
            }
        },
    );
    for (id, mails) in sent.await.expect("every listing is in an email") {
        assert_eq!(mails.len(), 1, "{id} appears under several Message-IDs");
    }
    let metrics = http::get(&alerts.address, "/metrics", &[]).await.unwrap().text();
    assert!(metrics.contains("platbook_alerts_gaps_total 0"), "{metrics}");
}
