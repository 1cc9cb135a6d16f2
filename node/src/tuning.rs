//! Settings that are not part of a node's configuration file.

use std::time::Duration;

use platbook_engine::store::Compaction;
use platbook_protocol::level::Levels;

/// Settings for [`run`](crate::run()). Start from the default and change single fields.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Tuning {
    /// The store's compaction strategy.
    pub compaction: Compaction,
    /// How often the leader of the system shard examines the placement of replicas. An imbalance
    /// is corrected once it has persisted for three intervals.
    pub planner_interval: Duration,
    /// The pause between two comparisons of a shard's replicas. Zero disables them.
    pub comparison_interval: Duration,
    /// The combined rate of the snapshots that the node sends.
    pub snapshot_bytes_per_second: u64,
    /// A replica is current if it has every entry that was committed this long ago. The node uses
    /// at least two election timeouts, because heartbeats carry the evidence.
    pub lag_max: Duration,
    /// Overrides `--away-minutes-max`.
    pub away_max: Option<Duration>,
    /// Whether the node may take another address, provided that it is alone in its cluster.
    pub may_readdress: bool,
    /// Limits the ordering cache, which otherwise may take half of the memory for caches.
    pub ordering_cache_max: Option<u64>,
    /// The format levels that the node speaks. Tests lower them to write the log entries of an
    /// earlier release, and to stand in for its nodes.
    pub levels: Levels,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            compaction: Compaction::Leveled,
            planner_interval: Duration::from_secs(5),
            comparison_interval: Duration::from_secs(20),
            snapshot_bytes_per_second: 32 << 20,
            lag_max: Duration::from_secs(3),
            away_max: None,
            may_readdress: false,
            ordering_cache_max: None,
            levels: Levels::SPOKEN,
        }
    }
}
