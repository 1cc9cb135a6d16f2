//! Requests and commands that meet a row which its register does not know.

use std::time::Duration;

use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::http::{self, Connection};
use platbook_chaos_tests::operator::now_ms;
use platbook_parser::{Clocks, Parser, Prepared};
use platbook_protocol::command::{Operation, Response};
use platbook_protocol::frame::Compressor;
use platbook_protocol::op::OpList;
use platbook_protocol::register::Message;
use platbook_protocol::rpc::{Propose, RpcError};
use platbook_protocol::{ListingId, Revision, ShardId, Slot, TimeMs, Zip, codec};
use serde_json::{Value, json};

use crate::installation::{cluster_with_clocks, run};

/// The first slot of shard 2, which has the rows. Shard 1 has the registers.
const MIDDLE: Slot = Slot(0x8000);

struct Site {
    cluster: Cluster,
    zip: Zip,
    sent: u64,
}

impl Site {
    fn listing(&self, id: &str, price: u64) -> Value {
        json!({"ListingKey": id, "PostalCode": self.zip.to_string(), "ListPrice": price})
    }

    /// Returns the message of a price, which is sent that many milliseconds after the start.
    fn upsert(&self, id: &str, price: u64) -> Value {
        json!({"op": "upsert", "sent": self.sent + price, "listing": self.listing(id, price)})
    }

    async fn send(&self, message: Value) {
        let posted =
            http::post(&self.cluster.router_address, "/v1/listings", &[], message.to_string());
        assert_eq!(posted.await.expect("a response").json()["busy"], json!([]));
    }

    async fn get(&self, path: &str) -> Value {
        http::get(&self.cluster.router_address, path, &[]).await.expect("a response").json()
    }

    /// Returns the price in the listing's row.
    async fn price(&self, id: &str) -> Option<u64> {
        let rows = self.get(&format!("/v1/zips/{}/listings", self.zip)).await;
        rows.as_array()?.iter().find(|row| row["ListingKey"] == id)?["ListPrice"].as_u64()
    }

    /// Writes a row at the price 1, as a router would for a decision at `decided_ms`.
    async fn write_row(&self, id: &str, decided_ms: u64) {
        let (text, key) = (self.listing(id, 1).to_string(), ListingId::try_new(id).expect("an ID"));
        let parsed = Parser::default().listing(text.as_bytes(), &key).expect("a listing");
        let mut compressor = Compressor::try_new(None).expect("a compressor");
        let prepared =
            Prepared::upsert(parsed, Clocks::two(TimeMs(self.sent + 1)), &mut compressor);
        let Ok(Prepared { message: Message::Upsert(upsert), body: Some(body), .. }) = prepared
        else {
            panic!("an upsert has a body");
        };
        let (revision, digest) = (Revision::at(TimeMs(decided_ms)), upsert.version.digest);
        let mut ops = OpList::default();
        ops.push(&Operation::Write {
            id,
            zip: self.zip,
            revision,
            digest,
            body: body.as_body(),
            cause: None,
        });
        let request =
            Propose { shard: ShardId(2), deadline_ms: 30_000, count: 1, ops: ops.bytes() };
        let (node, headers) = (&self.cluster.node_addresses[0], [("platbook-levels", "8")]);
        let response = http::post(node, "/rpc/propose", &headers, codec::encode(&request)).await;
        let proposed =
            codec::decode::<Result<Response, RpcError>>(&response.expect("a response").body);
        proposed.expect("a result").expect("the row is written");
    }

    /// Delivers a listing and `newer`, and then redelivers the listing as a damaged leader would.
    async fn redeliver(&self, id: &str, newer: Value) {
        for message in [self.upsert(id, 1), newer, self.upsert(id, 1)] {
            self.send(message).await;
        }
        // The decision's time must lie between two redeliveries, by the node's clock.
        let mut ticks = tokio::time::interval(Duration::from_millis(50));
        for _ in 0..2 {
            ticks.tick().await;
        }
        let decided_ms = now_ms();
        ticks.reset();
        ticks.tick().await;
        self.send(self.upsert(id, 1)).await;
        self.write_row(id, decided_ms).await;
        assert_eq!(self.price(id).await, Some(1));
    }

    async fn revive(&self, id: &str) {
        self.redeliver(id, json!({"op": "delete", "id": id, "sent": self.sent + 2})).await;
    }

    fn verify(&self, flags: &[&str]) -> (bool, String) {
        let output = run(&self.cluster, &[&["cluster", "verify"], flags].concat());
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_verify_repair_the_rows_that_they_meet() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cluster, _) = cluster_with_clocks(dir.path(), (1, 2), &[], 0).await;
    let mut zips = (98_100..98_200).map(|code| Zip::normalise(Some(&code.to_string())));
    let zip = zips.find(|zip| Slot::of_zip(zip) >= MIDDLE).expect("shard 2 has ZIPs");
    let site = Site { cluster, zip, sent: now_ms() - 9_000 };
    let ids = (0..100).map(|number| format!("L{number}")).filter(|id| Slot::of_id(id) < MIDDLE);
    let [read, resent, deleted, revived, orphan] = &ids.take(5).collect::<Vec<_>>()[..] else {
        panic!("shard 1 has IDs");
    };

    site.redeliver(read, site.upsert(read, 2)).await;
    assert_eq!(site.get(&format!("/v1/listings/{read}")).await["ListPrice"], 1);
    assert_eq!(site.get("/v1/suspects").await.to_string().matches("diverged").count(), 1);
    site.redeliver(resent, site.upsert(resent, 2)).await;
    for id in [read, resent] {
        site.send(site.upsert(id, 2)).await;
        assert_eq!(site.price(id).await, Some(2), "{id}");
    }
    site.revive(deleted).await;
    let mut router = Connection::to(&site.cluster.router_address);
    let response = router.delete(&format!("/v1/listings/{deleted}"), &[]).await;
    assert_eq!(response.expect("a response").json()["outcome"], "applied");
    assert_eq!(site.price(deleted).await, None);
    assert!(site.verify(&[]).0);

    site.revive(revived).await;
    site.write_row(orphan, now_ms()).await;
    let (passes, said) = site.verify(&["--dry-run"]);
    assert!(!passes && said.contains("can be corrected"), "{said}");
    assert_eq!(site.price(revived).await, Some(1));
    let (passes, said) = site.verify(&[]);
    let outcomes = [(revived, "corrected"), (orphan, "now a suspect")];
    let line = |(id, done)| format!("listing {id}: its rows and its register differ; {done}");
    assert!(!passes && outcomes.map(line).iter().all(|line| said.contains(line)), "{said}");
    assert_eq!((site.price(revived).await, site.price(orphan).await), (None, Some(1)));
    assert_eq!(site.get(&format!("/v1/listings/{orphan}")).await["ListPrice"], 1);
    let (passes, said) = site.verify(&[]);
    assert!(passes && said.contains("rows and registers agree; listings: 3"), "{said}");
    site.cluster.stop().await.expect("the cluster stops");
}
