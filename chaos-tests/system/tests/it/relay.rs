//! A router that is cut from one node serves that node's shards through another.

use std::net::TcpListener;
use std::time::Duration;

use platbook_chaos_tests::http::Connection;
use platbook_chaos_tests::links::{Endpoint, Links};
use platbook_chaos_tests::status::{Slots, Status};
use platbook_chaos_tests::{Cluster, Scrape, http, wait};
use platbook_client::Event;
use platbook_client::changes::Start;
use platbook_protocol::level::{LEVELS_HEADER, Levels};
use platbook_protocol::{Slot, Zip};

use crate::follow::next;
use crate::installation::{ZIPS, client, encrypted_cluster_with, listing, run};

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_router_that_is_cut_from_a_leader_writes_reads_and_streams_through_a_relay() {
    let dir = tempfile::tempdir().expect("a directory");
    let links = Links::default();
    // The router's own TLS session has to pass through the relay.
    let cluster = encrypted_cluster_with(dir.path(), Some(links.clone())).await;
    let client = client(&cluster);
    let mut changes = client.changes().from(Start::Now).follow().expect("valid");
    while !matches!(next(&mut changes).await, Event::Resolved { .. }) {}

    let leader = leader_of_first_zip(&cluster).await;
    links.cut(Endpoint::Router, Endpoint::Node(leader as usize - 1));
    client.put("L00000", listing(0, 100)).await.expect("the write succeeds");
    for path in ["/v1/listings/L00000".to_string(), format!("/v1/zips/{}/listings", ZIPS[0])] {
        let read = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
        assert!(read.status == 200 && read.text().contains("L00000"), "{}", read.text());
    }
    while !matches!(next(&mut changes).await, Event::Change(_)) {}
    // A follower could have delivered the change, but only leaders resolve timestamps.
    while !matches!(next(&mut changes).await, Event::Resolved { .. }) {}

    let named = wait::until("the status names the link", TIMEOUT, async || {
        let check = run(&cluster, &["cluster", "status", "--check"]);
        let said = String::from_utf8_lossy(&check.stderr).into_owned();
        let is_named = said.contains(&format!(" cannot reach node {leader} ("));
        if is_named && said.contains("degraded: ") { Ok(()) } else { Err(said) }
    });
    named.await.expect("the cluster is degraded, not unavailable");
    let scrape = Scrape::of(&cluster.router_address).await.expect("the router responds");
    assert_eq!(scrape.sum("platbook_router_nodes_relayed", ""), 1.0);
    a_node_relays_only_to_its_cluster(&cluster).await;

    links.heal();
    let healed = run(&cluster, &["cluster", "status", "--check", "--within", "30"]);
    assert!(healed.status.success(), "{}", String::from_utf8_lossy(&healed.stderr));
}

async fn leader_of_first_zip(cluster: &Cluster) -> u64 {
    let slot = Slot::of_zip(&Zip::try_parse(ZIPS[0]).expect("a ZIP")).0;
    let status = Status::of(&cluster.router_address).await.expect("a status");
    let has_zip = |slots: Slots| (slots.first..=slots.last).contains(&slot);
    let shard = status.shards.iter().find(|shard| shard.slots.is_some_and(has_zip));
    shard.and_then(|shard| shard.leader).expect("a leader")
}

async fn a_node_relays_only_to_its_cluster(cluster: &Cluster) {
    let stranger = TcpListener::bind("127.0.0.1:0").expect("a free port");
    stranger.set_nonblocking(true).expect("it is a socket");
    let address = stranger.local_addr().expect("it is bound").to_string();
    let levels = Levels::SPOKEN.to_string();
    let headers = [("platbook-relay-to", &*address), (LEVELS_HEADER, &*levels)];
    let mut node = Connection::to(&cluster.node_addresses[0]);
    let refusal = node.put("/rpc/relay", &headers, "").await.expect("a response");
    assert_eq!((refusal.status, refusal.text().trim()), (403, "no other node has this address"));
    assert!(stranger.accept().is_err(), "the node has connected");
}
