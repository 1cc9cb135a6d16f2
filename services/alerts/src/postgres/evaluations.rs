//! Batches of transitions that a replica is comparing with the searches.
//!
//! Each step replaces the batch's cursor and fails unless it finds the previous one, so no search
//! is notified twice, whichever replicas hold the claim.

use anyhow::anyhow;
use tokio_postgres::Row;

use super::{Postgres, decode, histories, notifications, signed};
use crate::database::replicas::CLAIM_SECONDS;
use crate::database::transitions::{DUE_MAX, Evaluation, Limits, Step};
use crate::database::{Result, StateError};
use crate::model::profile::Profile;
use crate::model::slip;
use crate::model::transition::Transition;

impl Postgres {
    pub(crate) async fn next_evaluation(
        &self,
        now: u64,
        resolved: u64,
    ) -> Result<Option<Evaluation>> {
        let mut session = self.begin().await?;
        let seconds = f64::from(CLAIM_SECONDS);
        let sql = "UPDATE evaluations
            SET owner = $1, claimed_until = now() + make_interval(secs => $2)
            WHERE id = (
                SELECT id FROM evaluations WHERE owner = $1 OR claimed_until < now()
                LIMIT 1 FOR UPDATE SKIP LOCKED
            )
            RETURNING id, json, cursor";
        if let Some(row) = session.optional(sql, &[&self.owner, &seconds]).await? {
            let found =
                Evaluation { id: row.get(0), batch: decode(&row, 1)?, at: decode(&row, 2)? };
            return session.commit().await.map(|()| Some(found));
        }
        // A transition is left to the member that queued it for as long as that one has a shard.
        // `Limits` explains the exceptions for future times.
        let sql = "DELETE FROM transitions WHERE ctid = ANY(ARRAY(
                SELECT ctid FROM transitions WHERE due <= $1 AND (at <= $2 OR at > $5 AND due <= $2)
                    AND (owner = ANY(ARRAY(SELECT owner FROM positions WHERE owner <> $3)))
                        IS NOT TRUE
                ORDER BY due LIMIT $4 FOR UPDATE SKIP LOCKED
            ) || ARRAY(
                SELECT ctid FROM transitions WHERE due > $6
                ORDER BY due LIMIT $4 FOR UPDATE SKIP LOCKED
            ))
            RETURNING listing, json, more";
        let Limits { at_max, due_max, .. } = Limits::at(now, resolved);
        let times = signed([now, resolved, at_max, due_max]);
        let max = DUE_MAX as i64;
        let rows = session
            .query(sql, &[&times[0], &times[1], &self.owner, &max, &times[2], &times[3]])
            .await?;
        if rows.is_empty() {
            return session.commit().await.map(|()| None);
        }
        let mut batch: Vec<_> = rows.iter().map(transition).collect::<Result<_>>()?;
        for (listing, transition) in &mut batch {
            if let Some((due, held)) = slip::hold(transition, now) {
                let sql = "INSERT INTO transitions (owner, due, listing, at, json)
                    VALUES ($1, $2, $3, 0, $4)";
                let json = serde_json::to_string(&held)?;
                session.execute(sql, &[&self.owner, &signed([due])[0], &*listing, &json]).await?;
            }
        }
        let id = rand::random::<i64>();
        let sql = "INSERT INTO evaluations
            VALUES ($1, $2, now() + make_interval(secs => $3), 'null', $4)";
        session
            .execute(sql, &[&id, &self.owner, &seconds, &serde_json::to_string(&batch)?])
            .await?;
        session.commit().await.map(|()| Some(Evaluation { id, batch, at: None }))
    }

    pub(crate) async fn settled_profiles(&self, ids: Vec<String>) -> Result<Vec<Option<Profile>>> {
        let sql = "SELECT id, json, more, (SELECT profile FROM profiles WHERE listing = id)
            FROM unnest($1::text[]) WITH ORDINALITY wanted (id, n)
            LEFT JOIN transitions ON listing = id ORDER BY n";
        let rows = self.session().await?.query(sql, &[&ids]).await?;
        let settled = |row: &Row| {
            Ok(match row.get::<_, Option<&str>>(1) {
                Some(_) => transition(row)?.1.previous_profile(),
                None => row.get::<_, Option<String>>(3).map(Profile),
            })
        };
        rows.iter().map(settled).collect()
    }

    pub(crate) async fn notify(&self, evaluation: &Evaluation, step: Step) -> Result<()> {
        let mut session = self.begin().await?;
        let sql = "UPDATE evaluations
            SET cursor = $3, claimed_until = now() + make_interval(secs => $4)
            WHERE id = $1 AND cursor = $2";
        let [from, to] = [serde_json::to_string(&evaluation.at)?, serde_json::to_string(&step.to)?];
        let seconds = f64::from(CLAIM_SECONDS);
        if session.execute(sql, &[&evaluation.id, &from, &to, &seconds]).await? == 0 {
            return Err(StateError::Unavailable(anyhow!("another replica has taken over a batch")));
        }
        if step.to.is_none() {
            session.execute("DELETE FROM evaluations WHERE id = $1", &[&evaluation.id]).await?;
        }
        notifications::add(&mut session, step.matches, step.due).await?;
        histories::add(&mut session, step.news).await?;
        session.commit().await
    }
}

/// Decodes the columns `listing`, `json` and `more` of `transitions`.
pub(super) fn transition(row: &Row) -> Result<(String, Transition)> {
    let mut transition: Transition = decode(row, 1)?;
    let more = row.get::<_, Option<&str>>(2).unwrap_or_default();
    for other in serde_json::Deserializer::from_str(more).into_iter() {
        transition.merge(other?);
    }
    Ok((row.get(0), transition))
}
