//! Reads the offsets and backlogs of a shard's consumer groups, which members and the leader poll.
//!
//! While every group is caught up, only a log entry can change the result, so it is kept until the
//! next one. A backlog is always read again, because the log may be purged at any time.

use std::sync::{Arc, Mutex, PoisonError};

use platbook_engine::error::StoreError;
use platbook_engine::follow::{Backlog, backlog};
use platbook_engine::store::Position;
use platbook_protocol::Seq;
use platbook_protocol::group::Offset;

use super::Shard;

/// The progress of all consumer groups in one shard.
pub(crate) struct Backlogs {
    /// The last entry that was applied before the read.
    applied: Option<Position>,
    /// The shard's last change.
    pub(crate) newest: Seq,
    /// The groups, ordered by name.
    pub(crate) groups: Vec<(String, Offset, Backlog)>,
}

/// The last result in which no group had a backlog.
pub(super) type CaughtUp = Arc<Mutex<Option<Arc<Backlogs>>>>;

impl Shard {
    /// Returns the current backlogs if that needs no disk I/O.
    pub(crate) fn cached_backlogs(&self) -> Option<Arc<Backlogs>> {
        let cached = self.caught_up.lock().unwrap_or_else(PoisonError::into_inner).clone();
        cached.filter(|cached| cached.applied == self.store().applied().position)
    }

    /// Reads the backlog of one group, or of all. The result may include other groups. Blocks on
    /// disk I/O.
    pub(crate) fn read_backlogs(&self, only: Option<&str>) -> Result<Arc<Backlogs>, StoreError> {
        let state = self.store().applied();
        let mut groups = Vec::new();
        let mut is_caught_up = true;
        for (name, offset) in self.store().offsets()? {
            if offset.position.seq() == state.seq {
                groups.push((name, offset, Backlog::Nothing));
                continue;
            }
            is_caught_up = false;
            if only.is_none_or(|only| only == name) {
                let waiting = backlog(self.store(), self.group().log(), &offset)?;
                groups.push((name, offset, waiting));
            }
        }
        let found = Arc::new(Backlogs { applied: state.position, newest: state.seq, groups });
        if is_caught_up {
            *self.caught_up.lock().unwrap_or_else(PoisonError::into_inner) = Some(found.clone());
        }
        Ok(found)
    }
}
