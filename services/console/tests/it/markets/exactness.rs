//! Compares consoles that have followed changes with one that has just read everything.
//!
//! No comparison waits for the change stream, because a page includes every acknowledged write.

use std::collections::BTreeMap;
use std::fs;

use futures_util::future::join_all;
use platbook_chaos_tests::rewind::Machines;
use platbook_chaos_tests::rewind::processes::Processes;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, beside};
use platbook_client::Client;
use platbook_listing::Date;
use platbook_protocol::ShardId;
use platbook_protocol::token::Token;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::relay::Relay;
use super::site::{Console, Site, ZIPS, home, today};

const HOMES: usize = 360;

/// Makes random changes, and knows the ZIP of each public listing.
struct Feed {
    rng: StdRng,
    public: BTreeMap<usize, &'static str>,
}

impl Feed {
    #[allow(clippy::print_stdout, reason = "a failure is reproduced with its seed")]
    fn new() -> Feed {
        let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().expect("a number"));
        println!("SEED={seed}");
        Feed { rng: StdRng::seed_from_u64(seed), public: BTreeMap::new() }
    }

    fn message(&mut self, number: usize) -> Value {
        let rng = &mut self.rng;
        let zip = self.public.remove(&number).filter(|_| rng.random_bool(0.7));
        let zip = zip.unwrap_or_else(|| ZIPS[rng.random_range(0..ZIPS.len())]);
        let sold = rng.random_bool(0.7).then(|| Date(today().0 - rng.random_range(0..460)));
        let mut home = home(number, zip, 1_000 * rng.random_range(450..550), sold);
        match rng.random_range(0..10) {
            0 => return json!({"op": "delete", "id": format!("L{number}")}),
            1 => home["InternetEntireListingDisplayYN"] = false.into(),
            kind => {
                home["InternetAddressDisplayYN"] = (kind > 2).into();
                self.public.insert(number, zip);
            }
        }
        home
    }

    async fn fill(&mut self, site: &Site) {
        site.write(&Vec::from_iter((0..HOMES).map(|number| self.message(number)))).await;
    }

    async fn change(&mut self, site: &Site, count: usize) {
        let numbers = rand::seq::index::sample(&mut self.rng, HOMES, count);
        site.write(&Vec::from_iter(numbers.into_iter().map(|number| self.message(number)))).await;
    }

    async fn check(&self, site: &Site, consoles: &[Console], step: &str) {
        let mut found = Vec::new();
        for console in consoles {
            found.push(console.pages().await);
        }
        let fresh = site.console(&[], &[]);
        for (path, expected) in fresh.pages().await {
            for (at, pages) in found.iter().enumerate() {
                assert_eq!(pages[&path], expected, "{path} of console {at} after {step}");
            }
            if let Some(zip) = expected["zip"].as_str() {
                let count = self.public.values().filter(|own| **own == zip).count();
                assert_eq!(expected["markets"]["sale"], count, "{path} after {step}");
            }
        }
    }
}

/// Starts a console with files, and a replica without any.
fn consoles(site: &Site) -> [Console; 2] {
    [site.console(&[&site.cache_flag()], &[]), site.console(&[], &[])]
}

async fn shard_of(site: &Site, zip: &str) -> ShardId {
    let client = Client::new(format!("http://{}", site.store.router_address)).expect("a URL");
    let listings = client.zip(zip).limit(1).stream().await.expect("the ZIP is read");
    let token = Token::decode(listings.token().expect("a token").as_str()).expect("a valid token");
    token.shards.into_keys().next().expect("a shard")
}

async fn split(site: &Site, shard: ShardId) {
    let flags = format!("cluster split {shard} --router=http://{}", site.store.router_address);
    let program = Program::new(
        format!("split-{shard}"),
        beside::program("platbook"),
        flags.split(' ').chain(["--deadline-ms=60000"]),
        site.dir.path().join("logs"),
    );
    let mut command = Process::start(program).expect("the command starts");
    assert!(command.ended_within(TIMEOUT).await.expect("the split ends").success());
}

#[tokio::test]
async fn pages_stay_exact_through_random_changes_crashes_and_splits() {
    let site = Site::start().await;
    let mut feed = Feed::new();
    feed.fill(&site).await;
    let mut consoles = consoles(&site);
    feed.check(&site, &consoles, "the load").await;
    // Up to four changes in a ZIP are read singly, and more with the whole ZIP.
    for count in [3, 6, 100] {
        feed.change(&site, count).await;
        feed.check(&site, &consoles, &format!("{count} changes")).await;
    }

    // The marks of the stream are used only if it is ahead of the request.
    feed.change(&site, 4).await;
    for (at, console) in consoles.iter().enumerate() {
        let id = HOMES + at;
        console.observe(&format!("L{id}"), site.write(&[home(id, "10001", 1, None)])).await;
    }
    feed.check(&site, &consoles, "marked changes").await;

    consoles[0].process.kill().unwrap();
    feed.change(&site, 5).await;
    fs::write(site.dir.path().join(format!("cache/{}.rows", ZIPS[1])), "damaged").unwrap();
    consoles[0].restart();
    feed.check(&site, &consoles, "a crash").await;

    // A split moves half of the ZIPs, and only a moved one is of interest.
    let mut has_moved = false;
    for zip in ZIPS {
        let shard = shard_of(&site, zip).await;
        split(&site, shard).await;
        feed.change(&site, 6).await;
        has_moved = shard_of(&site, zip).await != shard;
        if has_moved {
            break;
        }
    }
    assert!(has_moved);
    feed.check(&site, &consoles, "splits").await;
}

#[tokio::test]
async fn pages_follow_a_store_that_is_rewound_or_replaced() {
    let mut site = Site::start().await;
    let mut feed = Feed::new();
    feed.fill(&site).await;
    let mut consoles = consoles(&site);
    let dir = site.dir.path().join("store");
    let mut machines = Processes { cluster: &mut site.store, dir: &dir };
    machines.stop(0).await.unwrap();
    machines.snapshot(0).await.unwrap();
    machines.start(0).await.unwrap();
    let earlier = feed.public.clone();
    feed.change(&site, 6).await;
    feed.check(&site, &consoles, "a restart of the node").await;

    // One console sees the rewind as a gap, and the other has files from the lost history.
    consoles[0].process.terminate(TIMEOUT).await.unwrap();
    let mut machines = Processes { cluster: &mut site.store, dir: &dir };
    machines.kill(0).await.unwrap();
    machines.restore(0).await.unwrap();
    machines.start(0).await.unwrap();
    feed.public = earlier;
    // These changes reuse the sequence numbers of the lost ones.
    feed.change(&site, 6).await;
    consoles[0].restart();
    feed.check(&site, &consoles, "a rewind").await;

    // A restore from a backup fills a new cluster.
    let data = dir.join(site.store.nodes[0].name());
    let mut machines = Processes { cluster: &mut site.store, dir: &dir };
    machines.kill(0).await.unwrap();
    fs::remove_dir_all(data).unwrap();
    machines.start(0).await.unwrap();
    machines.restart_routers().await.unwrap();
    feed.fill(&site).await;
    feed.check(&site, &consoles, "a new cluster").await;
}

#[tokio::test]
async fn a_ranking_without_a_stream_is_current_or_says_that_it_is_not() {
    let site = Site::start().await;
    site.write(&[home(0, ZIPS[0], 500_000, None)]).await;
    let relay = Relay::start(&site.store.router_address).await;
    let console = site.console_behind(&relay);
    assert_eq!(console.get("/api/rankings").await["zips"][0]["inventory"], 1);

    // The first outage begins before the console has noticed that its stream stalls.
    for inventory in [1, 2] {
        relay.set_stalled(true);
        site.write(&[home(2 * inventory, ZIPS[0], 500_000, None)]).await;
        for ranking in join_all([(); 3].map(|()| console.get_once("/api/rankings"))).await {
            assert_eq!(ranking["zips"][0]["inventory"], inventory);
            assert_eq!(ranking["unchecked"], ZIPS.len());
        }
        console.stale().await;
        relay.set_stalled(false);
        assert_eq!(console.get("/api/rankings").await["zips"][0]["inventory"], inventory + 1);
    }
}

#[tokio::test]
async fn a_ranking_follows_the_day_although_no_listing_changes() {
    let site = Site::start().await;
    // A sale counts from its closing date on.
    site.write(&[home(0, ZIPS[0], 500_000, Some(Date(today().0 + 2)))]).await;
    let library = fs::read_dir("/usr/lib")
        .unwrap()
        .map(|entry| entry.unwrap().path().join("faketime/libfaketimeMT.so.1"))
        .find(|path| path.exists())
        .expect("libfaketime is not installed; run `make setup`");
    let offset = site.dir.path().join("offset");
    let set_days = |days: u32| {
        fs::write(offset.with_extension("new"), format!("+{days}d")).unwrap();
        fs::rename(offset.with_extension("new"), &offset).unwrap();
    };
    set_days(0);
    let env = [
        ("LD_PRELOAD", library.to_str().unwrap()),
        ("FAKETIME_TIMESTAMP_FILE", offset.to_str().unwrap()),
        ("FAKETIME_NO_CACHE", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("NO_FAKE_STAT", "1"),
    ];
    let console = site.console(&[], &env);
    for (days, sales) in [(0, json!(null)), (2, json!(1)), (0, json!(null))] {
        set_days(days);
        assert_eq!(console.get("/api/rankings").await["zips"][0]["sales"], sales, "day {days}");
    }
}
