//! Decides whether a snapshot fits on the disk, before any of it is written.
//!
//! A snapshot is written beside the copy that it replaces, so a shard briefly needs twice its size.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use platbook_protocol::ShardId;
use tokio::time::Instant;

use super::{Obstacle, make_room};
use crate::node::Node;
use crate::raft::RaftGroup;
use crate::space;

const MIB: u64 = 1 << 20;
/// How long the size that a failed transfer reached overrides a lower estimate.
const OVERFLOW_LIFETIME: Duration = Duration::from_secs(10 * 60);

/// The bytes that an admitted snapshot has yet to write. Dropping it releases them.
pub(crate) struct Reservation(Arc<AtomicU64>);

impl Reservation {
    pub(crate) fn on_written(&self, bytes: u64) {
        // Only the receiving task writes this value.
        self.0.store(self.0.load(Ordering::Relaxed).saturating_sub(bytes), Ordering::Relaxed);
    }
}

/// The reservations of the transfers in progress.
#[derive(Default)]
pub(super) struct Reservations(Mutex<Transfers>);

#[derive(Default)]
struct Transfers {
    running: Vec<Weak<AtomicU64>>,
    /// When a shard's transfer filled the disk, and its size by then.
    overflows: BTreeMap<ShardId, (Instant, u64)>,
}

impl Reservations {
    fn transfers(&self) -> MutexGuard<'_, Transfers> {
        let mut transfers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        transfers.running.retain(|left| left.strong_count() > 0);
        transfers.overflows.retain(|_, (at, _)| at.elapsed() < OVERFLOW_LIFETIME);
        transfers
    }
}

/// Records that a snapshot filled the disk after `bytes`, so that the same attempt is not repeated.
/// The announced size is only an estimate.
pub(crate) fn on_overflow(node: &Node, group: &RaftGroup, bytes: u64) {
    let overflow = (Instant::now(), bytes);
    node.catch_up().reservations.transfers().overflows.insert(group.shard(), overflow);
}

/// The state of the disk, in bytes.
#[derive(Clone, Copy, Debug)]
struct Room {
    free: u64,
    /// Below this, the node stops replicating.
    reserve: u64,
    /// Below this, the node is read-only.
    writable_from: u64,
    /// What other transfers have yet to write.
    promised: u64,
    /// What giving up the replica's present copy would free.
    reclaimable: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Accept,
    /// Decide again when the other transfers have finished.
    Wait,
    MakeRoom,
    Refuse,
}

impl Room {
    /// `has_failed` says that the last attempt to make room did not succeed.
    fn decide(self, bytes: u64, has_failed: bool) -> Decision {
        let leaves = |least: u64, freed: u64| {
            self.free + freed >= bytes.saturating_add(least).saturating_add(self.promised)
        };
        if leaves(self.writable_from, 0) {
            Decision::Accept
        } else if self.promised > 0 {
            Decision::Wait
        } else if leaves(self.writable_from, self.reclaimable) && !has_failed {
            Decision::MakeRoom
        } else if leaves(self.reserve, 0) {
            // A read-only follower still counts towards the quorum, which may depend on it.
            Decision::Accept
        } else if leaves(self.reserve, self.reclaimable) {
            Decision::MakeRoom
        } else {
            Decision::Refuse
        }
    }
}

/// Reserves room for a snapshot of about `bytes`, or returns the reason for which it must wait.
/// The sender keeps offering it, so a refusal starts whatever can make room.
pub(crate) fn admit(
    node: &Arc<Node>,
    group: &RaftGroup,
    bytes: u64,
) -> Result<Reservation, String> {
    let Some(space::Measured { free, reserve, writable_from }) = space::measure(node) else {
        return Ok(Reservation(Arc::default()));
    };
    let catch_up = node.catch_up();
    let reclaimable = make_room::reclaimable_bytes(node, group);
    let failure = catch_up.attempts.failure(group);
    let mut transfers = catch_up.reservations.transfers();
    let Transfers { running, overflows } = &mut *transfers;
    let bytes = overflows.get(&group.shard()).map_or(bytes, |(_, reached)| bytes.max(*reached));
    let left = running.iter().filter_map(Weak::upgrade).map(|left| left.load(Ordering::Relaxed));
    let room = Room { free, reserve, writable_from, promised: left.sum(), reclaimable };
    let remedy = match room.decide(bytes, failure.is_some()) {
        Decision::Accept => {
            let reservation = Reservation(Arc::new(AtomicU64::new(bytes)));
            running.push(Arc::downgrade(&reservation.0));
            catch_up.blocked.clear(group.shard(), Obstacle::SnapshotSpace);
            catch_up.attempts.forget(group);
            return Ok(reservation);
        }
        Decision::Wait => return Err("other snapshots need the free space".into()),
        Decision::MakeRoom => {
            make_room::start(node, group);
            match failure {
                Some(cause) => format!("it keeps its outdated copy because {cause}"),
                None => "it is freeing the space of its outdated copy".to_string(),
            }
        }
        Decision::Refuse => "free or add disk space".to_string(),
    };
    let reason = format!(
        "node {} needs {} MiB for a snapshot and can spare {} MiB; {remedy}",
        node.config().id,
        bytes.div_ceil(MIB),
        free.saturating_sub(writable_from) / MIB,
    );
    catch_up.blocked.note(group.shard(), Obstacle::SnapshotSpace, reason.clone());
    Err(reason)
}

#[cfg(test)]
mod tests {
    use super::Decision::{Accept, MakeRoom, Refuse, Wait};
    use super::*;

    #[test]
    fn a_copy_is_given_up_only_if_that_is_necessary_and_sufficient() {
        let room =
            Room { free: 130, reserve: 15, writable_from: 30, promised: 0, reclaimable: 150 };
        for (bytes, first, after_failure) in [
            (100, Accept, Accept),
            (115, MakeRoom, Accept),
            (116, MakeRoom, MakeRoom),
            (265, MakeRoom, MakeRoom),
            (266, Refuse, Refuse),
            (u64::MAX, Refuse, Refuse),
        ] {
            let decisions = [false, true].map(|has_failed| room.decide(bytes, has_failed));
            assert_eq!(decisions, [first, after_failure], "{bytes}");
        }
        assert_eq!(Room { reclaimable: 0, ..room }.decide(115, false), Accept);
        assert_eq!(Room { promised: 1, ..room }.decide(100, false), Wait);
    }
}
