//! Recognizes the versions that `forget` has erased, so that they are not stored again.

use platbook_protocol::late::Received;
use platbook_storage::{Erasure, Forgotten};

use super::modified;
use crate::changes::{Op, Reason, Row, digest};
use crate::listing::Interpreter;

/// Returns whether a row from the store is a forgotten version, and must not be stored again.
pub(crate) fn is_forgotten(
    forgotten: &Forgotten,
    row: &Row<'_>,
    interpreter: &Interpreter,
) -> bool {
    let Some(erasure) = forgotten.get(row.id) else { return false };
    // A cluster that was restored without the record has the same body under a new time.
    let is_covered = |body| {
        let message = row.origin.as_ref().map(|origin| &origin.received);
        (row.reason == Reason::State && erasure.digests.contains(&digest(body)))
            || row.effective_at.is_some_and(|sent| sent.0 <= erasure.until)
            || was_modified_by(erasure, message, Some(body), interpreter)
    };
    row.changed_at.0 <= erasure.until || matches!(row.op, Op::Upsert(body) if is_covered(body))
}

/// Returns whether the provider dates a version before an erasure, whenever it has sent it.
pub(crate) fn was_modified_by(
    erasure: &Erasure,
    message: Option<&Received>,
    body: Option<&[u8]>,
    interpreter: &Interpreter,
) -> bool {
    let at = message.and_then(modified).or_else(|| interpreter.modified_at(body?));
    at.is_some_and(|at| at.0 <= erasure.until)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calendar::Calendar;
    use crate::fixtures::row;

    #[test]
    fn erased_versions_are_not_stored_again_but_a_new_listing_is() {
        let mut forgotten = Forgotten::default();
        let mut erasure = Erasure::new("a", 50);
        erasure.digests.insert(digest(b"old"));
        forgotten.add(erasure);
        let interpreter = Interpreter::new(Calendar::default());
        for (id, ms, reason, body, expected) in [
            ("a", 50, Reason::Feed, b"any", true),
            ("a", 90, Reason::State, b"old", true),
            ("a", 90, Reason::State, b"new", false),
            ("a", 90, Reason::Feed, b"old", false),
            ("b", 10, Reason::State, b"old", false),
        ] {
            let changed_at = platbook_protocol::TimeMs(ms);
            let row = Row { op: Op::Upsert(body), changed_at, ..row(id, ms, reason, Some(1)) };
            assert_eq!(
                is_forgotten(&forgotten, &row, &interpreter),
                expected,
                "{id} {ms} {reason:?}"
            );
        }
        // Only its send time dates a numbered version without a modification time.
        let sent = Some(platbook_protocol::TimeMs(50));
        let backlog = Row { effective_at: sent, ..row("a", 90, Reason::Feed, Some(1)) };
        assert!(is_forgotten(&forgotten, &backlog, &interpreter));
        let noon = 1_778_068_800_000;
        forgotten.add(Erasure::new("c", noon));
        for (time, expected) in [("12:00:00", true), ("12:00:01", false)] {
            let body = format!(r#"{{"ModificationTimestamp":"2026-05-06T{time}Z"}}"#);
            let (op, changed_at) =
                (Op::Upsert(body.as_bytes()), platbook_protocol::TimeMs(2 * noon));
            let row = Row { op, changed_at, ..row("c", 1, Reason::Feed, Some(1)) };
            assert_eq!(is_forgotten(&forgotten, &row, &interpreter), expected, "{time}");
        }
    }
}
