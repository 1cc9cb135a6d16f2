//! The recent events of each listing, stored once for all digests.
//!
//! Writers take their stamp under a shared lock. A stamp that is taken under the exclusive lock is
//! therefore a horizon: all events before it are committed, and no clock is involved.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::Row;

use super::{Postgres, Session, lock_key, packed};
use crate::database::Result;
use crate::database::digests::PAGE_LISTINGS;
use crate::model::history::{History, Moment, News};
use crate::model::index::Bucket;

/// The time of the oldest event that a digest may need. The margin covers running transactions, the
/// rounding of `written`, and adjustments of the clock.
const NEEDED_FROM: &str = "(SELECT least(min(since_time), now()) - interval '1 day' FROM digests)";

/// Pairs of a bucket and a listing, by column.
type Places = (Vec<Bucket>, Vec<String>);

/// Decodes a listing's ID and its events, which may be NULL.
fn decode(row: &Row) -> Result<(String, History)> {
    let json = row.get::<_, Option<&[u8]>>(1).map(packed::unpack).transpose()?;
    let history = json.map(|json| serde_json::from_slice(&json)).transpose()?;
    Ok((row.get(0), history.unwrap_or_default()))
}

impl Postgres {
    pub(crate) async fn has_digests(&self) -> Result<bool> {
        has_digests(&mut self.session().await?).await
    }

    pub(crate) async fn horizon(&self) -> Result<i64> {
        let mut session = self.begin().await?;
        session.lock(lock_key("stamps", "")).await?;
        let horizon = session.one("SELECT nextval('stamps')", &[]).await?.get(0);
        session.commit().await.map(|()| horizon)
    }

    pub(crate) async fn histories(
        &self,
        bucket: Bucket,
        after: String,
        since: i64,
    ) -> Result<Vec<(String, History)>> {
        let sql = "SELECT listing,
                (SELECT events FROM histories h WHERE h.listing = p.listing AND stamp > $3)
            FROM history_places p WHERE bucket = $1 AND listing > $2 ORDER BY listing LIMIT $4";
        let mut session = self.session().await?;
        let rows = session.query(sql, &[&bucket, &after, &since, &(PAGE_LISTINGS as i64)]).await?;
        rows.iter().map(decode).collect()
    }

    pub(super) async fn prune_histories(&self) -> Result<()> {
        let sql = format!(
            "DELETE FROM histories WHERE listing = ANY(ARRAY(
                SELECT listing FROM histories WHERE written < {NEEDED_FROM}
                ORDER BY written LIMIT 2000 FOR UPDATE SKIP LOCKED
            )) RETURNING listing, events"
        );
        loop {
            let mut session = self.begin().await?;
            let rows = session.query(&sql, &[]).await?;
            let mut places = Places::default();
            for row in &rows {
                let (listing, history) = decode(row)?;
                places.extend(history.buckets.into_iter().map(|key| (key, listing.clone())));
            }
            let sql = "DELETE FROM history_places WHERE ctid = ANY(ARRAY(
                SELECT (SELECT ctid FROM history_places WHERE bucket = key AND listing = id)
                FROM unnest($1::bigint[], $2::text[]) place (key, id)
            ))";
            session.execute(sql, &[&places.0, &places.1]).await?;
            session.commit().await?;
            if rows.is_empty() {
                return Ok(());
            }
        }
    }
}

/// Stores the events if there are digests, any of which can gain their places before it is due.
/// This must end the transaction's work, because it delays the next horizon.
pub(super) async fn add(session: &mut Session, mut news: Vec<News>) -> Result<()> {
    news.retain(|one| !one.buckets.is_empty());
    if news.is_empty() || !has_digests(session).await? {
        return Ok(());
    }
    let mut histories = lock(session, news.iter().map(|one| &*one.listing).collect()).await?;
    session.execute("SELECT pg_advisory_xact_lock_shared($1)", &[&lock_key("stamps", "")]).await?;
    let sql = format!(
        "SELECT nextval('stamps'), extract(epoch FROM now())::bigint,
            extract(epoch FROM {NEEDED_FROM})::bigint"
    );
    let row = session.one(&sql, &[]).await?;
    let [stamp, written, needed_from] = [0, 1, 2].map(|column| row.get::<_, i64>(column));
    let mut places = Places::default();
    for one in news {
        let listing = one.listing.clone();
        let history = histories.entry(listing.clone()).or_default();
        let buckets = history.add(one, Moment { stamp, written, needed_from });
        places.extend(buckets.into_iter().map(|bucket| (bucket, listing.clone())));
    }
    let mut compressor = packed::compressor()?;
    let values = histories.values().map(|one| Ok(compressor.compress(&serde_json::to_vec(one)?)?));
    let values = values.collect::<Result<Vec<_>>>()?;
    let sql = "WITH places AS (
            INSERT INTO history_places SELECT * FROM unnest($4::bigint[], $5::text[])
            ON CONFLICT DO NOTHING
        )
        INSERT INTO histories (stamp, listing, events)
        SELECT $1, * FROM unnest($2::text[], $3::bytea[]) ON CONFLICT (listing) DO UPDATE
        SET stamp = excluded.stamp, written = excluded.written, events = excluded.events";
    let ids: Vec<&String> = histories.keys().collect();
    session.execute(sql, &[&stamp, &ids, &values, &places.0, &places.1]).await.map(drop)
}

async fn has_digests(session: &mut Session) -> Result<bool> {
    let sql = "SELECT FROM digest_index ORDER BY bucket LIMIT 1";
    Ok(session.execute(sql, &[]).await? > 0)
}

/// Locks histories in order, whether or not they exist, and reads them.
async fn lock(session: &mut Session, ids: BTreeSet<&str>) -> Result<BTreeMap<String, History>> {
    let ids = Vec::from_iter(ids);
    let sql = "INSERT INTO histories (listing) SELECT unnest($1::text[])
        ON CONFLICT (listing) DO UPDATE SET stamp = 0 WHERE false";
    session.execute(sql, &[&ids]).await?;
    let sql = "SELECT listing, events FROM histories WHERE listing = ANY($1)";
    session.query(sql, &[&ids]).await?.iter().map(decode).collect()
}
