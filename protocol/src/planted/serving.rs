//! The deliberate bugs in the choice of leaders and of the routes to them.

use super::chosen;

/// An injectable bug that keeps a shard from serving although most of its replicas work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingBug {
    /// A leader that cannot apply its entries keeps leading.
    StalledLeader,
    /// A read waits for a hung disk until its deadline.
    WaitingRead,
    /// Leadership returns to the preferred node even if it cannot reach a follower.
    CutOffLeader,
    /// A router only connects to a node directly.
    NeverRelayed,
}

impl ServingBug {
    /// Every bug.
    pub const ALL: &[ServingBug] = &[
        ServingBug::StalledLeader,
        ServingBug::WaitingRead,
        ServingBug::CutOffLeader,
        ServingBug::NeverRelayed,
    ];

    /// Returns the value of `PLATBOOK_BUG` that selects this bug.
    pub fn name(self) -> &'static str {
        match self {
            ServingBug::StalledLeader => "stalled-leader",
            ServingBug::WaitingRead => "waiting-read",
            ServingBug::CutOffLeader => "cut-off-leader",
            ServingBug::NeverRelayed => "never-relayed",
        }
    }

    /// Whether this process has the bug.
    #[inline]
    pub fn is_planted_for_test(self) -> bool {
        chosen().is_some_and(|name| name == self.name())
    }
}
