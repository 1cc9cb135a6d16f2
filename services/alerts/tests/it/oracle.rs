//! Compares the emails with a reference model that evaluates every search against every change.
//! Searches with their own addresses must report every event. Of those with one user and address,
//! exactly one must report each change.

use std::collections::BTreeSet;

use crate::service::{Alerts, client};
use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::wait;
use platbook_chaos_tests::wait::TIMEOUT;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const ZIPS: [&str; 4] = ["98103", "98115", "98004", "98052"];
const STATUSES: [&str; 3] = ["Active", "Pending", "Closed"];
const SEARCHES: usize = 25;
const HOMES: usize = 60;
const ROUNDS: usize = 3;
/// Prices start here, so that no change is tenfold. `mails::waits` covers those.
const PRICE_MIN: u64 = 1_000;

/// The model of a saved search.
struct Search {
    zips: Vec<&'static str>,
    status: Option<&'static str>,
    prices: (u64, u64),
    beds: u64,
}

#[derive(Clone, PartialEq)]
struct Home {
    zip: &'static str,
    status: &'static str,
    price: u64,
    beds: u64,
}

impl Search {
    fn random(random: &mut StdRng) -> Search {
        let minimum = PRICE_MIN + random.random_range(0..8) * 100;
        Search {
            zips: ZIPS.sample(random, 2).copied().collect(),
            status: random.random_bool(0.5).then_some("Active"),
            prices: (minimum, minimum + random.random_range(1..6) * 100),
            beds: random.random_range(0..4),
        }
    }

    /// Applies every criterion except the status.
    fn matches(&self, home: &Home) -> bool {
        self.zips.contains(&home.zip)
            && (self.prices.0..=self.prices.1).contains(&home.price)
            && home.beds >= self.beds
    }

    /// Returns the expected event for a change. Deletions cause none.
    fn event(&self, before: Option<&Home>, after: Option<&Home>) -> Option<&'static str> {
        let after = after.filter(|after| self.matches(after))?;
        let Some(before) = before.filter(|before| self.matches(before)) else {
            return (after.status == "Active").then_some("new");
        };
        match (before.status, after.status, self.status) {
            ("Active", "Active", _) => (after.price < before.price).then_some("price"),
            (old, new, None) => (old != new).then_some("status"),
            ("Active", _, Some(_)) => Some("status"),
            (_, new, Some(_)) => (new == "Active").then_some("new"),
        }
    }
}

impl Home {
    fn random(random: &mut StdRng) -> Home {
        Home {
            zip: ZIPS.choose(random).unwrap(),
            status: STATUSES.choose(random).unwrap(),
            price: PRICE_MIN + random.random_range(1..14) * 100 - 50,
            beds: random.random_range(0..6),
        }
    }

    /// Returns a copy with one or two fields changed.
    fn changed(&self, random: &mut StdRng) -> Home {
        let other = Home::random(random);
        let mut home = self.clone();
        match random.random_range(0..5) {
            0 => home.zip = other.zip,
            1 => home.status = other.status,
            2 => (home.status, home.price) = (other.status, other.price),
            _ => home.price = other.price,
        }
        home
    }

    fn json(&self) -> String {
        let Home { zip, status, price, beds } = self;
        let home = json!({
            "PostalCode": zip, "StandardStatus": status, "ListPrice": price, "BedroomsTotal": beds,
        });
        home.to_string()
    }
}

/// The addresses of a user's searches.
enum Addresses {
    Shared,
    OnePerSearch,
}

async fn save(alerts: &Alerts, user: &str, searches: &[Search], addresses: Addresses) {
    for (number, wanted) in searches.iter().enumerate() {
        let email = match addresses {
            Addresses::Shared => "ada@example.com".to_string(),
            Addresses::OnePerSearch => format!("ada{number}@example.com"),
        };
        let mut search = json!({
            "email": email, "zip": wanted.zips, "min_price": wanted.prices.0,
            "max_price": wanted.prices.1, "min_beds": wanted.beds,
        });
        wanted.status.into_iter().for_each(|status| search["status"] = status.into());
        assert_eq!(alerts.save(&format!("{user}/searches/{number}"), &search).await.0, 200);
    }
}

/// Returns the search, listing and event of each entry in a delivery log.
fn logged_events(log: &Value) -> Vec<(String, String, String)> {
    let text = |value: &Value| value.as_str().unwrap().to_string();
    let mails = log["mails"].as_array().expect("a list").iter();
    let listings = mails.flat_map(|mail| {
        let listings = mail["listings"].as_array().expect("a list").iter();
        listings.map(|one| (text(&mail["search"]), text(&one["id"]), text(&one["because"]["kind"])))
    });
    listings.collect()
}

/// Returns a user's events once there are at least `count`, and no queued email can add another.
async fn wait_for_events(
    alerts: &Alerts,
    user: &str,
    count: usize,
) -> Vec<(String, String, String)> {
    let log = async || logged_events(&alerts.get(&format!("/v1/users/{user}/mails")).await);
    let check = async || {
        let found = log().await;
        if found.len() >= count { Ok(()) } else { Err(format!("{found:?}")) }
    };
    wait::until("the emails of the round arrive", TIMEOUT, check).await.unwrap();
    alerts.wait_for_metric("outbox", |queued| queued == 0.0).await;
    log().await
}

#[tokio::test(flavor = "multi_thread")]
async fn emails_match_the_reference_model() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    let mut random = StdRng::seed_from_u64(4);
    let alerts = Alerts::start(&cluster, dir.path(), &[]).await;
    let searches: Vec<Search> = (0..SEARCHES).map(|_| Search::random(&mut random)).collect();
    let mut homes: Vec<Option<Home>> = vec![None; HOMES];
    for round in 0..ROUNDS {
        // Use a new user per round to stay below the limit of six emails per search and hour. The
        // earlier users have the same address, and must not silence this one.
        let user = format!("user{round}");
        save(&alerts, &user, &searches, Addresses::Shared).await;
        let control = format!("control{round}");
        save(&alerts, &control, &searches, Addresses::OnePerSearch).await;
        let mut expected = BTreeSet::new();
        for (number, home) in homes.iter_mut().enumerate() {
            let next = match &home {
                Some(_) if random.random_ratio(1, 10) => None,
                Some(home) => Some(home.changed(&mut random)),
                None => Some(Home::random(&mut random)),
            };
            let id = format!("home{number}");
            match &next {
                Some(next) => drop(store.put(&id, next.json()).await.unwrap()),
                None => drop(store.delete(&id).await.unwrap()),
            }
            for (search, wanted) in searches.iter().enumerate() {
                let event = wanted.event(home.as_ref(), next.as_ref());
                let event = event.map(|kind| (search.to_string(), id.clone(), kind.to_string()));
                expected.extend(event);
            }
            *home = next;
        }
        let changed: BTreeSet<&String> = expected.iter().map(|(_, id, _)| id).collect();
        assert!(expected.len() > changed.len().max(10), "round {round}: {expected:?}");
        let mut all = wait_for_events(&alerts, &control, expected.len()).await;
        all.sort();
        assert_eq!(all, Vec::from_iter(expected.iter().cloned()), "round {round}");
        let once = wait_for_events(&alerts, &user, changed.len()).await;
        assert!(once.iter().all(|one| expected.contains(one)), "round {round}: {once:?}");
        let mut reported: Vec<&String> = once.iter().map(|(_, id, _)| id).collect();
        reported.sort();
        assert_eq!(reported, Vec::from_iter(changed), "round {round}");
    }
}
