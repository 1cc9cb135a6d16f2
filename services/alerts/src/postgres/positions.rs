//! The stream's position while it is divided by shard.
//!
//! The group says which shards a member should take, but these rows decide who may commit. A member
//! keeps a shard until another takes it, and any member takes one that has stopped advancing. A
//! wrong or missing assignment therefore affects only the balance.
//!
//! A position keeps the era that its token names, so the store refuses it after its disks were
//! rewound. A row has its token without the era in `token`, and with it in `marked`.

use anyhow::anyhow;
use platbook_client::{ShardId, Token};
use platbook_protocol::correction::CORRECTION_MS;
use platbook_protocol::history::marks::{Marks, marks_of, with_marks};
use platbook_protocol::token;
use platbook_runtime::decode_token;
use tokio_postgres::Row;

use super::{Postgres, Session, unsigned};
use crate::database::profiles::{self, Baseline};
use crate::database::replicas::Share;
use crate::database::transitions::{Due, Update};
use crate::database::{POSITION, Position, Result, StateError};
use crate::model::profile;

/// The rows that a member with the assignment `$2` may take.
const TAKEABLE: &str = "(shard = ANY($2) OR seen < now() - interval '10 seconds')";

fn invalid() -> StateError {
    StateError::Unavailable(anyhow!("a stream position is invalid"))
}

fn numbers(shards: &[ShardId]) -> Vec<i64> {
    shards.iter().map(|shard| shard.0.into()).collect()
}

/// The rows for a token, by column.
#[derive(Default)]
struct Parts {
    shards: Vec<i64>,
    plain: Vec<String>,
    marked: Vec<String>,
}

fn split(token: &Token) -> Result<Parts> {
    let mut whole = decode_token(token).ok_or_else(invalid)?;
    let marks = marks_of(token.as_str()).map_err(|_| invalid())?;
    let mut parts = Parts::default();
    for (shard, position) in std::mem::take(&mut whole.shards) {
        let part = token::Token { shards: [(shard, position)].into(), ..whole };
        let plain = part.encode().map_err(|_| invalid())?;
        let mark: Marks = marks.get(&shard).map(|era| (shard, *era)).into_iter().collect();
        parts.shards.push(shard.0.into());
        parts.marked.push(with_marks(plain.clone(), &mark));
        parts.plain.push(plain);
    }
    Ok(parts)
}

/// Returns the token of a row, with its era unless a release before 0.3.0 has moved it since.
fn choose<'a>(plain: &'a str, marked: Option<&'a str>) -> &'a str {
    marked.filter(|marked| marked.split('.').next() == Some(plain)).unwrap_or(plain)
}

/// Reads the columns `token` and `marked`.
fn tokens(rows: &[Row]) -> Vec<&str> {
    rows.iter().map(|row| choose(row.get(0), row.get(1))).collect()
}

/// Joins at least one token.
fn join(parts: &[&str]) -> Result<(Vec<ShardId>, String)> {
    let decode = |text: &str| token::Token::decode(text).map_err(|_| invalid());
    let mut whole = decode(parts[0])?;
    let mut marks = Marks::new();
    for text in parts {
        let part = decode(text)?;
        // The router adds the shards that were split off after this epoch.
        whole.epoch = whole.epoch.min(part.epoch);
        whole.shards.extend(part.shards);
        marks.extend(marks_of(text).map_err(|_| invalid())?);
    }
    if whole.encode().is_err() {
        // The cursors of several catch-ups do not fit. Repeating their rows is harmless.
        whole.shards.values_mut().for_each(|position| position.move_to(&[]));
    }
    let plain = whole.encode().map_err(|_| invalid())?;
    Ok((whole.shards.keys().copied().collect(), with_marks(plain, &marks)))
}

impl Postgres {
    pub(crate) async fn group_name(&self) -> Result<Option<String>> {
        Ok(self.session().await?.one("SELECT name FROM deployment", &[]).await?.get(0))
    }

    pub(crate) async fn divide(&self, committed: &Token, resolved: u64) -> Result<()> {
        let Parts { shards, plain, marked } = split(committed)?;
        let mut session = self.begin_stream().await?;
        let sql = "INSERT INTO positions (shard, token, marked, resolved)
            SELECT *, $4 FROM unnest($1::bigint[], $2::text[], $3::text[])";
        session.execute(sql, &[&shards, &plain, &marked, &resolved.cast_signed()]).await?;
        session.commit().await
    }

    pub(crate) async fn unite(&self) -> Result<()> {
        let mut session = self.begin().await?;
        unite(&mut session).await?;
        session.commit().await
    }

    pub(crate) async fn divided_progress(&self) -> Result<Option<u64>> {
        let row = self.session().await?.one("SELECT min(resolved) FROM positions", &[]).await?;
        Ok(row.get::<_, Option<i64>>(0).map(i64::cast_unsigned))
    }

    pub(crate) async fn can_take_more(&self, assigned: &[ShardId]) -> Result<bool> {
        let sql = format!("SELECT FROM positions WHERE owner IS DISTINCT FROM $1 AND {TAKEABLE}");
        Ok(self.session().await?.execute(&sql, &[&self.owner, &numbers(assigned)]).await? > 0)
    }

    pub(crate) async fn take_share(&self, assigned: &[ShardId]) -> Result<Option<Share>> {
        let mut session = self.begin().await?;
        let baseline: Baseline = session.metadata(profiles::KEY).await?.unwrap_or_default();
        // Profiles from two field mappings would differ without any change to the listing.
        let is_compatible = baseline.fingerprint == profile::fingerprint();
        let sql = format!(
            "UPDATE positions SET owner = $1, version = $3, seen = now() WHERE shard = ANY(ARRAY(
                SELECT shard FROM positions WHERE $4 AND (owner = $1 OR {TAKEABLE})
                ORDER BY shard FOR UPDATE
            )) RETURNING token, marked"
        );
        let version = rand::random::<i64>();
        let assigned = numbers(assigned);
        let rows = session.query(&sql, &[&self.owner, &assigned, &version, &is_compatible]).await?;
        session.commit().await?;
        if rows.is_empty() {
            return Ok(None);
        }
        let (shards, start) = join(&tokens(&rows))?;
        Ok(Some(Share { shards, start: start.into(), version }))
    }

    pub(crate) async fn commit_share(
        &self,
        share: &mut Share,
        changes: Vec<Update>,
        due: Due,
        token: &Token,
        resolved: u64,
    ) -> Result<Option<u64>> {
        let Parts { shards, plain, marked } = split(token)?;
        let mut session = self.begin().await?;
        let sql = "SELECT FROM positions WHERE version = $1 ORDER BY shard FOR UPDATE";
        if session.execute(sql, &[&share.version]).await? != shards.len() as u64 {
            return session.commit().await.map(|()| None);
        }
        self.store_changes(&mut session, changes, due).await?;
        share.version = rand::random();
        let sql = "UPDATE positions SET token = ($2::text[])[array_position($1::bigint[], shard)],
                marked = ($6::text[])[array_position($1::bigint[], shard)],
                version = $3, seen = clock_timestamp(), resolved = CASE
                    WHEN $4::bigint > 0 AND resolved > $4 + $5::bigint THEN $4
                    ELSE greatest(resolved, $4) END
            WHERE shard = ANY($1::bigint[])";
        // The stored time falls only with a correction of the store's clock.
        let [resolved, fall] = [resolved, CORRECTION_MS].map(u64::cast_signed);
        session.execute(sql, &[&shards, &plain, &share.version, &resolved, &fall, &marked]).await?;
        let row = session.one("SELECT min(resolved) FROM positions", &[]).await?;
        session.commit().await.map(|()| Some(unsigned(&row, 0)))
    }
}

pub(super) async fn unite(session: &mut Session) -> Result<()> {
    let rows =
        session.query("SELECT token, marked FROM positions ORDER BY shard FOR UPDATE", &[]).await?;
    if rows.is_empty() {
        return Ok(());
    }
    let position = Position { token: Some(join(&tokens(&rows))?.1) };
    session.set_metadata(POSITION, Some(&serde_json::to_string(&position)?)).await?;
    session.batch("DELETE FROM positions").await
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Seq;
    use platbook_protocol::history::Era;
    use platbook_protocol::map::ClusterId;

    use super::*;

    fn plain(seq: u64) -> String {
        let shards = [1, 2, 3].map(|id| (ShardId(id), token::Position::Follow { seq: Seq(seq) }));
        let token =
            token::Token { cluster: ClusterId(7), incarnation: 1, epoch: 1, shards: shards.into() };
        token.encode().unwrap()
    }

    #[test]
    fn a_position_keeps_its_era_until_an_earlier_release_moves_it() {
        let whole = with_marks(plain(4), &[(ShardId(1), Era(8)), (ShardId(3), Era(9))].into());
        let stored = split(&whole.clone().into()).unwrap();
        let rejoin = |plain: &[String]| {
            let parts =
                plain.iter().zip(&stored.marked).map(|(it, marked)| choose(it, Some(marked)));
            join(&Vec::from_iter(parts)).unwrap().1
        };
        assert!(stored.plain.iter().all(|token| !token.contains('.')));
        assert_eq!(rejoin(&stored.plain), whole);
        // The old era may have ended before the new position, which would look like a rewind.
        assert_eq!(rejoin(&split(&plain(5).into()).unwrap().plain), plain(5));
    }
}
