//! The rules that log entries of earlier format levels lack.
//!
//! Nothing proposes such entries any more, but a replica that was stopped behind its peers must
//! still apply them, and produce the same bytes as the release that wrote them. **This table is
//! frozen:** a new level adds a field, and changes no answer for an existing level.
//!
//! An old entry can follow a new one, because a new leader could briefly use an earlier level.
//! Whatever an entry *starts* is therefore kept in the shard's state, and maintained by all later
//! entries.

use platbook_protocol::level::Level;

/// What an entry does beyond the rules of the first level. Current entries do all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Rules {
    pub(super) starts_journal: bool,
    /// Whether every row that the entry writes gets a metadata key.
    pub(in crate::store) adds_row_metadata: bool,
    /// The retention clock also fences rows and keeps stamps credible.
    pub(super) starts_retention_clock: bool,
    pub(super) enters_era: bool,
    pub(super) starts_ledger: bool,
    /// Whether a version that was published out of order is reported.
    pub(super) reports_losers: bool,
    /// Whether the entry starts the shard's times, and screens its messages against them.
    pub(super) screens_future_times: bool,
    pub(super) extends_tenure: bool,
}

impl Rules {
    pub(in crate::store) fn of(level: Level) -> Rules {
        Rules {
            starts_journal: level >= Level::ORDERING_JOURNAL,
            adds_row_metadata: level >= Level::ROW_METADATA,
            starts_retention_clock: level >= Level::FENCED_ROWS,
            enters_era: level >= Level::ERAS,
            starts_ledger: level >= Level::LEDGERS,
            reports_losers: level >= Level::PROVIDER_ORDER,
            screens_future_times: level >= Level::FUTURE_TIMES,
            extends_tenure: level >= Level::AGREEMENT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_keeps_its_first_level() {
        for level in 1..=Level::NEWEST.0 {
            let expected = Rules {
                starts_journal: level >= 3,
                adds_row_metadata: level >= 4,
                starts_retention_clock: level >= 5,
                enters_era: level >= 6,
                starts_ledger: level >= 7,
                reports_losers: level >= 8,
                screens_future_times: level >= 8,
                extends_tenure: level >= 8,
            };
            assert_eq!(Rules::of(Level(level)), expected, "level {level}");
        }
    }
}
