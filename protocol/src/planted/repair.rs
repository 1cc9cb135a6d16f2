//! The deliberate bugs in health and repair.

use super::chosen;

/// An injectable bug in the health checks or the repair of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairBug {
    /// Snapshots are not checked, and a majority of equal replicas condemns the others.
    FalseMajority,
    /// A replica counts as current however far behind it is.
    LagIgnored,
    /// An incoming replica whose disk is lost can only be rebuilt on another node.
    RebuildStuck,
    /// Rows are not compared with their registers after a condemnation.
    RowsUncompared,
}

impl RepairBug {
    /// Every bug.
    pub const ALL: &[RepairBug] = &[
        RepairBug::FalseMajority,
        RepairBug::LagIgnored,
        RepairBug::RebuildStuck,
        RepairBug::RowsUncompared,
    ];

    /// Returns the value of `PLATBOOK_BUG` that selects this bug.
    pub fn name(self) -> &'static str {
        match self {
            RepairBug::FalseMajority => "false-majority",
            RepairBug::LagIgnored => "lag-ignored",
            RepairBug::RebuildStuck => "rebuild-stuck",
            RepairBug::RowsUncompared => "rows-uncompared",
        }
    }

    /// Whether this process has the bug.
    #[inline]
    pub fn is_planted_for_test(self) -> bool {
        chosen().is_some_and(|name| name == self.name())
    }
}
