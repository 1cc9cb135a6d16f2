//! Compares random searches with a brute-force reference implementation.

use std::collections::BTreeSet;

use crate::service::naive::{Listing, Search};
use crate::service::{Service, client};
use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::operator::{Messages, Sales, now_ms};
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, wait};
use platbook_client::changes::{ChangeOp, Event};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

const SALES: usize = 1_200;
/// The default for the `SEARCHES` environment variable.
const SEARCHES: usize = 80;
const ZIPS: [&str; 6] = ["98103", "98115", "98117", "98052", "98034", "98006"];

/// Sends the sales of a county through the queue.
async fn fill(cluster: &Cluster) {
    let sales = Sales::built_in().expect("the built-in sales are valid");
    let mut messages = Messages::new(sales, 7, SALES);
    let queue = cluster.queue();
    loop {
        let batch = messages.batch(now_ms(), 10);
        if batch.is_empty() {
            break;
        }
        queue.send(&batch).await.expect("the batch is queued");
    }
    let drained = wait::until("an empty queue", TIMEOUT, async || match queue.left().await {
        Ok(0) => Ok(()),
        Ok(left) => Err(format!("{left} messages are left")),
        Err(error) => Err(error.to_string()),
    });
    drained.await.expect("the queue drains");
    // Add cases that the county data lacks.
    let client = client(cluster);
    for (id, listing) in [
        ("hidden", json!({"InternetEntireListingDisplayYN": false, "PublicRemarks": "welcome"})),
        ("no address", json!({"InternetAddressDisplayYN": false, "PublicRemarks": "welcome"})),
        ("no place", json!({"ListPrice": 500_000, "PublicRemarks": "Bienvenue, welcome"})),
        ("nowhere", json!({"Latitude": 0, "Longitude": 0, "PublicRemarks": "welcome"})),
    ] {
        let mut listing = listing;
        listing["PostalCode"] = "98103".into();
        client.put(id, listing.to_string()).await.expect("the write succeeds");
    }
}

/// Returns all public listings.
async fn listings(cluster: &Cluster) -> Vec<Listing> {
    let mut changes = client(cluster).changes().until_now().follow().expect("a stream");
    let mut found = Vec::new();
    while let Some(event) = changes.try_next().await.expect("the stream is readable") {
        let Event::Change(change) = event else { continue };
        if let ChangeOp::Upsert(Some(listing)) = &change.what {
            let id = change.id.to_string();
            let zip = change.zip.to_string();
            found.push(Listing::new(id, zip, listing.body()));
        }
    }
    found.retain(|listing| listing.id != "hidden");
    // Shards are streamed in any order, which would give each run different searches.
    found.sort_by(|one, other| one.id.cmp(&other.id));
    found
}

/// Generates a search from an existing listing, so that it is likely to have matches.
fn random_search(random: &mut StdRng, listings: &[Listing]) -> (Search, String) {
    let listing = listings.choose(random).expect("the list is not empty");
    let mut wanted = Search::default();
    let mut query = String::new();
    if random.random_bool(0.5) {
        let words: Vec<&String> = listing.words().collect();
        let mut word = words.choose(random).expect("it has words").to_string();
        if word.is_ascii() && random.random_bool(0.3) {
            word.remove(random.random_range(0..word.len()));
        }
        if !word.is_empty() {
            query += &format!("&interpret=false&q={word}");
            wanted.words.push(word);
        }
    }
    if random.random_bool(0.3) {
        wanted.zips = ZIPS.sample(random, 2).map(ToString::to_string).collect();
        wanted.zips.iter().for_each(|zip| query += &format!("&zip={zip}"));
    }
    if random.random_bool(0.3) {
        wanted.status = Some(["Active", "Pending"].choose(random).expect("two").to_string());
        query += &format!("&status={}", wanted.status.iter().next().expect("set").to_lowercase());
    }
    if let (true, Some(price)) = (random.random_bool(0.4), listing.number("ListPrice")) {
        let min = (price * 0.7) as u64;
        let max = (price * 1.4) as u64;
        wanted.price = (Some(min), random.random_bool(0.5).then_some(max));
        query += &format!("&min_price={min}");
        wanted.price.1.iter().for_each(|max| query += &format!("&max_price={max}"));
    }
    if random.random_bool(0.3) {
        (wanted.min_beds, wanted.max_baths) = (Some(random.random_range(1..5)), Some(2.5));
        query += &format!("&min_beds={}&max_baths=2.5", wanted.min_beds.unwrap_or_default());
    }
    if let Some((lat, lon)) = listing.number("Latitude").zip(listing.number("Longitude")) {
        let high = random.random_range(0.01..0.2);
        let wide = random.random_range(0.01..0.3);
        match random.random_range(0..6) {
            0 => {
                let [south, west, north, east] = [lat - high, lon - wide, lat + high, lon + wide];
                wanted.bounds = Some([south, west, north, east]);
                query += &format!("&bounds={south},{west},{north},{east}");
            }
            1 => {
                wanted.circle = Some([lat + high / 3.0, lon, high * 100.0]);
                query += &format!("&near={},{lon}&km={}", lat + high / 3.0, high * 100.0);
            }
            2 => {
                let corners =
                    [[lat - high, lon - wide], [lat + high, lon], [lat - high, lon + wide]];
                wanted.triangle = Some(corners);
                let corners = corners.map(|[lat, lon]| format!("{lat},{lon}"));
                query += &format!("&polygon={}", corners.join(","));
            }
            _ => {}
        }
    }
    (wanted, query)
}

#[tokio::test(flavor = "multi_thread")]
async fn random_searches_match_a_brute_force_scan() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = store(dir.path(), 1).await.expect("an installation starts");
    fill(&cluster).await;
    let service = Service::start(&cluster, dir.path(), &[]);
    service.ready().await;
    let listings = listings(&cluster).await;
    assert!(listings.len() > 800, "{} listings", listings.len());
    let mut random = StdRng::seed_from_u64(11);
    let mut found = 0;
    let searches = std::env::var("SEARCHES");
    let searches = searches.map_or(SEARCHES, |searches| searches.parse().expect("a number"));
    for number in 0..searches {
        let (wanted, query) = random_search(&mut random, &listings);
        let sort = ["relevance", "newest", "price", "-price", "beds"].choose(&mut random);
        let sort = sort.expect("the list is not empty");
        let (ids, total) = service.ids(&format!("sort={sort}{query}")).await;
        let expected: BTreeSet<&String> =
            listings.iter().filter(|one| one.matches(&wanted)).map(|one| &one.id).collect();
        let unique: BTreeSet<&String> = ids.iter().collect();
        assert_eq!(unique, expected, "search {number}: {query}");
        assert_eq!((ids.len(), total as usize), (expected.len(), expected.len()), "{query}");
        if sort.ends_with("price") {
            let price = |id: &String| {
                listings.iter().find(|one| one.id == *id).and_then(|one| one.number("ListPrice"))
            };
            let prices: Vec<f64> = ids.iter().filter_map(price).collect();
            let is_down = sort.starts_with('-');
            let in_order =
                |pair: &[f64]| if is_down { pair[0] >= pair[1] } else { pair[0] <= pair[1] };
            assert!(prices.windows(2).all(in_order), "{query}: {prices:?}");
        }
        found += ids.len();
    }
    assert!(found > 10 * searches, "{found} listings in all searches: the filters are too narrow");
    let (is_equal, report) = service.verify(&[]);
    assert!(is_equal, "{report}");
}
