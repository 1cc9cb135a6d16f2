//! Upgrades the schema from an earlier format, and converts what that format has left.
//!
//! Every step is idempotent and holds its locks briefly. The format is raised last, so an
//! interrupted upgrade is repeated at the next start.

use super::{Postgres, Session, decode, digests, index, lock_key, schedules, searches};
use crate::database::Result;
use crate::database::transitions::{BATCH, CURSOR};
use crate::model::index::{Bucket, Ranges, index_entries};
use crate::users::saved::{Frequency, SavedSearch};

/// The range of search IDs that one transaction examines.
const BATCH_IDS: i64 = 5_000;

impl Postgres {
    /// Raises the schema from the format `found` to the current one.
    pub(super) async fn upgrade_from(&self, found: u32) -> Result<()> {
        if found < 2 {
            self.upgrade_to_2().await?;
        }
        for (format, sql) in [(3, include_str!("entries.sql")), (4, include_str!("shared.sql"))] {
            let mut session = self.begin().await?;
            session.lock(lock_key("schema", "")).await?;
            if session.metadata::<u32>("format").await? < Some(format) {
                tracing::info!("upgrading the schema platbook_alerts to format {format}");
                session.batch(sql).await?;
            }
            session.commit().await?;
        }
        for (format, sql) in [(5, include_str!("inboxes.sql")), (6, include_str!("format_6.sql"))] {
            if found < format {
                self.upgrade_in_steps(format, sql).await?;
            }
        }
        Ok(())
    }

    /// Runs each paragraph of `sql` in a transaction of its own.
    async fn upgrade_in_steps(&self, format: u32, sql: &str) -> Result<()> {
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

    async fn upgrade_to_2(&self) -> Result<()> {
        tracing::info!("upgrading the schema platbook_alerts to format 2");
        let sql = "ALTER TABLE schedules ADD COLUMN IF NOT EXISTS homes text NOT NULL DEFAULT '[]'";
        self.session().await?.batch(sql).await?;
        let sql = "SELECT coalesce(max(id), 0) FROM searches";
        let last: i64 = self.session().await?.one(sql, &[]).await?.get(0);
        // A city with accents now has another bucket. The entry in its old bucket is never read,
        // and disappears when the leader empties the table.
        for first in (0..=last).step_by(BATCH_IDS as usize) {
            let mut session = self.begin().await?;
            let sql = "SELECT id, json FROM searches
                WHERE id >= $1 AND id < $2 AND octet_length(json) > length(json) FOR SHARE";
            for row in session.query(sql, &[&first, &(first + BATCH_IDS)]).await? {
                add_to_buckets(&mut session, row.get(0), &decode(&row, 1)?).await?;
            }
            session.commit().await?;
        }
        let sql = "UPDATE metadata SET json = '2' WHERE key = 'format' AND json = '1'";
        self.session().await?.batch(sql).await
    }

    /// Moves all searches out of `buckets`, a few per transaction.
    pub(crate) async fn upgrade_index(&self) -> Result<()> {
        let mut bucket: Bucket = 0;
        let mut moved = 0_u64;
        loop {
            let mut session = self.begin_as_leader().await?;
            let sql = "SELECT bucket, search FROM buckets
                WHERE bucket = (SELECT min(bucket) FROM buckets WHERE bucket >= $1) LIMIT 100";
            let rows = session.query(sql, &[&bucket]).await?;
            let Some(first) = rows.first() else {
                if moved > 0 {
                    tracing::info!(moved, "finished moving searches to the new index");
                }
                return session.commit().await;
            };
            bucket = first.get(0);
            let ids: Vec<i64> = rows.iter().map(|row| row.get(1)).collect();
            schedules::lock(&mut session, &ids).await?;
            // Format 1 has left entries that no search accounts for.
            let sql = "DELETE FROM buckets WHERE bucket = $1 AND search = ANY($2)";
            session.execute(sql, &[&bucket, &ids]).await?;
            for (id, saved) in searches::load(&mut session, &ids).await? {
                index::remove(&mut session, id.cast_signed(), &saved).await?;
                if saved.when == Frequency::Instant {
                    // An earlier release may have changed it from a digest that has matches.
                    digests::reschedule(&mut session, id.cast_signed(), &saved, self.now()).await?;
                }
                index::add(&mut session, id.cast_signed(), &saved, self.now()).await?;
                moved += 1;
            }
            session.commit().await?;
        }
    }
}

async fn add_to_buckets(session: &mut Session, id: i64, saved: &SavedSearch) -> Result<()> {
    let Some((buckets, Ranges { price, beds })) = index_entries(saved) else { return Ok(()) };
    let sql = "INSERT INTO buckets SELECT unnest($1::bigint[]), $2, $3, $4, $5, $6
        ON CONFLICT DO NOTHING";
    let price = [price.0, price.1].map(i32::from);
    let beds = [beds.0, beds.1].map(i16::from);
    session.execute(sql, &[&buckets, &id, &price[0], &price[1], &beds[0], &beds[1]]).await.map(drop)
}

/// Takes over the unfinished batch of a format before 4 or of a migrated file.
pub(super) async fn adopt_batch(session: &mut Session) -> Result<()> {
    let sql = "WITH
        cursor AS (DELETE FROM metadata WHERE key = $2 RETURNING json),
        batch AS (DELETE FROM metadata WHERE key = $3 RETURNING json)
        INSERT INTO evaluations (id, cursor, json) SELECT $1, * FROM cursor, batch";
    session.execute(sql, &[&rand::random::<i64>(), &CURSOR, &BATCH]).await.map(drop)
}
