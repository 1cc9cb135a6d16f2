//! A node that rarely runs gives up leadership.

use std::time::Duration;

use platbook_chaos_tests::{Cluster, Scrape, wait};

use crate::installation::{cluster_with, run};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The stalls are shorter than the election timeout, so no election takes leadership away.
const CALM: [&str; 4] = ["--heartbeat-ms", "300", "--election-ms", "3000"];
const TICK: Duration = Duration::from_millis(80);
const TICKS_PER_STALL: u32 = 10;

async fn metric(cluster: &Cluster, at: usize, name: &str) -> f64 {
    Scrape::of(&cluster.node_addresses[at]).await.expect("the node responds").sum(name, "")
}

/// Lets the first `nodes` nodes run for one tick in eleven, for about five seconds.
async fn starve(cluster: &mut Cluster, nodes: usize) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for _ in 0..6 {
        ticks.tick().await;
        cluster.nodes[..nodes].iter_mut().for_each(|node| node.pause().expect("it runs"));
        for _ in 0..TICKS_PER_STALL {
            ticks.tick().await;
        }
        cluster.nodes[..nodes].iter_mut().for_each(|node| node.resume().expect("it runs"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_starved_node_hands_over_and_is_reported_unless_all_are_starved() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster_with(dir.path(), &CALM).await;
    let check = |cluster: &Cluster| run(cluster, &["cluster", "status", "--check"]);
    let leads = wait::until("node 1 leads", TIMEOUT, async || {
        let led = metric(&cluster, 0, "platbook_node_replicas_leading").await;
        if led > 0.0 { Ok(()) } else { Err("it leads no shard") }
    });
    leads.await.expect("leadership is spread");

    starve(&mut cluster, 3).await;
    for at in 0..3 {
        assert!(metric(&cluster, at, "platbook_node_stalled_ratio").await > 0.3);
        assert_eq!(metric(&cluster, at, "platbook_node_starvations_total").await, 0.0);
    }

    let handed_over = wait::until("node 1 hands over", TIMEOUT, async || {
        starve(&mut cluster, 1).await;
        let said = String::from_utf8_lossy(&check(&cluster).stderr).into_owned();
        let led = metric(&cluster, 0, "platbook_node_replicas_leading").await;
        let is_reported = said.contains("degraded: node 1 (") && said.contains("is starved");
        if is_reported && led == 0.0 { Ok(()) } else { Err(format!("it leads {led}; {said}")) }
    });
    handed_over.await.expect("a starved node leads nothing");
    // This outlasts the interval at which leadership returns to the preferred node.
    starve(&mut cluster, 1).await;
    assert_eq!(metric(&cluster, 0, "platbook_node_replicas_leading").await, 0.0);

    let recovered = run(&cluster, &["cluster", "status", "--check", "--within", "30"]);
    assert!(recovered.status.success(), "{}", String::from_utf8_lossy(&recovered.stderr));
    cluster.stop().await.expect("no node has crashed");
}
