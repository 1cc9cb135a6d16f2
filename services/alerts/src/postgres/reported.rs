//! The prices at which searches have reported opportunities.

use std::collections::BTreeMap;

use super::{Postgres, Session, signed};
use crate::database::Result;
use crate::database::notifications::REPORTED_MAX;
use crate::database::outbox::Receipt;

impl Postgres {
    pub(crate) async fn reported(&self, pairs: Vec<(u64, String)>) -> Result<Vec<Option<u64>>> {
        let sql = "SELECT (SELECT price FROM reported WHERE search = s AND listing = l)
            FROM unnest($1::bigint[], $2::text[]) WITH ORDINALITY pair (s, l, n) ORDER BY n";
        let searches = signed(pairs.iter().map(|(search, _)| *search));
        let listings: Vec<&String> = pairs.iter().map(|(_, listing)| listing).collect();
        let rows = self.session().await?.query(sql, &[&searches, &listings]).await?;
        Ok(rows.iter().map(|row| row.get::<_, Option<i64>>(0).map(i64::cast_unsigned)).collect())
    }
}

/// Remembers the opportunities of emails, and forgets the oldest beyond [`REPORTED_MAX`].
pub(super) async fn add(session: &mut Session, receipts: &[&Receipt], now: u64) -> Result<()> {
    // One statement cannot update a row twice.
    let mut unique = BTreeMap::new();
    for Receipt { search, opportunities, .. } in receipts {
        unique.extend(opportunities.iter().map(|(id, price)| ((search.cast_signed(), id), *price)));
    }
    let (mut searches, listings): (Vec<i64>, Vec<&String>) = unique.keys().copied().unzip();
    let prices = signed(unique.into_values());
    if searches.is_empty() {
        return Ok(());
    }
    let sql = "INSERT INTO reported (at, search, listing, price)
        SELECT $1, * FROM unnest($2::bigint[], $3::text[], $4::bigint[])
        ON CONFLICT (search, listing) DO UPDATE SET price = excluded.price, at = excluded.at";
    session.execute(sql, &[&now.cast_signed(), &searches, &listings, &prices]).await?;
    searches.dedup();
    let sql = "DELETE FROM reported WHERE ctid = ANY(ARRAY(
        SELECT oldest.place FROM unnest($1::bigint[]) id, LATERAL (
            SELECT ctid AS place FROM reported WHERE search = id
            ORDER BY at DESC NULLS LAST OFFSET $2
        ) oldest
    ))";
    session.execute(sql, &[&searches, &(REPORTED_MAX as i64)]).await.map(drop)
}
