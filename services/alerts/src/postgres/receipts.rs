//! Applies the receipts of finished alerts to their searches.

use std::collections::{BTreeMap, BTreeSet};

use super::{Session, decode, notifications, schedules, signed, unsigned};
use crate::comps::RETRY_DELAY_MS;
use crate::database::Result;
use crate::database::outbox::{Finished, Receipt};
use crate::database::recent_homes::RecentHomes;
use crate::model::schedule;

/// The times of the recent emails of some searches, and their recent homes.
pub(super) struct Locked(BTreeMap<u64, (Vec<u64>, RecentHomes)>);

/// Decodes the columns `shown` and `homes` of a schedule.
pub(super) fn homes(packed: Option<&[u8]>, earlier: &str) -> Result<RecentHomes> {
    let mut homes = packed.map(RecentHomes::decode).transpose()?.unwrap_or_default();
    homes.append(RecentHomes::decode(earlier.as_bytes())?);
    Ok(homes)
}

/// Locks the schedules of the searches. This must precede any change to their emails, because an
/// edit of a search takes its locks in that order.
pub(super) async fn lock(session: &mut Session, finished: &[Finished]) -> Result<Locked> {
    let ids = signed(finished.iter().flat_map(|one| &one.receipt).map(|it| it.search));
    let mut found = BTreeMap::new();
    if !ids.is_empty() {
        let sql = "SELECT search, sent, shown, homes FROM schedules WHERE search = ANY($1)
            ORDER BY search FOR UPDATE";
        for row in session.query(sql, &[&ids]).await? {
            found.insert(unsigned(&row, 0), (decode(&row, 1)?, homes(row.get(2), row.get(3))?));
        }
    }
    Ok(Locked(found))
}

/// Applies the receipts of the emails that this transaction has removed from the outbox.
pub(super) async fn apply(
    session: &mut Session,
    Locked(mut searches): Locked,
    mut receipts: Vec<&Receipt>,
    now: u64,
) -> Result<()> {
    receipts.retain(|it| searches.contains_key(&it.search));
    if receipts.is_empty() {
        return Ok(());
    }
    let mut changed = BTreeSet::new();
    for receipt in receipts.iter().filter(|it| it.was_sent()) {
        let (sent, homes) = searches.entry(receipt.search).or_default();
        schedule::record(sent, now);
        receipt.mentions.iter().for_each(|mention| homes.add(*mention));
        changed.insert(receipt.search);
    }
    let mut columns: (Vec<i64>, Vec<String>, Vec<Vec<u8>>) = Default::default();
    for search in changed {
        let (sent, homes) = &searches[&search];
        columns.extend([(search.cast_signed(), serde_json::to_string(sent)?, homes.encode())]);
    }
    // The next claim of a released inbox applies the search's timing, with this email counted.
    let sql = "WITH released AS (
            UPDATE inboxes SET due = $5, is_scheduled = false WHERE search = ANY(ARRAY(
                SELECT search FROM inboxes WHERE search = ANY($4) AND is_scheduled
                ORDER BY search FOR UPDATE
            ))
        )
        INSERT INTO schedules (search, sent, shown)
        SELECT * FROM unnest($1::bigint[], $2::text[], $3::bytea[]) ON CONFLICT (search)
        DO UPDATE SET sent = excluded.sent, shown = excluded.shown, homes = '[]'";
    let instant = signed(receipts.iter().filter(|it| it.is_instant).map(|it| it.search));
    let time = now.cast_signed();
    session.execute(sql, &[&columns.0, &columns.1, &columns.2, &instant, &time]).await?;
    schedules::add_reported(session, &receipts, now).await?;
    let deferred = receipts.iter().flat_map(|it| it.deferred_matches()).collect();
    notifications::add(session, deferred, now + RETRY_DELAY_MS).await
}
