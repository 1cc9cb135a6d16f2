//! Reads the feed's ZIPs throughout a run, and checks that the router's cache changes nothing.
//!
//! A complete response is assembled from cached segments. A page with a limit that was never used
//! before is rendered from scratch. If both show the same version of the ZIP, they must be equal.

use std::time::Duration;

use http::Method;
use platbook_chaos_tests::operator::Chance;
use tokio::time::sleep;

use super::Phase;
use crate::http::Http;
use crate::machines::router_address;
use crate::recorder::Recorder;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE_MS_MAX: u64 = 300;
/// Prices count the feed's messages, so with a filter many changes leave the result as it was.
const QUERIES: [&str; 3] = ["view=full", "max_price=40", "view=summary"];

pub(crate) async fn run(zips: Vec<String>, phase: Phase, seed: u64, recorder: Recorder) {
    let mut rng = Chance::new(seed, "ZIP reader");
    // The final audit reads through the same router, and so through the cache that this fills.
    let mut http = Http::to(router_address("router1"));
    let mut limit = 1_000;
    while !phase.is_finished() {
        sleep(Duration::from_millis(rng.below(PAUSE_MS_MAX))).await;
        let zip = &zips[rng.below(zips.len() as u64) as usize];
        let query = QUERIES[rng.below(QUERIES.len() as u64) as usize];
        let path = format!("/v1/zips/{zip}/listings?{query}");
        limit += 1;
        let Some(fresh) = read(&mut http, &format!("{path}&limit={limit}")).await else { continue };
        let Some(cached) = read(&mut http, &path).await else { continue };
        if cached == fresh {
            recorder.reached("cached ZIP equals a fresh read");
        } else if cached.seq <= fresh.seq {
            recorder.violated(format!("{path}: {cached:?} was read after {fresh:?}"));
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Version {
    seq: u64,
    text: String,
}

async fn read(http: &mut Http, path: &str) -> Option<Version> {
    let headers = [("accept", "application/x-ndjson")];
    let response = http.call(Method::GET, path, &headers, "", REQUEST_TIMEOUT).await.ok()?;
    // The middle part of the tag is the ZIP's sequence number. Errors have no tag.
    let seq = u64::from_str_radix(response.header("etag")?.split('.').nth(1)?, 16).ok()?;
    Some(Version { seq, text: response.text() })
}
