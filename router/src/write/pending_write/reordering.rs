//! Makes a write whose time the router has chosen follow the write that outranks it.
//!
//! Routers' clocks differ slightly, so such a write can lose to one that ended before it began.

use platbook_protocol::command::Tag;
use platbook_protocol::coordination::{Coordination, Verdict};
use platbook_protocol::late::write::DatedWrite;
use platbook_protocol::register::{Admission, Label, Message};
use platbook_protocol::{Revision, ShardId};

use super::{PendingWrite, Progress};
use crate::batch::LOST;
use crate::error::Failure;

impl PendingWrite {
    /// Returns how the message proceeds, or `None` if its verdict stands.
    pub(super) fn reorder(&mut self, shard: ShardId, verdict: Verdict) -> Option<Progress> {
        let admission = self.reorderable?;
        let revision = self.outranked_at(verdict).or(self.lost_to_future)?;
        if self.is_repeated_delete(verdict) && !self.needs_decision {
            self.needs_decision = true;
            self.maybe_applied = true;
            self.coordination.start_over();
            return Some(Progress::Continue);
        }
        // If the first attempt was applied and then superseded, a reordering would apply the write
        // a second time.
        if self.is_lost {
            return Some(self.fail(Failure::Unknown { shard, reason: LOST.into() }));
        }
        let admission = Admission { if_match: Some(revision), ..admission };
        let reordered = Coordination::tagged(admission, Some(Tag::Reorder));
        self.coordination = DatedWrite::new(reordered, None);
        (self.reorderable, self.first_verdict, self.maybe_applied) = (None, Some(verdict), true);
        Some(Progress::Continue)
    }

    /// Returns the winner's revision, unless the message is known to have taken effect.
    pub(super) fn outranked_at(&self, verdict: Verdict) -> Option<Revision> {
        let Verdict::Acknowledge { label, revision, is_own: false } = verdict else { return None };
        match label {
            Label::Applied | Label::Unchanged => None,
            // A register also records the time of a delete that loses.
            Label::Duplicate if self.is_repeated_delete(verdict) && self.was_deleted => None,
            Label::Duplicate | Label::Stale | Label::Suspect => Some(revision),
        }
    }

    /// Returns whether a delete has met its own first attempt, whose response was lost.
    fn is_repeated_delete(&self, verdict: Verdict) -> bool {
        self.is_lost
            && matches!(self.coordination.message(), Message::Delete { .. })
            && matches!(verdict, Verdict::Acknowledge { label: Label::Duplicate, .. })
    }
}
