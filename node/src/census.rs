//! Counts the listings and suspects of each replica in the background, for the metrics.
//!
//! The store keeps both numbers, but must scan for them after a restart, which takes too long for
//! a scrape. Followers count as well, so that the sum over all leaders does not drop after an
//! election.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use platbook_engine::store::Headcount;
use platbook_protocol::ShardId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::node::Node;
use crate::shard::Shard;

const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// A pause is this many times as long as the count before it, which bounds the load.
const PAUSE_FACTOR: u32 = 200;

/// The latest count of each replica. Clones share the counts.
#[derive(Clone, Default)]
pub(crate) struct Census(watch::Sender<BTreeMap<ShardId, Headcount>>);

impl Census {
    /// Returns the live listings of a shard, or 0 before its first count.
    pub(crate) fn listings(&self, shard: ShardId) -> u64 {
        self.get(shard).map_or(0, |count| count.listings)
    }

    /// Returns the suspects of a shard, or 0 before its first count.
    pub(crate) fn suspects(&self, shard: ShardId) -> u64 {
        self.get(shard).map_or(0, |count| count.suspects)
    }

    fn get(&self, shard: ShardId) -> Option<Headcount> {
        self.0.borrow().get(&shard).copied()
    }
}

/// Updates the counts until the task is cancelled.
pub(crate) async fn watch(node: Arc<Node>) {
    let mut pause = PAUSE_MIN;
    loop {
        sleep(pause).await;
        let mut busy = Duration::ZERO;
        let mut counts = BTreeMap::new();
        for shard in node.shards().all() {
            counts.extend(count(&node, &shard, &mut busy).await.map(|count| (shard.id(), count)));
        }
        node.health().census().0.send_replace(counts);
        pause = (busy * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}

async fn count(node: &Node, shard: &Shard, busy: &mut Duration) -> Option<Headcount> {
    shard.store().slots()?;
    loop {
        let store = shard.store().clone();
        // Waiting for a thread costs nothing, so on a busy node it must not lengthen the pause.
        let timed = move || {
            let started = Instant::now();
            (store.headcount(), started.elapsed())
        };
        // The step keeps the database open, so shutdown must wait for it as for a write.
        let (counted, elapsed) = node.write(timed).await.ok()?;
        *busy += elapsed;
        match counted {
            Ok(Some(count)) => return Some(count),
            Ok(None) => {}
            Err(error) => {
                warn!(shard = %shard.id(), %error, "counting listings or suspects failed");
                return node.health().census().get(shard.id());
            }
        }
    }
}
