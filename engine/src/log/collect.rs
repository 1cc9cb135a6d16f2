//! Garbage collection. Segments are removed oldest first, once no group needs them.

use std::sync::Arc;

use platbook_protocol::{ReplicaId, ShardId, TimeMs};

use super::error::LogError;
use super::group::{EntryId, Group, Record};
use super::queue::{Op, Work};
use super::shared::SharedLog;

/// A segment is compacted when at most `1 / LIVE_PARTS` of it is live.
const LIVE_PARTS: u64 = 4;

/// A group whose entries hold the log above its size or age limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldBack {
    /// The group's replica.
    pub replica: ReplicaId,
    /// Its shard.
    pub shard: ShardId,
    /// The group's payload bytes in segments that exceed the limits.
    pub bytes: u64,
    /// The entry up to which the group must purge to release those segments.
    pub purge_to: EntryId,
    /// Like `purge_to`, but for the size limit alone, which consumers cannot override.
    pub for_room: Option<EntryId>,
}

/// The result of a garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collected {
    /// Segments removed.
    pub segments: usize,
    /// Entries queued for re-appending. Their old segment is removed by a later call.
    pub reappended: usize,
    /// Groups that should purge because the log exceeds `log_bytes_max` or `retention`. The log
    /// never removes live entries itself.
    pub held_back: Vec<HeldBack>,
}

impl SharedLog {
    /// Removes unused segments and re-appends the remaining entries of a nearly empty one.
    ///
    /// Call this after purging, from a thread that may block on disk I/O. `now` determines which
    /// segments have expired. A wrong value affects retention but cannot lose data.
    pub fn collect(&self, now: TimeMs) -> Result<Collected, LogError> {
        let core = self.core();
        let _one_at_a_time = core.collecting.lock().expect("the lock is not poisoned");
        if let Some(reason) = self.fault().borrow().as_deref() {
            return Err(LogError::Poisoned { reason: reason.into() });
        }
        // List the segments first, so that any later write is in or after the newest of them.
        let sizes = core.segments.sizes();
        let groups: Vec<Arc<Group>> = core.synced().values().cloned().collect();
        let segments = self.remove_unused(&sizes, &groups)?;
        let reappended = self.reappend(&groups)?;
        let held_back = self.held_back(&groups, now)?;
        Ok(Collected { segments, reappended, held_back })
    }

    /// Removes unused segments. Only synced purges count, because a crash can undo the others.
    fn remove_unused(
        &self,
        sizes: &[(u32, u64)],
        groups: &[Arc<Group>],
    ) -> Result<usize, LogError> {
        let core = self.core();
        let Some((newest, _)) = sizes.last() else { return Ok(0) };
        let oldest_used = groups
            .iter()
            .filter_map(|group| group.inner().index.usage().keys().next().copied())
            .min()
            .unwrap_or(*newest);
        let mut removed = 0;
        for (number, _) in &sizes[..sizes.len() - 1] {
            if *number >= oldest_used {
                break;
            }
            core.segments.remove(*number).map_err(|error| core.poison(&error))?;
            removed += 1;
        }
        Ok(removed)
    }

    /// Re-appends the live entries of the oldest segment if there are few of them.
    fn reappend(&self, groups: &[Arc<Group>]) -> Result<usize, LogError> {
        let core = self.core();
        let sizes = core.segments.sizes();
        let [(oldest, bytes), newer @ ..] = sizes.as_slice() else { return Ok(0) };
        if newer.len() < core.config.reappend_segments_min.max(1) {
            return Ok(0);
        }
        let live = |group: &Arc<Group>| group.inner().index.usage().get(oldest).copied();
        let live_bytes: u64 = groups.iter().filter_map(live).map(|usage| usage.bytes).sum();
        if live_bytes > bytes / LIVE_PARTS {
            return Ok(0);
        }
        let mut capacity = core.config.reappend_bytes_max;
        let mut moved = 0;
        for group in groups.iter().filter(|group| live(group).is_some()) {
            // A read error in one group pins this segment but must not abort the collection.
            moved += self.reappend_group(group, *oldest, &mut capacity).unwrap_or_else(|error| {
                tracing::warn!(replica = %group.replica, %error, "failed to re-append log entries");
                0
            });
        }
        core.metrics.on_reappend(moved);
        Ok(moved)
    }

    /// Queues copies of the group's entries in `segment`, up to a budget of `capacity` bytes.
    fn reappend_group(
        &self,
        group: &Arc<Group>,
        segment: u32,
        capacity: &mut usize,
    ) -> Result<usize, LogError> {
        let handle = self.handle_of(group.clone());
        let indexes: Vec<u64> = {
            let inner = group.inner();
            let here = |location: &super::index::Location| location.segment == segment;
            inner.index.entries().filter(|(_, l)| here(l)).map(|(index, _)| index).collect()
        };
        let mut records: Vec<Record> = Vec::new();
        for index in indexes {
            let found = match handle.read(index..index + 1, 0) {
                Ok(found) => found,
                // The group was removed concurrently and no longer pins the segment.
                Err(LogError::Removed { .. }) => return Ok(0),
                Err(error) => return Err(error),
            };
            let Some(record) = found.into_iter().find(|r| r.index == index) else { continue };
            if record.payload.len() > *capacity {
                *capacity = 0;
                break;
            }
            *capacity -= record.payload.len();
            records.push(record);
        }
        self.queue_moved(group, records)
    }

    /// Queues copies of those records that are still live.
    pub(super) fn queue_moved(
        &self,
        group: &Arc<Group>,
        records: Vec<Record>,
    ) -> Result<usize, LogError> {
        let core = self.core();
        let mut moved = 0;
        let bytes_max = core.config.record_bytes_max();
        for records in super::group::split(records, bytes_max) {
            let mut work = Work::Entries { records, moved: true };
            let Some(capacity) = core.queue.try_acquire(work.body_bytes()) else { break };
            let inner = group.inner();
            if let Work::Entries { records, .. } = &mut work {
                // The group may have purged or truncated since the read. This lock orders its
                // records.
                records.retain(|record| inner.is_live((record.term, record.index)));
                moved += records.len();
            }
            let op = Op { group: group.clone(), work, done: None, permit: Some(capacity) };
            let pushed = core.queue.push(vec![op]);
            drop(inner);
            pushed.map_err(|(error, _)| error)?;
        }
        Ok(moved)
    }

    /// Returns the groups that pin segments beyond the size or age limit.
    fn held_back(&self, groups: &[Arc<Group>], now: TimeMs) -> Result<Vec<HeldBack>, LogError> {
        let core = self.core();
        let sizes = core.segments.sizes();
        let mut excess = sizes.iter().map(|(_, bytes)| bytes).sum::<u64>();
        let mut too_large = 0;
        for (number, bytes) in &sizes[..sizes.len().saturating_sub(1)] {
            if excess <= core.config.log_bytes_max {
                break;
            }
            excess -= bytes;
            too_large = *number;
        }
        let limit = too_large.max(self.newest_expired(&sizes, now)?);
        Ok(groups.iter().filter_map(|group| held_by(group, limit, too_large)).collect())
    }

    /// Returns the last segment in the expired prefix of sealed segments, or 0 if there is none.
    fn newest_expired(&self, sizes: &[(u32, u64)], now: TimeMs) -> Result<u32, LogError> {
        let core = self.core();
        let retention_ms = core.config.retention.as_millis();
        let mut expired = 0;
        for (number, _) in &sizes[..sizes.len().saturating_sub(1)] {
            let written = core.segments.file(*number)?.written();
            let written = written
                .map_err(|e| LogError::io("read the age of", &super::segment::name(*number), e))?;
            if u128::from(now.0.saturating_sub(written.0)) <= retention_ms {
                break;
            }
            expired = *number;
        }
        Ok(expired)
    }
}

/// Reports the group's entries in segments up to `limit`. Segments up to `too_large` exceed the
/// size limit.
fn held_by(group: &Group, limit: u32, too_large: u32) -> Option<HeldBack> {
    let inner = group.inner();
    let bytes = inner.index.usage().range(..=limit).map(|(_, usage)| usage.bytes);
    let bytes = bytes.reduce(|a, b| a + b)?;
    let last_in = |limit: u32| {
        // Re-appending can place an entry after newer ones, so search for the highest index.
        let held = inner.index.entries().filter(|(_, location)| location.segment <= limit);
        // Stop at the last match: a large log has millions of entries, and appends need this lock.
        let count: u64 = inner.index.usage().range(..=limit).map(|(_, usage)| usage.entries).sum();
        held.take(count as usize).last().map(|(index, location)| (location.term(), index))
    };
    let (purge_to, for_room) = (last_in(limit)?, last_in(too_large));
    Some(HeldBack { replica: group.replica, shard: group.shard, bytes, purge_to, for_room })
}
