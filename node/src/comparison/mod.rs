//! Compares the replicas of each shard in the background, and has them checked if they differ.
//!
//! A shard's leader walks its keys in steps. In each step it asks every replica to start a
//! [`Capture`], chooses the greatest index that they report, and asks them to hash the next range
//! as of that index. [`leader`] drives the steps, [`replica`] answers them, and [`verdict`] decides
//! what follows from the hashes.
//!
//! # Invariants
//!
//! - Only hashes of the same index are compared, so lag, snapshots and splits cannot cause a
//!   difference.
//! - A step counts only if every replica takes part.
//! - A difference deletes nothing, because a majority may consist of a damaged replica and its
//!   copy. If it occurs twice in a row, each replica [checks itself](crate::contents).

pub(crate) mod leader;
pub(crate) mod replica;
mod verdict;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_engine::store::Capture;
use platbook_protocol::ShardId;
use tokio::time::Instant;

use self::verdict::Verdict;

/// The node's part in all comparisons. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct Comparisons(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The captures that await the choice of an index.
    captures: BTreeMap<ShardId, Arc<Capture>>,
    /// The key at which each shard's current step starts. Followers keep it too, so that a pass
    /// continues after an election or a rolling restart.
    cursors: BTreeMap<ShardId, Vec<u8>>,
    /// The shards that this node leads and compares.
    led: BTreeMap<ShardId, Progress>,
    bytes: u64,
    spent: Duration,
    passes: u64,
}

/// What a leader knows about the comparison of its shard.
#[derive(Clone, Copy)]
struct Progress {
    /// When the next step starts.
    due: Instant,
    /// When the step after the last conclusive one was due.
    awaited_since: Instant,
    /// The verdict of the last conclusive step.
    verdict: Verdict,
    /// When the first of the steps with that verdict ended.
    verdict_since: Instant,
    /// Whether the replicas differ, and their checks have not explained it.
    is_disputed: bool,
}

impl Comparisons {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the shards led here whose replicas differ, although none is provably damaged.
    pub(crate) fn disputed(&self) -> Vec<ShardId> {
        let state = self.state();
        state.led.iter().filter(|(_, progress)| progress.is_disputed).map(|(id, _)| *id).collect()
    }

    pub(crate) fn put_metrics(&self, put: &mut impl FnMut(&str, &str, f64)) {
        put(
            "platbook_node_shards_disputed",
            "Shards led here whose replicas differ, although none is provably damaged.",
            self.disputed().len() as f64,
        );
        let state = self.state();
        put(
            "platbook_node_comparison_bytes_total",
            "Bytes hashed to compare replicas.",
            state.bytes as f64,
        );
        put(
            "platbook_node_comparison_seconds_total",
            "Time spent reading and hashing to compare replicas.",
            state.spent.as_secs_f64(),
        );
        put(
            "platbook_node_comparison_passes_total",
            "Comparisons of a whole shard that this node completed as its leader.",
            state.passes as f64,
        );
        let stalled = state.led.values().map(|progress| progress.awaited_since.elapsed()).max();
        put(
            "platbook_node_comparison_stalled_seconds",
            "Longest time for which a shard led here could not be compared.",
            stalled.unwrap_or_default().as_secs() as f64,
        );
    }
}
