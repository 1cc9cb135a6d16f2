//! The notifications that await an email.
//!
//! Matching appends to one narrow row per search in `inboxes`, with one statement for a whole step,
//! and reads neither the search nor its schedule. The row therefore starts with the earliest
//! possible due time, and `schedules` applies the search's timing once per email.
//!
//! Earlier releases and migrations queue one row per match in `notifications`. Those rows are read
//! together with the inbox.

use std::collections::{BTreeMap, HashMap};

use super::inbox::{self, Inbox};
use super::{Session, decode, signed, unsigned};
use crate::database::Result;
use crate::database::notifications::{Match, Settled};

/// A longer `recent` is folded into `older`, so that the row stays below the 2 KB at which
/// PostgreSQL moves values out of it. An append then never rewrites more than this.
const RECENT_BYTES_MAX: usize = 1_500;

/// Queues notifications. Their emails are sent no earlier than `due`.
pub(super) async fn add(session: &mut Session, matches: Vec<Match>, due: u64) -> Result<()> {
    if matches.is_empty() {
        return Ok(());
    }
    // The order of the map is the order in which the rows are locked.
    let mut entries: BTreeMap<i64, Vec<u8>> = BTreeMap::new();
    let mut delays: BTreeMap<i64, u64> = BTreeMap::new();
    for one in &matches {
        let search = one.search.cast_signed();
        inbox::push(entries.entry(search).or_default(), &one.listing, &one.notification);
        let delay = delays.entry(search).or_insert(u64::MAX);
        *delay = one.delay_ms().min(*delay);
    }
    let dues = signed(delays.into_values().map(|delay| due + delay));
    let is_long = |bytes: &[u8]| bytes.len() > RECENT_BYTES_MAX;
    let searches: Vec<i64> = entries.keys().copied().collect();
    let short: Vec<&[u8]> =
        entries.values().map(|bytes| if is_long(bytes) { &[][..] } else { &bytes[..] }).collect();
    let sql = "WITH appended AS (
            INSERT INTO inboxes AS stored (due, search, recent)
            SELECT * FROM unnest($1::bigint[], $2::bigint[], $3::bytea[])
            ON CONFLICT (search) DO UPDATE SET recent = stored.recent || excluded.recent, due = CASE
                WHEN stored.is_scheduled THEN stored.due ELSE least(stored.due, excluded.due) END
            RETURNING search, octet_length(recent) AS bytes
        )
        SELECT search FROM appended WHERE bytes > $4";
    let limit = RECENT_BYTES_MAX as i32;
    let rows = session.query(sql, &[&dues, &searches, &short, &limit]).await?;
    entries.retain(|_, bytes| is_long(bytes));
    entries.extend(rows.iter().map(|row| (row.get(0), Vec::new())));
    fold(session, entries).await
}

/// Merges `recent` and further entries into `older`, which bounds the size of locked inboxes.
async fn fold(session: &mut Session, entries: BTreeMap<i64, Vec<u8>>) -> Result<()> {
    const FOLDED_MAX: usize = 256;
    for ids in Vec::from_iter(entries.keys().copied()).chunks(FOLDED_MAX) {
        let mut columns: (Vec<i64>, Vec<i64>, Vec<Vec<u8>>) = Default::default();
        let mut inboxes = HashMap::new();
        read_rows(session, &mut inboxes, READ, ids).await?;
        for (search, mut inbox) in inboxes {
            let search = search.cast_signed();
            inbox.read(&entries[&search])?;
            columns.extend([(search, inbox.overflow.cast_signed(), inbox::encode(&inbox.pending))]);
        }
        // A full inbox mostly counts, and then keeps its stored value.
        let sql = "INSERT INTO inboxes AS stored (search, overflow, older)
            SELECT * FROM unnest($1::bigint[], $2::bigint[], $3::bytea[])
            ON CONFLICT (search) DO UPDATE SET recent = '', overflow = excluded.overflow, older =
                CASE WHEN stored.older = excluded.older THEN stored.older ELSE excluded.older END";
        session.execute(sql, &[&columns.0, &columns.1, &columns.2]).await?;
    }
    Ok(())
}

const READ: &str = "SELECT search, overflow, older, recent FROM inboxes WHERE search = ANY($1)";

/// Returns the notifications of the searches that have any.
pub(super) async fn read(session: &mut Session, ids: &[i64]) -> Result<HashMap<u64, Inbox>> {
    let earlier = "SELECT search, listing, json FROM notifications WHERE search = ANY($1)";
    collect(session, earlier, READ, ids).await
}

/// Like [`read`], but also removes them. The schedules of the searches are locked.
pub(super) async fn take(session: &mut Session, ids: &[i64]) -> Result<HashMap<u64, Inbox>> {
    let earlier =
        "DELETE FROM notifications WHERE search = ANY($1) RETURNING search, listing, json";
    let packed = "DELETE FROM inboxes WHERE search = ANY(ARRAY(
            SELECT search FROM inboxes WHERE search = ANY($1) ORDER BY search FOR UPDATE
        )) RETURNING search, overflow, older, recent";
    collect(session, earlier, packed, ids).await
}

async fn collect(
    session: &mut Session,
    earlier: &str,
    packed: &str,
    ids: &[i64],
) -> Result<HashMap<u64, Inbox>> {
    let mut inboxes: HashMap<u64, Inbox> = HashMap::new();
    for row in session.query(earlier, &[&ids]).await? {
        // The earlier release has applied the limit. Applying it here would depend on the order.
        inboxes.entry(unsigned(&row, 0)).or_default().pending.insert(row.get(1), decode(&row, 2)?);
    }
    read_rows(session, &mut inboxes, packed, ids).await.map(|()| inboxes)
}

async fn read_rows(
    session: &mut Session,
    inboxes: &mut HashMap<u64, Inbox>,
    sql: &str,
    ids: &[i64],
) -> Result<()> {
    for row in session.query(sql, &[&ids]).await? {
        let inbox = inboxes.entry(unsigned(&row, 0)).or_default();
        inbox.overflow += unsigned(&row, 1);
        inbox.read(row.get(2))?;
        inbox.read(row.get(3))?;
    }
    Ok(())
}

/// Puts back what remains after [`take`], ahead of anything that has been queued since.
pub(super) async fn put_back(session: &mut Session, settled: &[Settled]) -> Result<()> {
    let mut columns: (Vec<i64>, Vec<Option<i64>>, Vec<Vec<u8>>) = Default::default();
    for Settled { search, schedule, pending, .. } in settled {
        if !pending.is_empty() {
            let due = schedule.due.map(u64::cast_signed);
            columns.extend([(search.cast_signed(), due, inbox::encode(pending))]);
        }
    }
    if columns.0.is_empty() {
        return Ok(());
    }
    let sql = "INSERT INTO inboxes AS stored (search, due, older, is_scheduled)
        SELECT *, due IS NOT NULL
        FROM unnest($1::bigint[], $2::bigint[], $3::bytea[]) kept (search, due, older)
        ORDER BY search ON CONFLICT (search) DO UPDATE SET older = excluded.older || stored.older";
    session.execute(sql, &[&columns.0, &columns.1, &columns.2]).await.map(drop)
}
