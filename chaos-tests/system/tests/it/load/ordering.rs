//! Tests routers that disagree about `--ordering`.

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::{Process, Program, beside, http};

use crate::installation::{cluster, listing};

#[tokio::test(flavor = "multi_thread")]
async fn the_first_write_fixes_the_ordering_and_other_routers_refuse_writes() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster(dir.path()).await;
    let clocked = cluster.router_address.clone();
    let sequenced = free_addresses(1).expect("a free port").remove(0);
    let nodes = cluster.node_addresses.join(",");
    let args = ["router", "--ordering", "sequenced", "--listen", &sequenced, "--nodes", &nodes];
    let router = Process::start(Program::new(
        "sequenced",
        cluster.router.binary(),
        args,
        dir.path().join("logs"),
    ));
    let _router = router.expect("the router starts");
    beside::ready(&sequenced).await.expect("an empty cluster accepts either mode");
    let post = async |router: &str, sequence: Option<&str>, price| {
        let headers = Vec::from_iter(sequence.map(|number| ("platbook-sequence", number)));
        http::post(router, "/v1/listings", &headers, listing(1, price)).await.expect("a response")
    };
    assert_eq!(post(&clocked, Some("1"), 1).await.status, 400, "a rejection fixes no mode");
    assert_eq!(post(&sequenced, Some("1"), 1).await.json()["applied"], 1);

    cluster.kill_all_nodes().expect("the nodes are killed");
    for at in 0..3 {
        cluster.start_node(at).expect("the node starts");
    }
    for node in &cluster.node_addresses {
        beside::ready(node).await.expect("the node becomes ready");
    }
    for refused in [
        post(&clocked, None, 2).await,
        post(&clocked, Some("2"), 2).await,
        http::get(&clocked, "/readyz", &[]).await.expect("a response"),
    ] {
        assert_eq!(refused.status, 503, "{}", refused.text());
        assert!(refused.text().contains("--ordering sequenced"), "{}", refused.text());
    }
    let status = http::get(&clocked, "/v1/cluster", &[]).await.expect("a response");
    assert_eq!(status.json()["ordering"], "sequenced");
    assert_eq!(post(&sequenced, Some("2"), 3).await.json()["applied"], 1);
}
