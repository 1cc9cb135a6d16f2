//! Repairs the sequences after a move by logical replication, which copies only the tables.
//!
//! A sequence that has restarted repeats the IDs of searches and emails, and stamps events below
//! the cursors of the digests, which would then omit them.

use super::{Postgres, lock_key};
use crate::database::Result;

/// Compares each sequence with a value that an index provides.
const IS_BEHIND: &str = "SELECT coalesce(
    (SELECT max(id) FROM searches)
        > coalesce(pg_sequence_last_value(pg_get_serial_sequence('searches', 'id')), 0)
    OR (SELECT max(id) FROM outbox)
        > coalesce(pg_sequence_last_value(pg_get_serial_sequence('outbox', 'id')), 0)
    OR (SELECT since FROM digests ORDER BY since_time DESC LIMIT 1)
        > coalesce(pg_sequence_last_value('stamps'), 0),
    false)";

/// Each sequence, and the greatest of its values that is stored. `setval` is not transactional, so
/// the sequence that [`IS_BEHIND`] most reliably detects is repaired last.
const USES: [(&str, &str); 3] = [
    (
        "pg_get_serial_sequence('outbox', 'id')",
        "greatest((SELECT max(id) FROM outbox), (SELECT max(id) FROM deliveries),
            (SELECT max(id) FROM log_entries), (SELECT max(id) FROM log_texts))",
    ),
    (
        "'stamps'",
        "greatest((SELECT max(greatest(since, until)) FROM digests),
            (SELECT max(stamp) FROM histories))",
    ),
    ("pg_get_serial_sequence('searches', 'id')", "(SELECT max(id) FROM searches)"),
];

impl Postgres {
    /// Advances every sequence past its stored values, if any of them is behind.
    pub(super) async fn advance_sequences(&self) -> Result<()> {
        let mut session = self.begin().await?;
        if !session.one(IS_BEHIND, &[]).await?.get::<_, bool>(0) {
            return session.commit().await;
        }
        tracing::warn!("the sequences are behind the tables, as after logical replication; fixing");
        // The greatest values are not indexed.
        session.extend_timeout().await?;
        session.batch("SET LOCAL enable_seqscan = on").await?;
        session.lock(lock_key("sequences", "")).await?;
        for (sequence, greatest) in USES {
            let sql = format!(
                "SELECT setval({sequence}, used) FROM (SELECT {greatest} AS used) stored
                WHERE used > coalesce(pg_sequence_last_value({sequence}), 0)"
            );
            session.query(&sql, &[]).await?;
        }
        session.commit().await
    }
}
