//! Interruptions of the change history, and a sink's possible responses.

use std::fmt;

use platbook_client::Error;
use platbook_protocol::problem::Code;

/// The reason why a sink cannot receive every change after its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// The log no longer retains the changes, and the store sends their net effect as state rows,
    /// including deletes. A copy stays correct, but intermediate versions are lost.
    CatchUp,
    /// The position is unusable, usually because the delete markers have expired too. Only a new
    /// snapshot reveals which listings were deleted.
    Expired,
    /// The position belongs to a different cluster, for example after a restore.
    ClusterReplaced,
    /// The destination has lost committed data. Sinks detect this themselves and report it with
    /// [`Monitor::record_gap`](crate::Monitor::record_gap).
    RolledBack,
}

impl Gap {
    pub(crate) const ALL: [Gap; 4] =
        [Gap::CatchUp, Gap::Expired, Gap::ClusterReplaced, Gap::RolledBack];

    /// Returns the value of the `kind` label in metrics and logs.
    pub fn label(self) -> &'static str {
        match self {
            Gap::CatchUp => "catch_up",
            Gap::Expired => "expired",
            Gap::ClusterReplaced => "cluster_replaced",
            Gap::RolledBack => "rolled_back",
        }
    }

    /// Classifies a rejected resume token. Returns `None` for every other error.
    pub(crate) fn of_error(error: &Error) -> Option<Gap> {
        let Error::Refused(problem) = error else { return None };
        if problem.is(Code::TokenCluster) || problem.is(Code::TokenIncarnation) {
            return Some(Gap::ClusterReplaced);
        }
        (problem.is(Code::TokenTooOld) || problem.is(Code::TokenFuture)).then_some(Gap::Expired)
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Gap::CatchUp => "the log no longer retains some intermediate versions",
            Gap::Expired => "the store no longer retains the changes after the stored position",
            Gap::ClusterReplaced => "the stored position belongs to another cluster",
            Gap::RolledBack => "the destination has lost data that was committed to it",
        })
    }
}

/// How the consumer loop continues after a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapPolicy {
    /// Deliver current state in place of the missing changes: the rows of a catch-up, or otherwise
    /// a complete snapshot that starts with `Event::StateBegin`.
    Resync,
    /// Continue with new changes and deliver no state rows. Suits sinks that react to events.
    Skip,
    /// Return [`Ended::Gap`](crate::Ended::Gap) without committing.
    Stop,
}
