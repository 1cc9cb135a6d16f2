//! Redelivers old messages to a leader that has silently lost their registers. `chaos run` and the
//! simulator both run this scenario.
//!
//! The leader takes the messages for new ones, and their rows reach intact shards. The damage is
//! then found, and consumers start again, so the checks of the other scenarios do not apply.
//! Instead, these must hold as soon as the cluster calls itself healthy:
//!
//! - Rows and registers agree, no deleted listing is back, and no listing is in two ZIPs.
//! - A listing is wrong or missing only if its right row was overwritten, and is then a suspect.
//! - Old messages have no effect, and the right ones correct every listing.

use std::collections::BTreeMap;

use hyper::Method;
use platbook_protocol::agreement::calls::ComparedRows;
use platbook_protocol::status::{ClusterStatus, ShardStatus, Slots};
use platbook_protocol::{NodeId, Slot, Zip};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::Answer;
use crate::ordering::Routers;
use crate::rewind::store::{Listing, Store, get, request};

const OLD_PRICE: u64 = 500_000;
const NEW_PRICE: u64 = 450_000;
/// How long ago the first messages were sent.
const AGE_MS: u64 = 10_000;

/// The nodes of a real or simulated cluster.
pub trait Nodes {
    /// Removes registers from a node's store, outside the log. The node is running afterwards.
    fn lose_registers(
        &mut self,
        node: NodeId,
        ids: &[String],
    ) -> impl Future<Output = Result<(), String>>;
    /// Kills a node and starts it again.
    fn restart(&mut self, node: NodeId) -> impl Future<Output = Result<(), String>>;
}

/// What has happened to a listing since the messages that are redelivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Story {
    Unchanged,
    Deleted,
    Moved,
    PriceCut,
    /// It was deleted, which is redelivered too, and then listed again.
    Relisted,
}

const STORIES: [Story; 5] =
    [Story::Unchanged, Story::Deleted, Story::Moved, Story::PriceCut, Story::Relisted];

/// The ZIPs and prices of a listing's rows.
type Rows = Vec<(String, u64)>;

/// The listings of one round.
struct Listings {
    ids: Vec<String>,
    zips: [String; 2],
    began_ms: u64,
}

impl Listings {
    /// Chooses IDs in `slots` and ZIPs outside them, so that the router has to write every row.
    fn new(slots: Slots, round: u64, now_ms: u64) -> Listings {
        let is_within = |slot: Slot| (slots.first..=slots.last).contains(&slot.0);
        let ids = (0..u32::MAX).map(|number| format!("chaos-redelivery-{round}-{number}"));
        let ids = ids.filter(|id| is_within(Slot::of_id(id))).take(STORIES.len()).collect();
        let zips = (67_000 + 1_000 * (round % 30)..100_000).map(|code| code.to_string());
        let mut zips = zips.filter(|zip| !is_within(Slot::of_zip(&Zip::normalise(Some(zip)))));
        let zips = [(); 2].map(|()| zips.next().expect("another shard has ZIPs"));
        Listings { ids, zips, began_ms: now_ms - AGE_MS }
    }

    fn all(&self) -> impl Iterator<Item = (&String, Story)> {
        self.ids.iter().zip(STORIES)
    }

    fn upsert(&self, id: &str, zip: usize, price: u64, after_ms: u64) -> Value {
        let listing = json!({"ListingKey": id, "PostalCode": self.zips[zip], "ListPrice": price});
        json!({"op": "upsert", "sent": self.began_ms + after_ms, "listing": listing})
    }

    fn delete(&self, id: &str) -> Value {
        json!({"op": "delete", "id": id, "sent": self.began_ms + 1_000})
    }

    /// Returns the old messages, in two batches.
    fn old(&self) -> [Vec<Value>; 2] {
        let relisted = self.all().filter(|(_, story)| *story == Story::Relisted);
        [
            self.all().map(|(id, _)| self.upsert(id, 0, OLD_PRICE, 0)).collect(),
            relisted.map(|(id, _)| self.delete(id)).collect(),
        ]
    }

    fn latest(&self) -> Vec<Value> {
        let message = |(id, story): (&String, Story)| match story {
            Story::Unchanged => self.upsert(id, 0, OLD_PRICE, 0),
            Story::Deleted => self.delete(id),
            Story::Moved => self.upsert(id, 1, NEW_PRICE, 2_000),
            Story::PriceCut | Story::Relisted => self.upsert(id, 0, NEW_PRICE, 2_000),
        };
        self.all().map(message).collect()
    }

    fn right_rows(&self, story: Story) -> Rows {
        match story {
            Story::Unchanged => vec![(self.zips[0].clone(), OLD_PRICE)],
            Story::Deleted => Vec::new(),
            Story::Moved => vec![(self.zips[1].clone(), NEW_PRICE)],
            Story::PriceCut | Story::Relisted => vec![(self.zips[0].clone(), NEW_PRICE)],
        }
    }
}

#[derive(Deserialize)]
struct Tally {
    applied: u64,
    busy: Vec<u64>,
}

/// A sequence of redeliveries in one cluster, which has three replicas and several data shards.
pub struct Redeliveries<R> {
    store: Store<R>,
    round: u64,
}

impl<R: Routers> Redeliveries<R> {
    /// Prepares the scenario. `seed` selects the shard, and what happens during the first repair.
    pub fn new(routers: R, seed: u64) -> Redeliveries<R> {
        Redeliveries { store: Store::new(routers), round: seed }
    }

    /// Damages one leader, and returns the number of old messages that it has applied.
    ///
    /// # Errors
    ///
    /// Describes the first check that failed.
    pub async fn round(&mut self, nodes: &mut impl Nodes) -> Result<u64, String> {
        self.round += 1;
        let incarnation = self.store.converged().await?;
        let status = self.status_when(|_| true).await?;
        let data: Vec<&ShardStatus> =
            status.shards.iter().filter(|it| it.slots.is_some()).collect();
        let shard = data[self.round as usize % data.len()];
        let (Some(slots), Some(now), 2..) = (shard.slots, status.now, data.len()) else {
            return Err("the scenario needs two data shards and the cluster time".into());
        };
        let listings = Listings::new(slots, self.round, now.0);
        self.deliver(&listings.old()).await?;
        self.deliver(&[listings.latest()]).await?;
        self.store.converged().await?;

        // The first replica is the preferred leader, so it keeps the leadership that it is given.
        let damaged = shard.replicas[0].node;
        let transfer = json!({"shard": shard.id, "to": damaged}).to_string();
        let transfer = request(Method::POST, "/v1/cluster/transfer-leader", transfer);
        nodes.lose_registers(damaged, &listings.ids).await?;
        let is_ready =
            |status: &ClusterStatus| status.health == "healthy" || status.incarnation > incarnation;
        self.status_when(is_ready).await?;
        self.store.send(&transfer, &[200, 400, 409, 422]).await?;
        let applied = self.deliver(&listings.old()).await?;

        // An export compares the leader with its ledger, if nothing else has done so yet.
        self.store.probe(&get(&format!("/v1/export?shard={}", shard.id))).await;
        self.status_when(|status| status.incarnation > incarnation).await?;
        match self.round % 3 {
            0 => nodes.restart(damaged).await?,
            1 => {
                let other = data[(self.round as usize + 1) % data.len()].id;
                let split = json!({"shard": other, "new": status.shards.len()}).to_string();
                // A cluster may refuse to split a shard while it rebuilds a replica.
                self.store.probe(&request(Method::POST, "/v1/cluster/split", split)).await;
            }
            _ => {}
        }
        self.store.converged().await?;
        self.check(&listings, true).await.map_err(|what| format!("after the repair, {what}"))?;
        self.deliver(&listings.old()).await?;
        self.deliver(&[listings.latest()]).await?;
        self.deliver(&listings.old()).await?;
        self.check(&listings, false).await.map_err(|what| format!("after a resend, {what}"))?;
        Ok(applied)
    }

    async fn status_when(
        &self,
        holds: impl Fn(&ClusterStatus) -> bool,
    ) -> Result<ClusterStatus, String> {
        let accept = |answer: &Answer| serde_json::from_slice(&answer.body).ok().filter(&holds);
        self.store.until(&get("/v1/cluster"), accept).await
    }

    /// Sends batches as the feed does, and returns the number of messages that were applied.
    async fn deliver(&self, batches: &[Vec<Value>]) -> Result<u64, String> {
        let mut applied = 0;
        for batch in batches {
            let lines = batch.iter().map(|message| format!("{message}\n")).collect();
            let mut post = request(Method::POST, "/v1/listings", lines);
            post.headers.push(("platbook-resend", "promised".into()));
            let accept = |answer: &Answer| {
                let tally: Tally = serde_json::from_slice(&answer.body).ok()?;
                (answer.status == 200 && tally.busy.is_empty()).then_some(tally.applied)
            };
            applied += self.store.until(&post, accept).await?;
        }
        Ok(applied)
    }

    /// Checks the listings. Those whose right row was overwritten may be suspects instead.
    async fn check(&self, listings: &Listings, allows_suspects: bool) -> Result<(), String> {
        let mut found: BTreeMap<String, Rows> = BTreeMap::new();
        for zip in &listings.zips {
            let answer = self.store.send(&get(&format!("/v1/zips/{zip}/listings")), &[200]).await?;
            let rows: Vec<Listing> =
                serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
            for row in rows {
                found.entry(row.listing_key).or_default().push((zip.clone(), row.list_price));
            }
        }
        let suspects = self.store.send(&get("/v1/suspects?limit=1000"), &[200]).await?.text();
        for (id, story) in listings.all() {
            let rows = found.remove(id).unwrap_or_default();
            let is_excused = allows_suspects
                && suspects.contains(&format!("\"{id}\""))
                && matches!((story, rows.len()), (Story::PriceCut, 1) | (Story::Relisted, 0 | 1));
            if rows != listings.right_rows(story) && !is_excused {
                return Err(format!("the listing that is {story:?} has the rows {rows:?}"));
            }
        }
        compare(&self.store).await
    }
}

/// Checks that all rows and registers of a cluster agree, without repairing any.
///
/// # Errors
///
/// Names the listings that differ.
pub async fn compare_rows(routers: impl Routers) -> Result<(), String> {
    compare(&Store::new(routers)).await
}

async fn compare(store: &Store<impl Routers>) -> Result<(), String> {
    let mut cursor = None;
    loop {
        let body = json!({"dry_run": true, "cursor": cursor}).to_string();
        let post = request(Method::POST, "/v1/cluster/compare-rows", body);
        let page: ComparedRows = serde_json::from_slice(&store.send(&post, &[200]).await?.body)
            .map_err(|error| error.to_string())?;
        if !page.differences.is_empty() {
            return Err(format!("rows and registers differ: {:?}", page.differences));
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(());
        }
    }
}
