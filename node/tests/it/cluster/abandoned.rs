//! Tests that leaders complete the moves of a router that died.

use std::collections::BTreeMap;

use platbook_protocol::command::{Operation, Outcome, Submission};
use platbook_protocol::op::{BATCH_OPS_MAX, Body, OpList};
use platbook_protocol::register::{Admitted, Decision};
use platbook_protocol::{NodeId, Slot, Zip};

use crate::harness::Cluster;
use crate::harness::ops::{admission, now_ms, write_op};

const FROM: Zip = Zip::Code(*b"98103");
const TO: Zip = Zip::Code(*b"10001");
const BACKLOG: &str = "platbook_node_unsettled_writes";

/// The last step that the router performed.
#[derive(Clone, Copy, PartialEq)]
enum Until {
    Admitted,
    AdmittedWithBody,
    Written,
}

/// Starts writing `ids` to `zip`, as a router does.
async fn write(cluster: &mut Cluster, ids: &[String], zip: Zip, sent: u64, until: Until) {
    let map = cluster.learn_map().await;
    let mut by_shard = BTreeMap::<_, Vec<&str>>::new();
    for id in ids {
        by_shard.entry(map.shard_of(Slot::of_id(id)).expect("a shard").id).or_default().push(id);
    }
    for (shard, ids) in by_shard {
        for ids in ids.chunks(BATCH_OPS_MAX) {
            let mut admits = OpList::default();
            for id in ids {
                let mut admission = admission(id, zip, sent);
                admission.keep_body = until == Until::AdmittedWithBody;
                let body = admission.keep_body.then_some(Body { summary: &[], frame: &[7; 1500] });
                admits.push(&Operation::Admit(Submission::new(id, admission, body)));
            }
            let mut writes = OpList::default();
            for (id, outcome) in ids.iter().zip(cluster.propose(shard, &admits).await) {
                let Outcome::Admitted(Admitted { decision: Decision::Do { revision, .. }, .. }) =
                    outcome
                else {
                    panic!("{outcome:?}")
                };
                writes.push(&write_op(id, zip, revision, b"{}"));
            }
            if until == Until::Written {
                cluster.propose(cluster.shard_of(zip), &writes).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_moves_finish_even_behind_moves_that_cannot() {
    let mut cluster = Cluster::start(1, 4).await;
    cluster.ready().await;
    assert_ne!(cluster.shard_of(FROM), cluster.shard_of(TO));
    let ids: Vec<String> = (0..10_500).map(|number| format!("listing-{number}")).collect();
    let now = now_ms();
    write(&mut cluster, &ids, FROM, now, Until::Written).await;
    // The oldest moves, more than a page in each shard, have neither a row nor a held body.
    write(&mut cluster, &ids[8_000..], TO, now + 1, Until::Admitted).await;
    write(&mut cluster, &ids[..4_000], TO, now + 1, Until::AdmittedWithBody).await;
    write(&mut cluster, &ids[4_000..8_000], TO, now + 1, Until::Written).await;

    let erased = async {
        let mut ticks = tokio::time::interval(std::time::Duration::from_millis(100));
        while cluster.count(FROM).await != 2_500 {
            ticks.tick().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(50), erased).await.expect("moves finish");
    assert_eq!(cluster.count(TO).await, 8_000);
    cluster.until(NodeId(1), BACKLOG, |backlog| backlog == 2_500.0).await;

    write(&mut cluster, &ids[8_000..], TO, now + 1, Until::Written).await;
    cluster.until(NodeId(1), BACKLOG, |backlog| backlog == 0.0).await;
    assert_eq!((cluster.count(FROM).await, cluster.count(TO).await), (0, 10_500));
    cluster.stop_all().await;
}
