//! Lets a replica find out by itself whether it still holds what it has applied.
//!
//! Checksums cannot reveal keys that have vanished or returned to an older value. From format level
//! 7, applying therefore maintains a [`ledger`]: a count and an additive hash of the registers, row
//! metadata, quarantine and suspects, or of the system shard's records. Rows must match their
//! metadata and their ZIP's totals. A ZIP also has a *witness* outside the slot ranges, because its
//! totals would vanish together with its rows.
//!
//! [`audit`] compares keys with the ledger as they pass. [`cursor`] does so for scans, and
//! [`check`] for a whole replica. A contradiction fails the read and raises a [`doubt`], on which
//! the node acts. [`condemned`] keeps the evidence.
//!
//! # Invariants
//!
//! - The ledger is written in the batch that it describes, and does not depend on batch boundaries.
//! - Keys are only compared with a ledger from the same snapshot.
//! - Damage to counted keys stays visible: no write, split or snapshot recomputes their tally.

pub(super) mod audit;
pub(super) mod check;
pub(super) mod condemned;
pub(super) mod cursor;
pub(super) mod doubt;
pub(super) mod ledger;

use platbook_protocol::planted::repair::RepairBug;

use super::layout::LayoutError;

/// Fails with the contradiction `what` unless `holds`.
pub(super) fn require(holds: bool, what: &'static str) -> Result<(), LayoutError> {
    if holds || RepairBug::FalseMajority.is_planted_for_test() {
        return Ok(());
    }
    Err(LayoutError::Contradiction { what })
}

pub(super) const KEYS_DIFFER: &str = "its keys do not have the recorded count and hash";
pub(super) const ZIP_LOST: &str = "a ZIP has vanished";
pub(super) const ZIP_DIFFERS: &str = "a ZIP's rows do not match its totals";
const ROWS_DIFFER: &str = "its rows do not match their metadata";
const LEDGER_LOST: &str = "the record of its contents is incomplete";
