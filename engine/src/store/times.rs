//! Exposes what a shard knows about wrong clocks.

use platbook_protocol::future::shard_times::ShardTimes;

use super::shard::ShardStore;

/// Returns the times of a shard, or `None` below format level 8.
pub fn times_of(store: &ShardStore) -> Option<ShardTimes> {
    store.inner.shown_state().times
}
