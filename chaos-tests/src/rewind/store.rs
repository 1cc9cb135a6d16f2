//! The requests of the rewind and redelivery scenarios. Each is repeated until the cluster gives a
//! final answer.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use hyper::Method;
use platbook_protocol::status::{ClusterStatus, ShardStatus};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use crate::http::Answer;
use crate::ordering::{Request, Routers};

/// Time allowed for elections, and for the replacement of all replicas of a node.
const TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(200);
const GROUP: &str = "/v1/groups/chaos-rewind";

/// What a client keeps from the read of a ZIP.
pub(super) struct ZipRead {
    zip: String,
    etag: String,
    token: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Listing {
    pub(crate) listing_key: String,
    pub(crate) list_price: u64,
}

#[derive(Deserialize)]
struct Line {
    token: Option<String>,
}

/// A client that uses each router in turn.
pub(crate) struct Store<R> {
    routers: R,
    turn: Cell<u64>,
}

fn zip_of(round: u64) -> String {
    (66_000 + round % 1_000).to_string()
}

pub(crate) fn request(method: Method, path: &str, body: String) -> Request {
    let headers = vec![("x-deadline-ms", "4500".to_string())];
    Request { method, path: path.to_string(), headers, body }
}

pub(crate) fn get(path: &str) -> Request {
    request(Method::GET, path, String::new())
}

impl<R: Routers> Store<R> {
    pub(crate) fn new(routers: R) -> Store<R> {
        Store { routers, turn: Cell::new(0) }
    }

    /// Sends a request until `accept` returns a value for the response.
    pub(crate) async fn until<T>(
        &self,
        request: &Request,
        accept: impl Fn(&Answer) -> Option<T>,
    ) -> Result<T, String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.turn.set(self.turn.get() + 1);
            let answer = self.routers.send(self.turn.get(), request).await;
            if let Some(found) = answer.as_ref().and_then(&accept) {
                return Ok(found);
            }
            if Instant::now() >= deadline {
                let last = answer.map(|answer| (answer.status, answer.text()));
                return Err(format!("timed out: {} {}: {last:?}", request.method, request.path));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Sends a request whose response does not matter, and pauses.
    pub(crate) async fn probe(&self, request: &Request) {
        self.routers.send(self.turn.get(), request).await;
        tokio::time::sleep(PAUSE).await;
    }

    /// Returns the first response that is not a transient failure. It must have one of `statuses`.
    pub(crate) async fn send(&self, request: &Request, statuses: &[u16]) -> Result<Answer, String> {
        let if_final = |Answer { status, headers, body }: &Answer| {
            let is_final = !matches!(status, 429 | 503 | 504);
            is_final.then(|| Answer {
                status: *status,
                headers: headers.clone(),
                body: body.clone(),
            })
        };
        let answer = self.until(request, if_final).await?;
        if !statuses.contains(&answer.status) {
            let Request { method, path, .. } = request;
            return Err(format!("{method} {path} returned {}: {}", answer.status, answer.text()));
        }
        Ok(answer)
    }

    pub(super) async fn put(&self, id: &str, round: u64, price: u64) -> Result<(), String> {
        let body = json!({"ListingKey": id, "PostalCode": zip_of(round), "ListPrice": price});
        let put = request(Method::PUT, &format!("/v1/listings/{id}"), body.to_string());
        self.send(&put, &[200]).await.map(drop)
    }

    /// Reads the ZIP of a round, which must have exactly these prices.
    pub(super) async fn read(
        &self,
        (round, expected): &(u64, BTreeMap<String, u64>),
    ) -> Result<ZipRead, String> {
        let zip = zip_of(*round);
        let answer = self.send(&get(&format!("/v1/zips/{zip}/listings")), &[200]).await?;
        let listings: Vec<Listing> =
            serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
        let found: BTreeMap<String, u64> =
            listings.into_iter().map(|one| (one.listing_key, one.list_price)).collect();
        if found != *expected {
            return Err(format!("ZIP {zip} has {found:?} instead of {expected:?}"));
        }
        let header = |name| answer.header(name).unwrap_or_default().to_string();
        Ok(ZipRead { etag: header("etag"), token: header("platbook-token"), zip })
    }

    /// Returns whether the ETag of a read still matches.
    pub(super) async fn matches(&self, read: &ZipRead) -> Result<bool, String> {
        let mut conditional = get(&format!("/v1/zips/{}/listings", read.zip));
        conditional.headers.push(("if-none-match", read.etag.clone()));
        Ok(self.send(&conditional, &[200, 304]).await?.status == 304)
    }

    /// Returns whether the token of a read is still accepted.
    pub(super) async fn resumes(&self, read: &ZipRead) -> Result<bool, String> {
        let path = format!("/v1/changes?live=false&zip={}&from={}", read.zip, read.token);
        Ok(self.send(&get(&path), &[200, 410]).await?.status == 200)
    }

    pub(super) async fn create_group(&self) -> Result<(), String> {
        let create = request(Method::POST, GROUP, json!({"from": "now"}).to_string());
        self.send(&create, &[200, 201]).await.map(drop)
    }

    pub(super) async fn has_group(&self) -> Result<bool, String> {
        Ok(self.send(&get(GROUP), &[200, 404]).await?.status == 200)
    }

    pub(super) async fn await_group_deleted(&self) -> Result<(), String> {
        self.until(&get(GROUP), |answer| (answer.status == 404).then_some(())).await
    }

    /// Reads the group's changes, and returns the token after them without acknowledging it.
    pub(super) async fn consume_group(&self) -> Result<String, String> {
        let last_token = |answer: &Answer| {
            let text = answer.text();
            serde_json::from_str::<Line>(text.lines().next_back()?).ok()?.token
        };
        self.until(&get(&format!("{GROUP}/changes?member=one&live=false")), last_token).await
    }

    /// Checks that the group cannot skip new changes with the token of lost ones.
    pub(super) async fn check_acknowledgement_fails(&self, token: &str) -> Result<(), String> {
        let body = json!({"token": token}).to_string();
        self.send(&request(Method::POST, &format!("{GROUP}/ack"), body), &[404, 410])
            .await
            .map(drop)
    }

    /// Waits until every shard has a leader.
    pub(super) async fn await_leaders(&self) -> Result<(), String> {
        let all_led = |answer: &Answer| {
            let status: ClusterStatus = serde_json::from_slice(&answer.body).ok()?;
            let is_led = |shard: &ShardStatus| shard.replicas.iter().any(|r| r.role() == "leader");
            status.shards.iter().all(is_led).then_some(())
        };
        self.until(&get("/v1/cluster"), all_led).await
    }

    /// Waits until the cluster is healthy and its replicas are identical. Returns its incarnation.
    pub(crate) async fn converged(&self) -> Result<u64, String> {
        let converged = |answer: &Answer| {
            let status: ClusterStatus = serde_json::from_slice(&answer.body).ok()?;
            for shard in &status.shards {
                let mut hashes = Vec::new();
                for replica in &shard.replicas {
                    let report = replica.report.as_ref().filter(|_| replica.change.is_none())?;
                    hashes.push(report.content.as_ref()?);
                }
                hashes.iter().all(|hash| *hash == hashes[0]).then_some(())?;
            }
            (status.health == "healthy").then_some(status.incarnation)
        };
        self.until(&get("/v1/cluster?hashes=true"), converged).await
    }
}
