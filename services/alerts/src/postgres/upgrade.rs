//! Upgrades the schema while other replicas keep running.
//!
//! Every step is idempotent and holds its locks briefly. The format is raised last, so an
//! interrupted upgrade is repeated at the next start.

use super::{Postgres, decode, index, lock_key};
use crate::database::Result;

/// The range of search IDs that one transaction examines.
const BATCH_IDS: i64 = 5_000;

impl Postgres {
    /// Runs each paragraph of `sql` in a transaction of its own.
    pub(super) async fn upgrade_in_steps(&self, format: u32, sql: &str) -> Result<()> {
        tracing::info!("upgrading the schema platbook_alerts to format {format}");
        for step in sql.split("\n\n") {
            let mut session = self.begin().await?;
            session.lock(lock_key("schema", "")).await?;
            if session.metadata::<u32>("format").await? < Some(format) {
                // The other replicas would queue behind a step that waits for a backup.
                session.batch("SET LOCAL lock_timeout = '200ms'").await?;
                session.batch(step).await?;
            }
            session.commit().await?;
        }
        Ok(())
    }

    pub(super) async fn upgrade_to_2(&self) -> Result<()> {
        tracing::info!("upgrading the schema platbook_alerts to format 2");
        let sql = "ALTER TABLE schedules ADD COLUMN IF NOT EXISTS homes text NOT NULL DEFAULT '[]'";
        self.session().await?.batch(sql).await?;
        let sql = "SELECT coalesce(max(id), 0) FROM searches";
        let last: i64 = self.session().await?.one(sql, &[]).await?.get(0);
        // A city with accents now has another bucket. The entry in its old bucket stays for the
        // replicas of the earlier release; new ones never read it.
        for first in (0..=last).step_by(BATCH_IDS as usize) {
            let mut session = self.begin().await?;
            let sql = "SELECT id, json FROM searches
                WHERE id >= $1 AND id < $2 AND octet_length(json) > length(json) FOR SHARE";
            for row in session.query(sql, &[&first, &(first + BATCH_IDS)]).await? {
                index::add_to_buckets(&mut session, row.get(0), &decode(&row, 1)?).await?;
            }
            session.commit().await?;
        }
        let sql = "UPDATE metadata SET json = '2' WHERE key = 'format' AND json = '1'";
        self.session().await?.batch(sql).await
    }
}
