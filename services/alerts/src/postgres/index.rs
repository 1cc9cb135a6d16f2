//! The index of active searches. See [`crate::model::index`].
//!
//! Formats before 4 kept the index in the table `buckets`. Scans read it together with its
//! successors until the leader has [emptied it](super::upgrade).

use std::collections::HashSet;

use tokio_postgres::Row;

use super::{Postgres, Session, digests, signed, unsigned};
use crate::database::Result;
use crate::model::index::{
    Bucket, BucketQuery, IndexEntry, PAGE_ENTRIES, Ranges, index_entries, is_matched_when_due,
};
use crate::model::rule::conditions;
use crate::users::saved::SavedSearch;

impl Postgres {
    pub(crate) async fn occupied(&self, buckets: Vec<Bucket>) -> Result<HashSet<Bucket>> {
        let sql = "SELECT key FROM unnest($1::bigint[]) key, LATERAL (
                SELECT FROM digest_index WHERE bucket = key
                UNION ALL SELECT FROM instant_index WHERE bucket = key
                UNION ALL SELECT FROM buckets WHERE bucket = key LIMIT 1
            ) found";
        let rows = self.session().await?.query(sql, &[&buckets]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    pub(crate) async fn index_page(&self, queries: Vec<BucketQuery>) -> Result<Vec<IndexEntry>> {
        let selected = "bucket = key AND search > after AND min_price <= high AND max_price >= low
            AND min_beds <= beds ORDER BY search LIMIT $5";
        let sql = format!(
            "SELECT found.*
            FROM unnest($1::bigint[], $2::bigint[], $3::integer[], $4::integer[], $6::smallint[])
                WITH ORDINALITY query (key, after, low, high, beds, number),
            LATERAL (
                (SELECT * FROM instant_index WHERE {selected})
                UNION ALL (SELECT *, NULL::text FROM buckets WHERE {selected})
            ) found
            ORDER BY number, search LIMIT $5"
        );
        let buckets: Vec<Bucket> = queries.iter().map(|query| query.bucket).collect();
        let after = signed(queries.iter().map(|query| query.after));
        let low: Vec<i32> = queries.iter().map(|query| query.price.0.into()).collect();
        let high: Vec<i32> = queries.iter().map(|query| query.price.1.into()).collect();
        let beds: Vec<i16> = queries.iter().map(|query| query.beds_max.into()).collect();
        let limit = PAGE_ENTRIES as i64;
        let mut session = self.session().await?;
        let rows = session.query(&sql, &[&buckets, &after, &low, &high, &limit, &beds]).await?;
        let entry = |row: &Row| {
            let price = [2, 3].map(|column| row.get::<_, i32>(column) as u16).into();
            let beds = [4, 5].map(|column| row.get::<_, i16>(column) as u8).into();
            let key = (row.get(0), unsigned(row, 1));
            IndexEntry { key, ranges: Ranges { price, beds }, conditions: row.get(6) }
        };
        Ok(rows.iter().map(entry).collect())
    }
}

/// Indexes a search whose schedule is locked. Returns whether it is active.
pub(super) async fn add(
    session: &mut Session,
    id: i64,
    saved: &SavedSearch,
    now: u64,
) -> Result<bool> {
    let Some((buckets, Ranges { price, beds })) = index_entries(saved) else { return Ok(false) };
    if is_matched_when_due(saved, &buckets) {
        let sql = "INSERT INTO digest_index SELECT unnest($1::bigint[]), $2 ON CONFLICT DO NOTHING";
        session.execute(sql, &[&buckets, &id]).await?;
        digests::open(session, id, saved, now).await?;
    } else {
        // A release before 0.2.0 that edited the search has left its entries behind.
        let sql = "INSERT INTO instant_index SELECT unnest($1::bigint[]), $2, $3, $4, $5, $6, $7
            ON CONFLICT (bucket, search) DO UPDATE
            SET (min_price, max_price, min_beds, max_beds, conditions) = ($3, $4, $5, $6, $7)";
        let [low, high] = [price.0, price.1].map(i32::from);
        let [fewest, most] = [beds.0, beds.1].map(i16::from);
        let conditions = conditions(saved);
        session.execute(sql, &[&buckets, &id, &low, &high, &fewest, &most, &conditions]).await?;
    }
    Ok(true)
}

/// Removes the entries of a search, and ends its digest's period. Returns whether it was active.
pub(super) async fn remove(session: &mut Session, id: i64, saved: &SavedSearch) -> Result<bool> {
    let Some((buckets, _)) = index_entries(saved) else { return Ok(false) };
    let sql = "WITH
        instant AS (DELETE FROM instant_index WHERE bucket = ANY($1) AND search = $2),
        digest AS (DELETE FROM digest_index WHERE bucket = ANY($1) AND search = $2),
        earlier AS (DELETE FROM buckets WHERE bucket = ANY($1) AND search = $2)
        UPDATE digests SET until = nextval('stamps') WHERE search = $2 AND until IS NULL";
    session.execute(sql, &[&buckets, &id]).await.map(|_| true)
}
