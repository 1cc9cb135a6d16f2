//! Measures consumer group lag and removes obsolete offsets on a shard's leader.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use platbook_engine::follow::Backlog;
use platbook_protocol::command::Operation;
use platbook_protocol::group::Offset;
use platbook_protocol::rpc::RpcError;
use platbook_server::blocking::blocking;
use tracing::{info, warn};

use super::Shard;
use super::client::ShardClient;
use super::sweeper::propose_one;
use crate::retention::{Retention, Unacknowledged};

/// Number of lag checks between searches for deleted groups.
const FORGET_EVERY: u32 = 12;

/// Consumer group lag in one shard, as measured by its leader. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lag(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    overtaken: AtomicU64,
    unacknowledged: Mutex<Vec<Unacknowledged>>,
}

impl Lag {
    /// Returns the number of groups whose next changes have been purged from the log.
    pub(crate) fn overtaken(&self) -> u64 {
        self.0.overtaken.load(Ordering::Relaxed)
    }

    /// Age of the oldest change that a group has not acknowledged.
    pub(crate) fn oldest_ms(&self) -> u64 {
        self.unacknowledged().iter().map(|change| change.age_ms).max().unwrap_or(0)
    }

    /// Returns the time until a group loses a change, or `None` if no group is behind.
    pub(crate) fn remaining_seconds(&self, retention: &Retention) -> Option<u64> {
        if self.overtaken() > 0 {
            return Some(0);
        }
        self.unacknowledged().iter().map(|change| retention.remaining_seconds(change)).min()
    }

    fn unacknowledged(&self) -> MutexGuard<'_, Vec<Unacknowledged>> {
        self.0.unacknowledged.lock().expect("the lock is not poisoned")
    }

    /// Records the result of a check. Only the leader has one.
    pub(super) fn set(&self, overtaken: u64, unacknowledged: Vec<Unacknowledged>) {
        self.0.overtaken.store(overtaken, Ordering::Relaxed);
        *self.unacknowledged() = unacknowledged;
    }
}

/// State that the leader keeps between checks.
#[derive(Debug, Default)]
pub(super) struct CheckState {
    overtaken: BTreeSet<String>,
    looks: u32,
}

type Found = Vec<(String, Offset, Backlog)>;

/// Checks every consumer group of the shard once.
pub(super) async fn look(
    shard: &Shard,
    client: &ShardClient,
    known: &mut CheckState,
) -> Result<(), RpcError> {
    let failed = |reason: String| RpcError::Unavailable { shard: shard.id(), reason };
    let backlogs = match shard.cached_backlogs() {
        Some(cached) => cached,
        None => {
            let own = shard.clone();
            let read = blocking(move || own.read_backlogs(None)).await;
            read.map_err(|e| failed(e.to_string()))?.map_err(|e| failed(e.to_string()))?
        }
    };
    let found = &backlogs.groups;
    let now = shard.clock().estimate();
    let mut overtaken = BTreeSet::new();
    let mut unacknowledged = Vec::new();
    for (name, offset, waiting) in found {
        match waiting {
            Backlog::Nothing => {}
            Backlog::From { index, since } => unacknowledged.push(Unacknowledged {
                age_ms: now.0.saturating_sub(since.0),
                log_bytes: shard.group().log().disk_bytes_from(*index).unwrap_or(0),
                lease: offset.lease,
            }),
            Backlog::Gone => {
                if !known.overtaken.contains(name) {
                    warn!(shard = %shard.id(), group = %name, "unread changes were purged");
                }
                overtaken.insert(name.clone());
            }
        }
    }
    shard.lag().set(overtaken.len() as u64, unacknowledged);
    known.overtaken = overtaken;
    known.looks = known.looks.wrapping_add(1);
    match found.is_empty() || !known.looks.is_multiple_of(FORGET_EVERY) {
        true => Ok(()),
        false => forget_deleted(shard, client, found).await,
    }
}

/// Removes the offsets of groups that were deleted or no longer consume this shard.
async fn forget_deleted(
    shard: &Shard,
    client: &ShardClient,
    found: &Found,
) -> Result<(), RpcError> {
    if client.is_splitting(shard.id()) {
        return Ok(()); // Groups read a new shard only once it has begun.
    }
    // Read the groups after the offsets, because a group always exists before its first offset.
    let groups = client.groups().await?;
    let reads = |name: &str| {
        let group = groups.iter().find(|(found, _)| found == name);
        group.is_some_and(|(_, group)| group.start.contains_key(&shard.id()))
    };
    for (name, offset, _) in found.iter().filter(|(name, ..)| !reads(name)) {
        let generation = offset.generation;
        propose_one(shard, Operation::ForgetOffset { group: name, generation }).await?;
        info!(shard = %shard.id(), group = %name, "removed the offset of a deleted group");
    }
    Ok(())
}
