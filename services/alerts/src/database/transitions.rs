//! The queue of transitions that await evaluation.

use platbook_protocol::correction::FUTURE_MS;

use crate::database::notifications::Match;
use crate::model::history::News;
use crate::model::index::Cursor;
use crate::model::transition::{Transition, WAIT_SECONDS_MAX};

/// The maximum number of transitions evaluated in one transaction.
pub(crate) const DUE_MAX: usize = 5_000;

/// The metadata key of a batch whose evaluation is incomplete.
pub(crate) const BATCH: &str = "evaluation";

/// The metadata key of the position within that batch.
pub(crate) const CURSOR: &str = "evaluation_cursor";

/// One change from the stream.
pub(crate) struct Update {
    pub(crate) id: String,
    pub(crate) transition: Transition,
    /// Whether the change may start a transition. Other changes only amend a queued one.
    pub(crate) is_relevant: bool,
    /// Whether this is the removal half of a move, which leaves the profile to the other half.
    pub(crate) is_move: bool,
}

impl Update {
    /// Returns the time up to which all shards must be read before the change is evaluated.
    ///
    /// An insertion or a removal may be half of a move, whose other half is in another shard. An
    /// edit within one ZIP has no other half, so it waits for no resolved time.
    pub(crate) fn awaited(&self) -> u64 {
        let Transition { before, after, at, .. } = &self.transition;
        if before.1.is_some() && after.1.is_some() { 0 } else { *at }
    }
}

/// The times at which the transitions that a commit starts are due.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Due {
    pub(crate) change: u64,
    /// A deletion sends no email. While it is queued, a listing that returns is not new.
    pub(crate) deletion: u64,
}

impl Due {
    pub(crate) fn of(self, update: &Update) -> u64 {
        let is_deletion = update.transition.current.is_none() && !update.is_move;
        if is_deletion { self.deletion } else { self.change }
    }
}

/// A batch of transitions, by listing ID.
pub(crate) struct Evaluation {
    /// Distinguishes concurrent batches, which the embedded file does not have.
    pub(crate) id: i64,
    pub(crate) batch: Vec<(String, Transition)>,
    /// The end of the last committed step, if there is one.
    pub(crate) at: Option<Cursor>,
}

/// The result of comparing a batch with a part of the index.
pub(crate) struct Step {
    pub(crate) matches: Vec<Match>,
    /// The earliest time of their emails.
    pub(crate) due: u64,
    /// The changes for digests, which accompany the last step.
    pub(crate) news: Vec<News>,
    /// `None` in the last step.
    pub(crate) to: Option<Cursor>,
}

/// The times beyond which a queued transition was stamped by a clock that has been corrected since.
/// Waiting for such a time would delay the alert by the clock's error, and block those behind it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    resolved: u64,
    /// The latest credible time of a change, which is from the store's clock.
    pub(crate) at_max: u64,
    /// The latest credible due time, which is from this service's clock.
    pub(crate) due_max: u64,
}

impl Limits {
    pub(crate) fn at(now: u64, resolved: u64) -> Limits {
        let at_max = now.max(resolved).saturating_add(FUTURE_MS);
        Limits { resolved, at_max, due_max: at_max.saturating_add(WAIT_SECONDS_MAX * 1_000) }
    }

    /// Returns whether all shards have been read past an [awaited](Update::awaited) time. A change
    /// with a future time happened before it was queued, so its due time can stand in.
    pub(crate) fn is_complete(&self, at: u64, due: u64) -> bool {
        at <= self.resolved || (at > self.at_max && (due <= self.resolved || due > self.due_max))
    }
}
