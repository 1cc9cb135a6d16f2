//! Every combination of format, encoding, projection and filter returns the listings of a model,
//! whatever the router has cached: after writes, moves, splits, a restore and evictions.

use std::collections::BTreeMap;
use std::io::Read;

use platbook_chaos_tests::{Cluster, Scrape, http};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::installation::{client, cluster, run, split};

const ZIPS: [&str; 2] = ["98103", "10001"];
const IDS: usize = 500;
const FORMATS: [&str; 2] = ["application/json", "application/x-ndjson"];
const ENCODINGS: [&str; 4] = ["identity", "gzip", "zstd", "gzip, deflate, br, zstd"];
const VIEWS: [&str; 3] = ["view=full", "fields=ListPrice,Notes", "view=summary"];

struct Model {
    listings: BTreeMap<String, Value>,
    random: StdRng,
}

impl Model {
    /// Inserts, updates, moves and deletes listings. Half of the time, they are neighbours at one
    /// end of the ZIP, so that whole segments appear and vanish.
    async fn change(&mut self, cluster: &Cluster, count: usize) {
        let (client, random) = (client(cluster), &mut self.random);
        let first = *[None, None, Some(0), Some(IDS - count)].choose(random).expect("a choice");
        let leaving = if first.is_some() && count < IDS { 0.9 } else { 0.2 };
        let mut writes = BTreeMap::new();
        for step in 0..count {
            let number = first.map_or_else(|| random.random_range(0..IDS), |first| first + step);
            let id = format!("L{number:03}");
            let is_leaving = random.random_bool(leaving);
            let length = if random.random_bool(0.01) { 9_000 } else { random.random_range(0..9) };
            let listing = json!({
                "ListingKey": id,
                "PostalCode": ZIPS[usize::from(is_leaving)],
                "StandardStatus": "Active",
                "ListPrice": random.random_range(100_000..200_000),
                "Notes": "\"},\\é[".repeat(length),
                "Rooms": [{"ListPrice": step}],
            });
            writes.insert(id, (!is_leaving || random.random_bool(0.5)).then_some(listing));
        }
        let write = async |(id, listing): (&String, &Option<Value>)| match listing {
            Some(listing) => client.put(id.as_str(), listing.to_string()).await,
            None => client.delete(id.as_str()).await,
        };
        for some in writes.iter().collect::<Vec<_>>().chunks(50) {
            let written = futures_util::future::try_join_all(some.iter().copied().map(&write));
            written.await.expect("the writes succeed");
        }
        for (id, listing) in writes {
            self.listings.remove(&id);
            self.listings.extend(listing.map(|listing| (id, listing)));
        }
    }

    fn expected(&self, view: &str, min_price: u64) -> Vec<Value> {
        let matching = self.listings.values().filter(|listing| {
            listing["PostalCode"] == ZIPS[0] && listing["ListPrice"].as_u64() >= Some(min_price)
        });
        let shown = matching.map(|one| match view {
            "view=full" => one.clone(),
            "view=summary" => {
                json!({"id": one["ListingKey"], "price": one["ListPrice"], "status": "Active"})
            }
            _ => json!({"ListPrice": one["ListPrice"], "Notes": one["Notes"]}),
        });
        shown.collect()
    }

    /// Checks this share of the combinations, so that cached responses differ in age.
    async fn check(&mut self, cluster: &Cluster, share: f64) {
        for min_price in [0, 150_000] {
            for view in VIEWS {
                let expected = self.expected(view, min_price);
                let path = format!("/v1/zips/{}/listings?{view}&min_price={min_price}", ZIPS[0]);
                for (format, encoding) in FORMATS.iter().flat_map(|f| ENCODINGS.map(|e| (*f, e))) {
                    if self.random.random_bool(share) {
                        let found = read(cluster, &path, format, encoding).await;
                        assert!(found == expected, "{path} as {format} in {encoding}");
                    }
                }
                let page = read(cluster, &format!("{path}&limit=70"), FORMATS[0], "gzip").await;
                assert!(page.iter().eq(expected.iter().take(70)), "a page of {path}");
            }
            self.check_client(cluster, min_price).await;
        }
    }

    async fn check_client(&self, cluster: &Cluster, min_price: u64) {
        let read = || client(cluster).zip(ZIPS[0]).min_price(min_price);
        let mut rows = read().stream_lazy().await.expect("a response");
        let mut summaries = read().stream_summaries().await.expect("a response");
        let mut found: Vec<Value> = Vec::new();
        while let Some(row) = rows.try_next().await.expect("a row") {
            found.push(row.listing.decode().expect("it decodes").json().expect("JSON"));
            let own = summaries.try_next().await.expect("a summary").expect("one for each row");
            assert_eq!((own.id, own.revision, own.summary), (row.id, row.revision, row.summary));
        }
        assert!(found == self.expected("view=full", min_price), "the binary format");
        let whole = read().collect().await.expect("a response");
        assert!(whole.iter().map(|one| one.json::<Value>().expect("JSON")).eq(found), "`collect`");
    }

    async fn change_and_check(&mut self, cluster: &Cluster) {
        for count in [1, 90, 3, 30] {
            self.change(cluster, count).await;
            self.check(cluster, 0.6).await;
        }
        self.check(cluster, 1.0).await;
    }
}

async fn read(cluster: &Cluster, path: &str, format: &str, encoding: &str) -> Vec<Value> {
    let headers = [("accept", format), ("accept-encoding", encoding)];
    let response = http::get(&cluster.router_address, path, &headers).await.expect("a response");
    assert_eq!(response.status, 200, "{}", response.text());
    let used = response.header("content-encoding").unwrap_or("identity");
    assert!(encoding.contains(used), "{used} for {encoding}");
    let (mut body, mut text) = (&response.body[..], String::new());
    // Like some clients, these decoders stop after the first member or frame.
    let decoded = match used {
        "gzip" => flate2::read::GzDecoder::new(body).read_to_string(&mut text),
        "zstd" => {
            zstd::Decoder::new(body).expect("memory").single_frame().read_to_string(&mut text)
        }
        _ => body.read_to_string(&mut text),
    };
    decoded.expect("the response decodes");
    let mut rows: Vec<Value> = match format == FORMATS[0] {
        true => serde_json::from_str(&text).expect("an array"),
        false => text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect(),
    };
    for row in &mut rows {
        row.as_object_mut().expect("an object").remove("revision");
    }
    rows
}

fn succeed(cluster: &Cluster, args: &[&str]) {
    let output = run(cluster, args);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
async fn no_cache_state_changes_a_response() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let mut model = Model { listings: BTreeMap::new(), random: StdRng::seed_from_u64(58) };
    let (first, mut second) = tokio::join!(cluster(dirs[0].path()), cluster(dirs[1].path()));
    // The second router caches the empty ZIP, into which the backup is restored later.
    model.check(&second, 1.0).await;
    model.change(&first, IDS).await;
    model.check(&first, 1.0).await;
    model.change_and_check(&first).await;
    let status = platbook_chaos_tests::status::Status::of(&first.router_address).await;
    for shard in 1..status.expect("a status").shards.len() as u64 {
        split(&first, shard);
    }
    model.change_and_check(&first).await;
    let metrics = Scrape::of(&first.router_address).await.expect("metrics");
    assert!(metrics.sum("platbook_router_cache_hits_total", "") > 48.0);

    let backup = dirs[0].path().join("backup").display().to_string();
    succeed(&first, &["backup", "--to", &backup, "--until-now"]);
    first.stop().await.expect("the cluster stops");
    succeed(&second, &["restore", "--from", &backup]);
    model.check(&second, 1.0).await;

    // This cache holds only the beginning of large responses, and keeps evicting segments.
    let config = dirs[1].path().join("small.toml");
    let limits = "[router.limits]\ncache_bytes_max = 600000\ncache_entry_bytes_max = 20000\n";
    std::fs::write(&config, limits).expect("the file is written");
    second.router.kill().expect("the router stops");
    second.router.start_with(&["--config".into(), config.into()]).expect("it starts");
    second.ready().await.expect("it serves");
    model.change_and_check(&second).await;
    second.stop().await.expect("the cluster stops");
}
