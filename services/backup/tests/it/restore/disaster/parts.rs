//! A restore by several processes.

use platbook_chaos_tests::{Process, http, wait};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::group::{catch_up, member};
use super::ordering::{contents, deliver, feed, quarantine};
use super::{Site, TIMEOUT};
use crate::backup::time;
use crate::store::{quiet_moment, succeeded};

fn start(site: &Site, part: usize, parts: usize, at: &str) -> Process {
    let args = format!(
        "--part={part}/{parts} --at={at} --router=http://{} --exchange={} --from",
        site.address,
        site.dir.path().join("exchange").display()
    );
    site.spawn(&format!("{part}-of-{parts}"), "platbook-restore", &args, Some(site.backup.clone()))
}

async fn logged(process: &Process, text: &str) -> String {
    let find = async || {
        let log = std::fs::read_to_string(process.log()).expect("it has a log");
        log.lines().find(|line| line.contains(text)).map(String::from).ok_or(log)
    };
    wait::until(text, TIMEOUT, find).await.expect("it is logged")
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::print_stdout, reason = "shown with --nocapture")]
async fn parts_share_the_bytes_and_keep_the_ordering_through_kills_and_a_split() {
    let mut rng = StdRng::seed_from_u64(4);
    let mut site = Site::start("clocked").await;
    site.replace("divided", "--shards=8").await;
    let homes = (0..2_000).map(|n| {
        let price = rng.random_range(1..1_000_000);
        json!({"ListingKey": format!("n{n}"), "PostalCode": 10_000 + n, "ListPrice": price})
    });
    let body: String = homes.map(|home| format!("{home}\n")).collect();
    assert_eq!(http::post(&site.address, "/v1/listings", &[], body).await.unwrap().status, 200);
    let feed = feed(&mut rng, quiet_moment().await, false);
    let writer = member(&site, "writer");
    deliver(&site, &feed[..40]).await;
    catch_up(&site, 1, 8).await;
    succeeded(&site.run("platbook", &["cluster", "split", "1"]));
    deliver(&site, &feed[40..90]).await;
    quarantine(&site, "kept").await;
    let cut = time(quiet_moment().await);
    let expected = (deliver(&site, &feed[90..]).await, contents(&site).await);
    catch_up(&site, 1, 9).await;
    drop(writer);

    let mut busiest = Vec::new();
    for count in [2, 4] {
        site.replace(&format!("restored-{count}"), "--shards=3").await;
        let mut parts = vec![start(&site, 0, count, &cut)];
        logged(&parts[0], "waiting for --part 1").await;
        logged(&start(&site, 1, count + 1, &cut), &format!("began with {count} parts")).await;
        assert!(!site.client.admin().restore_status().await.unwrap().has_listings);
        parts[0].kill().unwrap();
        parts.extend((1..count).map(|part| start(&site, part, count, &cut)));
        logged(&parts[1], "loading the cluster").await;
        parts[1].kill().unwrap();
        site.refuses("/v1/listings/n1", "restor").await;
        parts[..2].iter_mut().for_each(|part| part.start_again().unwrap());
        let mut bytes = Vec::new();
        for part in &mut parts {
            assert!(part.ended_within(TIMEOUT).await.unwrap().success());
            let report: Value = serde_json::from_str(&logged(part, r#""bytes""#).await).unwrap();
            bytes.push(report["bytes"].as_f64().unwrap());
        }
        busiest.push(bytes.into_iter().fold(0.0, f64::max));
        assert_eq!((deliver(&site, &feed[90..]).await, contents(&site).await), expected);
    }
    println!("bytes of the busiest part with two and with four: {busiest:?}");
    assert!(busiest[1] <= 0.6 * busiest[0], "{busiest:?}");
}
