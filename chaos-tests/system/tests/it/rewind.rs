//! Disks return to an earlier state under a router, a group member or a node that keeps running.
//! `chaos::` covers the other rewinds.

use std::time::{Duration, Instant};

use platbook_chaos_tests::rewind::Machines;
use platbook_chaos_tests::rewind::processes::Processes;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, beside, http, wait};
use platbook_client::group::{Batch, GroupOptions};
use platbook_protocol::command::{Operation, Response};
use platbook_protocol::frame::{Compressor, Dictionary};
use platbook_protocol::history::calls::{DictionaryName, ProposeNamed};
use platbook_protocol::level::{LEVELS_HEADER, Levels};
use platbook_protocol::op::{Body, OpList};
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::{Propose, RpcError};
use platbook_protocol::{Digest, Revision, ShardId, Zip, codec};

use crate::installation::{client, report, run};

/// Returns a listing of about 7 KB, so that a thousand of them train a dictionary.
fn listing(number: usize) -> String {
    let field = |at: usize| format!(r#","Field{:x}":{}"#, at * 0x9e37_79b9_7f4a, (at + number) % 9);
    let fields: String = (1..300).map(field).collect();
    format!(r#"{{"ListingKey":"L{number}","PostalCode":"98103"{fields}}}"#)
}

async fn await_status(cluster: &Cluster, incarnation: u64, dictionary: u32) {
    let client = client(cluster);
    let reached = wait::until("the router has the expected state", TIMEOUT, async || {
        let status = client.admin().cluster_status().await.map_err(|error| error.to_string())?;
        let found = (status.incarnation, status.dictionary);
        (found == (incarnation, dictionary)).then_some(()).ok_or(format!("{found:?}"))
    });
    reached.await.expect("the state is reached");
}

/// Proposes a frame of a dictionary 1 that the cluster never had, with and without naming it.
async fn assert_foreign_frame_is_refused(cluster: &Cluster) {
    let dictionary = Dictionary::try_new(1, listing(0).into()).expect("a dictionary");
    let mut compressor = Compressor::try_new(Some(&dictionary)).expect("a compressor");
    let frame = compressor.compress(listing(0).as_bytes()).expect("a frame");
    let (zip, revision, digest) = (Zip::Unknown, Revision(1), Digest([0; 16]));
    let mut ops = OpList::default();
    ops.push(&Operation::Write {
        id: "F",
        zip,
        revision,
        digest,
        body: Body { summary: &[], frame: &frame },
        cause: None,
    });
    let propose = Propose { shard: ShardId(1), deadline_ms: 5_000, count: 1, ops: ops.bytes() };
    let named = ProposeNamed { dictionaries: vec![DictionaryName::of(&dictionary)], propose };
    let levels = Levels::SPOKEN.to_string();
    let call = async |path: &str, body: Vec<u8>| {
        let headers = [(LEVELS_HEADER, levels.as_str())];
        http::post(&cluster.node_addresses[0], path, &headers, body).await.expect("a response").body
    };
    let plain = call("/rpc/propose", codec::encode(&propose)).await;
    let refusal = codec::decode::<Result<Response, RpcError>>(&plain).expect("a valid response");
    assert!(refusal.is_err_and(|error| error.to_string().contains("dictionary 1")));
    let named = call("/rpc/propose-named", codec::encode(&named)).await;
    assert!(matches!(codec::decode::<Result<Option<Response>, RpcError>>(&named), Ok(Ok(None))));
}

#[tokio::test]
async fn listings_stay_readable_after_their_router_has_lost_its_dictionary() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = beside::store(dir.path(), 1).await.expect("the cluster starts");
    let store = dir.path().join("store");
    assert_foreign_frame_is_refused(&cluster).await;
    let mut disks = Processes { cluster: &mut cluster, dir: &store };
    disks.kill(0).await.expect("the node stops");
    disks.snapshot(0).await.expect("the disk is copied");
    disks.start(0).await.expect("the node starts");
    cluster.ready().await.expect("the cluster is ready");

    let lines: Vec<String> = (0..1_100).map(listing).collect();
    let headers = [("x-deadline-ms", "50000")];
    let loaded = http::post(&cluster.router_address, "/v1/listings", &headers, lines.join("\n"));
    assert_eq!(loaded.await.expect("a response").status, 200);
    await_status(&cluster, 1, 1).await;
    // The router fetches the dictionary when it next compresses a listing.
    client(&cluster).put("L2000", listing(2_000)).await.expect("the write succeeds");
    assert_foreign_frame_is_refused(&cluster).await;

    let mut disks = Processes { cluster: &mut cluster, dir: &store };
    disks.kill(0).await.expect("the node stops");
    disks.restore(0).await.expect("the disk is restored");
    disks.start(0).await.expect("the node starts");
    client(&cluster).put("L1", listing(1)).await.expect("the write succeeds");
    await_status(&cluster, 3, 0).await;
    cluster.kill_router().await.expect("the router restarts");
    let read = http::get(&cluster.router_address, "/v1/listings/L1", &[]).await;
    assert_eq!(read.expect("a response").text(), listing(1));
    assert_eq!(report(&run(&cluster, &["cluster", "declare-rewind"]))["incarnation"], 5);
}

/// Writes a listing with this ID prefix to each of 24 ZIPs, which cover all shards.
async fn write_everywhere(cluster: &Cluster, prefix: &str) {
    let client = client(cluster);
    for zip in 98_100..98_124 {
        let written = wait::until("the write succeeds", TIMEOUT, async || {
            let listing = format!(r#"{{"PostalCode":"{zip}"}}"#);
            client.put(format!("{prefix}{zip}"), listing).await.map_err(|error| error.to_string())
        });
        written.await.expect("the cluster is available");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_stores_no_token_notices_a_rewind_but_not_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = beside::store(dir.path(), 1).await.expect("the cluster starts");
    let store = dir.path().join("store");
    let group = client(&cluster).group("stateless").session(Duration::from_secs(3));
    group.create(&GroupOptions::new().from_now()).await.expect("the group is created");
    let handler = |_: Batch| std::future::ready(Ok::<_, std::io::Error>(()));
    let member = group.clone();
    let member = tokio::spawn(async move { member.run(handler).await });

    for is_rewound in [false, true] {
        write_everywhere(&cluster, if is_rewound { "lost" } else { "kept" }).await;
        tokio::time::timeout(TIMEOUT, group.caught_up()).await.expect("the member keeps up");
        await_status(&cluster, 1, 0).await;
        let mut disks = Processes { cluster: &mut cluster, dir: &store };
        disks.kill(0).await.expect("the node stops");
        let copied = if is_rewound { disks.restore(0).await } else { disks.snapshot(0).await };
        copied.expect("the disk is copied");
        disks.restart_routers().await.expect("the router forgets what it has seen");
        disks.start(0).await.expect("the node starts");
        cluster.ready().await.expect("the cluster is ready");
    }
    let ended = tokio::time::timeout(TIMEOUT, member).await.expect("the member stops");
    let error = ended.expect("it does not panic").expect_err("it is refused");
    assert!(error.problem().is_some_and(|problem| problem.is(Code::TokenIncarnation)), "{error}");
    await_status(&cluster, 3, 0).await;
    assert!(group.status().await.expect("a response").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_slept_through_a_rewind_is_fenced_and_not_the_majority() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = beside::store(dir.path(), 3).await.expect("the cluster starts");
    let store = dir.path().join("store");
    // The third node never restarts, so it has to declare an incarnation that it learned later.
    assert_eq!(report(&run(&cluster, &["cluster", "declare-rewind"]))["incarnation"], 3);
    for node in 0..2 {
        let mut disks = Processes { cluster: &mut cluster, dir: &store };
        disks.kill(node).await.expect("the node stops");
        disks.snapshot(node).await.expect("the disk is copied");
        cluster.restart_node(node).await.expect("the node starts");
    }
    // A replica notes the incarnation once a second, while it applies entries.
    let began = Instant::now();
    let mut rounds = 0;
    while began.elapsed() < Duration::from_secs(3) {
        write_everywhere(&cluster, &format!("lost{rounds}-")).await;
        rounds += 1;
    }
    // Each transfer raises the term beyond those that the restored nodes will use.
    for node in ["1", "2", "1", "2", "3"] {
        drop(run(&cluster, &["cluster", "transfer-leader", "1", "--to", node]));
    }
    cluster.nodes[2].pause().expect("the leader is paused");
    cluster.nodes[..2].iter_mut().try_for_each(|node| node.kill()).expect("the others stop");
    let mut disks = Processes { cluster: &mut cluster, dir: &store };
    disks.restart_routers().await.expect("the router forgets what it has seen");
    for node in 0..2 {
        disks.restore(node).await.expect("the disk is restored");
        disks.start(node).await.expect("the node starts");
    }
    // A node stops if its log is shorter than it has acknowledged, so every log has to grow.
    for round in 0..rounds + 4 {
        write_everywhere(&cluster, &format!("new{round}-")).await;
    }
    for group in (0..12).map(|number| client(&cluster).group(format!("g{number}"))) {
        group.create(&GroupOptions::new().from_now()).await.expect("the system shard grows");
    }
    cluster.nodes[2].resume().expect("the leader continues");

    let healed = wait::until("the replicas agree", TIMEOUT, async || {
        for node in &cluster.nodes[..2] {
            let log = std::fs::read_to_string(node.log()).expect("a log");
            assert!(
                !log.contains("replica is fenced") && !log.contains("acknowledged all"),
                "{log}"
            );
        }
        cluster.verify().await.map_err(|error| error.to_string())
    });
    healed.await.expect("the third node is rebuilt");
    await_status(&cluster, 5, 0).await;
    for zip in 98_100..98_124 {
        assert!(client(&cluster).get(format!("new0-{zip}")).await.expect("a response").is_some());
    }
}

/// The crash loses the node's unflushed state, so only its log differs from the new history.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_was_elected_for_its_lost_log_is_fenced() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = beside::store(dir.path(), 3).await.expect("the cluster starts");
    let store = dir.path().join("store");
    for node in 0..2 {
        let mut disks = Processes { cluster: &mut cluster, dir: &store };
        disks.kill(node).await.expect("the node stops");
        disks.snapshot(node).await.expect("the disk is copied");
        cluster.restart_node(node).await.expect("the node starts");
    }
    // Each transfer raises the term beyond those that the restored nodes will use.
    for node in ["1", "2", "1", "2", "1", "2", "1", "2", "3"] {
        drop(run(&cluster, &["cluster", "transfer-leader", "1", "--to", node]));
    }
    cluster.nodes.iter_mut().try_for_each(|node| node.kill()).expect("the nodes stop");
    let mut disks = Processes { cluster: &mut cluster, dir: &store };
    disks.restart_routers().await.expect("the router forgets what it has seen");
    for node in 0..2 {
        disks.restore(node).await.expect("the disk is restored");
        disks.start(node).await.expect("the node starts");
    }
    write_everywhere(&cluster, "new").await;

    // Without the first node, the second can only elect the third.
    let mut disks = Processes { cluster: &mut cluster, dir: &store };
    disks.stop(0).await.expect("the node stops");
    disks.start(2).await.expect("the node starts");
    let elected = wait::until("the third node leads", TIMEOUT, async || {
        let log = std::fs::read_to_string(cluster.nodes[1].log()).expect("a log");
        log.contains("a leader has another history shard=1 ").then_some(()).ok_or("not yet")
    });
    elected.await.expect("its entries are refused");
    cluster.start_node(0).expect("the node starts");

    let healed = wait::until("the replicas agree", TIMEOUT, async || cluster.verify().await);
    healed.await.expect("the third node is rebuilt");
    write_everywhere(&cluster, "later").await;
    for zip in 98_100..98_124 {
        assert!(client(&cluster).get(format!("new{zip}")).await.expect("a response").is_some());
    }
}
