//! The suppression list. As in the embedded file, lookups try both spellings of an address.

use std::collections::{BTreeMap, HashMap};

use super::{Postgres, Session, text};
use crate::database::Result;
use crate::database::suppressions::Suppression;
use crate::users::address::canonical;

impl Postgres {
    pub(crate) async fn suppress(&self, entries: Vec<Suppression>) -> Result<()> {
        let mut session = self.begin().await?;
        add(&mut session, &entries).await?;
        session.commit().await
    }

    pub(crate) async fn suppressions(&self, after: String, max: usize) -> Result<Vec<Suppression>> {
        let sql = "SELECT address, reason FROM suppressions WHERE address > $1
            ORDER BY address LIMIT $2";
        let rows = self.session().await?.query(sql, &[&text(&after), &(max as i64)]).await?;
        Ok(rows.iter().map(|row| Suppression { address: row.get(0), reason: row.get(1) }).collect())
    }

    pub(crate) async fn lift(&self, address: String) -> Result<()> {
        let mut session = self.begin().await?;
        lift(&mut session, &text(&address)).await?;
        session.commit().await
    }

    pub(crate) async fn lift_by_reason(&self, reason: String) -> Result<u64> {
        let mut session = self.begin().await?;
        let sql = "DELETE FROM suppressions WHERE strpos(reason, $1) > 0";
        let lifted = session.execute(sql, &[&text(&reason)]).await?;
        session.commit().await.map(|()| lifted)
    }
}

pub(super) async fn add(session: &mut Session, entries: &[Suppression]) -> Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    // One statement cannot update a row twice.
    let unique: BTreeMap<String, String> =
        entries.iter().map(|one| (text(&canonical(&one.address)), text(&one.reason))).collect();
    let (addresses, reasons): (Vec<_>, Vec<_>) = unique.into_iter().unzip();
    let sql = "INSERT INTO suppressions SELECT * FROM unnest($1::text[], $2::text[])
        ON CONFLICT (address) DO UPDATE SET reason = excluded.reason";
    session.execute(sql, &[&addresses, &reasons]).await.map(drop)
}

pub(super) async fn lift(session: &mut Session, address: &str) -> Result<()> {
    let sql = "DELETE FROM suppressions WHERE address IN ($1, $2)";
    session.execute(sql, &[&address, &canonical(address)]).await.map(drop)
}

/// Returns the reason for each address that is suppressed, in the order of `addresses`.
pub(super) async fn reasons(
    session: &mut Session,
    addresses: &[&str],
) -> Result<Vec<Option<String>>> {
    let keys: Vec<String> =
        addresses.iter().flat_map(|address| [address.to_string(), canonical(address)]).collect();
    let sql = "SELECT address, reason FROM suppressions WHERE address = ANY($1)";
    let rows = session.query(sql, &[&keys]).await?;
    let found: HashMap<&str, &str> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
    let reason = |spellings: &[String]| {
        spellings.iter().find_map(|key| found.get(key.as_str())).map(|reason| reason.to_string())
    };
    Ok(keys.chunks(2).map(reason).collect())
}
