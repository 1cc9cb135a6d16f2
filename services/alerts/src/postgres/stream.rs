//! The undivided stream position, the profiles and the queue of transitions.
//!
//! The consumer continues from a position that it holds in memory. That is wrong if a failover
//! lost its last commits, or if a commit that was reported as failed takes effect later. Each of
//! its transactions therefore replaces a version number, and fails unless it finds the previous
//! one. The lock on that row also keeps the snapshot from filling profiles while they are reset.
//!
//! Two members write the same listing when it moves between shards. The higher revision of a
//! profile wins, and transitions merge in any order.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::Ordering;

use anyhow::anyhow;

use super::{
    Postgres, Session, evaluations, histories, notifications, positions, signed, unsigned, upgrade,
};
use crate::database::notifications::Match;
use crate::database::profiles::{self, Baseline, Retention, Stored};
use crate::database::transitions::{Due, Update};
use crate::database::{HOLD, OPPORTUNITY_CURSOR, POSITION, Position, Result, StateError};
use crate::model::history::News;
use crate::model::profile::Profile;
use crate::model::transition::Transition;

impl Postgres {
    pub(crate) async fn record_hold(&self, until: u64) -> Result<()> {
        self.session().await?.set_metadata(HOLD, Some(&until.to_string())).await
    }

    pub(crate) async fn checkpoint(&self) -> Result<Position> {
        let mut session = self.begin_as_leader().await?;
        let version = rand::random::<i64>();
        self.stream_version.store(version, Ordering::SeqCst);
        session.execute("UPDATE stream SET version = $1", &[&version]).await?;
        positions::unite(&mut session).await?;
        upgrade::adopt_batch(&mut session).await?;
        let position = session.metadata(POSITION).await?.unwrap_or_default();
        session.commit().await.map(|()| position)
    }

    pub(super) async fn begin_stream(&self) -> Result<Session> {
        let mut session = self.begin_as_leader().await?;
        let next = rand::random::<i64>();
        let previous = self.stream_version.swap(next, Ordering::SeqCst);
        let sql = "UPDATE stream SET version = $2 WHERE version = $1";
        if session.execute(sql, &[&previous, &next]).await? == 0 {
            let error = anyhow!("the database has lost recent commits; resuming from its position");
            return Err(StateError::Unavailable(error));
        }
        Ok(session)
    }

    pub(crate) async fn add_transitions(
        &self,
        changes: Vec<Update>,
        due: Due,
        position: Position,
        retention: Retention,
    ) -> Result<()> {
        let mut session = self.begin_stream().await?;
        self.store_changes(&mut session, changes, due).await?;
        session.set_metadata(POSITION, Some(&serde_json::to_string(&position)?)).await?;
        if retention != Retention::Keep {
            let old: Baseline = session.metadata(profiles::KEY).await?.unwrap_or_default();
            let new = serde_json::to_string(&old.restart(retention))?;
            session.batch("TRUNCATE profiles").await?;
            session.set_metadata(profiles::KEY, Some(&new)).await?;
        }
        session.commit().await
    }

    pub(super) async fn store_changes(
        &self,
        session: &mut Session,
        mut changes: Vec<Update>,
        due: Due,
    ) -> Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        update_profiles(session, &mut changes).await?;
        queue(session, changes, due, self.owner).await
    }

    pub(crate) async fn notify_opportunities(
        &self,
        matches: Vec<Match>,
        news: Vec<News>,
        cursor: Option<String>,
        due: u64,
    ) -> Result<()> {
        let mut session = self.begin_as_leader().await?;
        if cursor.is_some() {
            session.set_metadata(OPPORTUNITY_CURSOR, cursor.as_deref()).await?;
        }
        notifications::add(&mut session, matches, due).await?;
        histories::add(&mut session, news).await?;
        session.commit().await
    }

    pub(crate) async fn fill_profiles(
        &self,
        mut rows: Vec<(String, u64, Profile)>,
        progress: Baseline,
    ) -> Result<bool> {
        // Members lock profiles in the same order.
        rows.sort_by(|a, b| a.0.cmp(&b.0));
        let mut session = self.begin_as_leader().await?;
        session.execute("SELECT FROM stream FOR UPDATE", &[]).await?;
        let stored: Baseline = session.metadata(profiles::KEY).await?.unwrap_or_default();
        let is_current = stored.epoch == progress.epoch;
        if is_current {
            let sql = "INSERT INTO profiles
                SELECT * FROM unnest($1::text[], $2::bigint[], $3::text[]) ON CONFLICT DO NOTHING";
            let ids: Vec<&str> = rows.iter().map(|row| row.0.as_str()).collect();
            let revisions = signed(rows.iter().map(|row| row.1));
            let values: Vec<&str> = rows.iter().map(|row| row.2.0.as_str()).collect();
            session.execute(sql, &[&ids, &revisions, &values]).await?;
            session.set_metadata(profiles::KEY, Some(&serde_json::to_string(&progress)?)).await?;
        }
        session.commit().await.map(|()| is_current)
    }
}

/// Stores the new profiles, and gives each change the profile that it replaces.
async fn update_profiles(session: &mut Session, changes: &mut [Update]) -> Result<()> {
    let ids: Vec<&str> = changes.iter().map(|change| change.id.as_str()).collect();
    let sql = "SELECT listing, revision, profile FROM profiles WHERE listing = ANY($1)";
    let rows = session.query(sql, &[&ids]).await?;
    let mut stored: HashMap<String, Stored> =
        rows.iter().map(|row| (row.get(0), (unsigned(row, 1), Profile(row.get(2))))).collect();
    let mut changed = BTreeMap::new();
    for Update { id, transition, .. } in changes.iter_mut().filter(|change| !change.is_move) {
        let next =
            profiles::successor(stored.get(id), transition.before.0, transition.current.as_ref());
        transition.previous = match next {
            None => continue,
            Some(Some(next)) => stored.insert(id.clone(), next),
            Some(None) => stored.remove(id),
        };
        changed.insert(id.as_str(), transition.before.0);
    }
    let (kept, removed): (Vec<&str>, Vec<&str>) =
        changed.keys().copied().partition(|id| stored.contains_key(*id));
    let removed_at = signed(removed.iter().map(|id| changed[id]));
    let revisions = signed(kept.iter().map(|id| stored[*id].0));
    let values: Vec<&str> = kept.iter().map(|id| stored[*id].1.0.as_str()).collect();
    let sql = "WITH removed AS (
            DELETE FROM profiles WHERE listing = ANY($4::text[])
                AND revision < ($5::bigint[])[array_position($4, listing)]
        )
        INSERT INTO profiles SELECT * FROM unnest($1::text[], $2::bigint[], $3::text[])
        ON CONFLICT (listing) DO UPDATE
        SET revision = excluded.revision, profile = excluded.profile
        WHERE profiles.revision < excluded.revision";
    session.execute(sql, &[&kept, &revisions, &values, &removed, &removed_at]).await.map(drop)
}

/// Merges changes into the queue. A listing that is already queued keeps its due time, unless its
/// price is held back.
///
/// The column `at` has the latest [`Update::awaited`]. Earlier releases store the time of the
/// latest change there, which only makes a transition wait longer.
async fn queue(session: &mut Session, changes: Vec<Update>, due: Due, owner: i64) -> Result<()> {
    let ids: Vec<&str> = changes.iter().map(|change| change.id.as_str()).collect();
    let sql = "SELECT listing, json, more FROM transitions WHERE listing = ANY($1)
        ORDER BY listing FOR UPDATE";
    let rows = session.query(sql, &[&ids]).await?;
    let locked: HashSet<&str> = rows.iter().map(|row| row.get(0)).collect();
    let mut queued: BTreeMap<String, Transition> =
        rows.iter().map(evaluations::transition).collect::<Result<_>>()?;
    // The conflict clause keeps the stored times of a row that exists.
    let mut dues: HashMap<String, u64> = HashMap::new();
    let mut awaited: HashMap<String, u64> = HashMap::new();
    for update in changes {
        let is_new = !queued.contains_key(&update.id);
        if is_new && (!update.is_relevant || update.transition.is_neutral()) {
            continue;
        }
        dues.entry(update.id.clone()).or_insert(due.of(&update));
        let latest = awaited.entry(update.id.clone()).or_default();
        *latest = update.awaited().max(*latest);
        if let Some(known) = queued.get_mut(&update.id) {
            known.merge(update.transition);
        } else {
            queued.insert(update.id, update.transition);
        }
    }
    let ids: Vec<&String> = queued.keys().collect();
    let dues = signed(ids.iter().map(|id| dues[*id]));
    let times = signed(ids.iter().map(|id| awaited[*id]));
    let values =
        queued.values().map(serde_json::to_string).collect::<serde_json::Result<Vec<_>>>()?;
    // A row that was read is replaced. One that has appeared since then is appended to.
    let more: Vec<_> = ids.iter().map(|id| locked.contains(id.as_str()).then_some("")).collect();
    let sql = "INSERT INTO transitions AS stored (owner, due, listing, at, json, more)
        SELECT $1, * FROM unnest($2::bigint[], $3::text[], $4::bigint[], $5::text[], $6::text[])
        ON CONFLICT (listing) DO UPDATE SET at = greatest(stored.at, excluded.at),
            due = CASE WHEN strpos(stored.json, '\"held_since\":') > 0
                THEN least(stored.due, excluded.due) ELSE stored.due END,
            json = excluded.json, more = coalesce(excluded.more, concat(stored.more, stored.json))";
    session.execute(sql, &[&owner, &dues, &ids, &times, &values, &more]).await.map(drop)
}
