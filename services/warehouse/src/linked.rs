//! Records with which rows the listings of the archives have been compared.
//!
//! A merge sees all rows of an ID, and links its ZIPs in the [ledger](crate::late). A round need
//! therefore compare archived rows only with those that have arrived since. Otherwise every range
//! would read the IDs of the whole archive.

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{Array, RecordBatch};
use platbook_delta::action::{Action, Domain};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::{Revision, TimeMs};
use serde::{Deserialize, Serialize};

use crate::changes::{EFFECTIVE_AT, REASON, Reason};
use crate::import::later;

/// Domain key for [`Linked`].
const KEY: &str = "platbook.archive-linked";

/// What the table had when its first merge began.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Linked {
    /// The time before which it had every row of the store, in milliseconds since 1970.
    until: u64,
    /// The number of imported snapshots.
    snapshots: usize,
}

impl Linked {
    /// The columns that [`Linked::covers`] needs.
    pub(crate) const COLUMNS: [&str; 4] = [REASON, EFFECTIVE_AT, "revision", "shard"];

    /// Returns `None` without an archive, and after a further snapshot, whose rows can be in any
    /// month.
    pub(crate) fn of(changes: &Snapshot) -> Option<Linked> {
        let linked: Linked = serde_json::from_str(changes.domains.get(KEY)?).ok()?;
        (linked.snapshots == later::count(changes)).then_some(linked)
    }

    pub(crate) fn action(until: TimeMs, snapshots: usize) -> Action {
        let linked = Linked { until: until.0, snapshots };
        let configuration = serde_json::to_string(&linked).expect("numbers serialize");
        Action::DomainMetadata(Domain { domain: KEY.to_string(), configuration, removed: false })
    }

    pub(crate) fn until(self) -> TimeMs {
        TimeMs(self.until)
    }

    /// Returns whether a row comes from an archive, or is the deletion that the
    /// [cutover](crate::cutover) has assumed for such a row.
    pub(crate) fn covers(rows: &RecordBatch) -> impl Fn(usize) -> bool {
        let [reasons, times, revisions, shards] = Linked::COLUMNS.map(|name| &rows[name]);
        let reasons = reasons.as_string::<i32>();
        let revisions = revisions.as_primitive::<Int64Type>();
        move |row| match Reason::parse(reasons.value(row)) {
            Reason::Import => times.is_valid(row),
            Reason::Resync => {
                // A snapshot's row has the first revision of its millisecond.
                let ended = Revision(revisions.value(row).max(1) as u64 - 1);
                shards.is_null(row) && ended != Revision::at(ended.time())
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_links_hold_until_a_further_snapshot_is_imported() {
        let mut table = Snapshot::default();
        table.apply(Linked::action(TimeMs(7), 0));
        assert_eq!(table.domains[KEY], r#"{"until":7,"snapshots":0}"#);
        assert_eq!(Linked::of(&table).map(Linked::until), Some(TimeMs(7)));
        table.apply(later::Extent::new(TimeMs(3), "", false).action());
        assert!(Linked::of(&table).is_none());
    }
}
