//! Deleted listings return their space without an administrator.

use platbook_protocol::command::Operation;
use platbook_protocol::op::OpList;
use platbook_protocol::{NodeId, Revision, TimeMs, Zip};

use crate::harness::{Cluster, now_ms, write_op};

const ZIP: Zip = Zip::Code(*b"98103");
const NODE: NodeId = NodeId(1);
const FILE_BYTES: &str = "platbook_store_file_bytes";

#[tokio::test(flavor = "multi_thread")]
async fn tables_shrink_after_most_listings_are_deleted() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ready().await;
    let shard = cluster.shard_of(ZIP);
    let ids: Vec<String> = (0..500).map(|number| format!("id-{number}")).collect();
    let written = Revision::at(TimeMs(now_ms()));
    for ids in ids.chunks(50) {
        let mut ops = OpList::default();
        for id in ids {
            ops.push(&write_op(id, ZIP, written, &[7; 10_000]));
        }
        cluster.propose(shard, &ops).await;
    }
    // A clean shutdown flushes the listings to a table.
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.ready().await;
    assert!(cluster.metric(NODE, FILE_BYTES).await > 5e6);

    let mut ops = OpList::default();
    for id in &ids[5..] {
        ops.push(&Operation::Erase {
            id,
            zip: ZIP,
            revision: written.next(),
            moved_to: None,
            cause: None,
        });
    }
    cluster.propose(shard, &ops).await;
    cluster.until(NODE, FILE_BYTES, |bytes| bytes < 5e5).await;
    assert_eq!(cluster.count(ZIP).await, 5);
    cluster.stop_all().await;
}
