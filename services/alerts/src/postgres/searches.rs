//! Saved searches.

use super::{
    Postgres, Session, accounts, decode, digests, index, lock_key, log, outbox, signed, text,
    unsigned,
};
use crate::database::Result;
use crate::database::notifications::Schedule;
use crate::database::searches::{PER_USER_MAX, SaveOutcome, SaveRequest, UserSearch};
use crate::users::saved::SavedSearch;

const COUNT_SLOTS: i64 = 256;

impl Postgres {
    pub(crate) async fn save_search(&self, request: SaveRequest) -> Result<SaveOutcome> {
        let SaveRequest { mut saved, is_create_only, may_inherit } = request;
        let mut session = self.begin_for(&saved.user).await?;
        let mut old = lock(&mut session, &saved.user, Some(&saved.name)).await?.pop();
        if old.is_some() && is_create_only {
            return session.commit().await.map(|()| SaveOutcome::Exists);
        }
        if let Some((id, old)) = old.take_if(|(_, old)| !may_inherit(old)) {
            remove(&mut session, id, &old).await?;
            outbox::cancel(&mut session, &old.user, Some(&old.name)).await?;
        }
        if let Some((id, old)) = &old {
            saved.inherit(old);
            replace(&mut session, *id, old, &saved, self.now()).await?;
            if saved.cancels_emails_of(old) {
                outbox::cancel(&mut session, &old.user, Some(&old.name)).await?;
            }
        } else if !insert(&mut session, &saved, self.now()).await? {
            return session.commit().await.map(|()| SaveOutcome::Full);
        }
        if saved.refinements.favourites {
            follow_favourites(&mut session, &saved.user, self.now()).await?;
        }
        // Saving a search asserts that its address is valid.
        outbox::lift_suppression(&mut session, &saved.email).await?;
        session.commit().await.map(|()| SaveOutcome::Stored(Box::new(saved)))
    }

    pub(crate) async fn user_searches(&self, user: String) -> Result<Vec<UserSearch>> {
        let mut session = self.session().await?;
        let sql = "SELECT json, sent, least(
                due,
                (SELECT due FROM digests WHERE search = id),
                (SELECT due FROM inboxes WHERE search = id AND is_scheduled)
            )
            FROM searches JOIN schedules ON search = id WHERE user_id = $1 ORDER BY name";
        let rows = session.query(sql, &[&text(&user)]).await?;
        let searches: Vec<SavedSearch> =
            rows.iter().map(|row| decode(row, 0)).collect::<Result<_>>()?;
        let addresses: Vec<&str> = searches.iter().map(|saved| saved.email.as_str()).collect();
        let reasons = outbox::suppression_reasons(&mut session, &addresses).await?;
        let mut found = Vec::new();
        for ((saved, suppression), row) in searches.into_iter().zip(reasons).zip(&rows) {
            let due = row.get::<_, Option<i64>>(2).map(i64::cast_unsigned);
            let schedule = Schedule { due, sent: decode(row, 1)?, ..Schedule::default() };
            found.push(UserSearch { saved, suppression, schedule });
        }
        Ok(found)
    }

    pub(crate) async fn search_by_link(&self, link: String) -> Result<Option<SavedSearch>> {
        let sql = "SELECT json FROM searches WHERE link = $1";
        let row = self.session().await?.optional(sql, &[&text(&link)]).await?;
        row.map(|row| decode(&row, 0)).transpose()
    }

    pub(crate) async fn set_subscribed(&self, link: String, is_subscribed: bool) -> Result<bool> {
        let Some(SavedSearch { user, name, .. }) = self.search_by_link(link.clone()).await? else {
            return Ok(false);
        };
        let mut session = self.begin_for(&user).await?;
        // The search may have been replaced before the user was locked.
        let found = lock(&mut session, &user, Some(&name)).await?.pop();
        let Some((id, old)) = found.filter(|(_, old)| old.link == link) else {
            return session.commit().await.map(|()| false);
        };
        let mut saved = old.clone();
        saved.set_subscribed(is_subscribed);
        replace(&mut session, id, &old, &saved, self.now()).await?;
        if !is_subscribed {
            outbox::cancel(&mut session, &user, Some(&name)).await?;
        }
        session.commit().await.map(|()| true)
    }

    pub(crate) async fn delete(&self, user: String, name: Option<String>) -> Result<usize> {
        let user = text(&user);
        let name = name.as_deref().map(text);
        let mut session = self.begin_for(&user).await?;
        let found = lock(&mut session, &user, name.as_deref()).await?;
        for (id, saved) in &found {
            remove(&mut session, *id, saved).await?;
        }
        outbox::cancel(&mut session, &user, name.as_deref()).await?;
        if name.is_none() {
            log::erase(&mut session, &user).await?;
            accounts::delete(&mut session, &user).await?;
            for (_, saved) in &found {
                outbox::lift_suppression(&mut session, &saved.email).await?;
            }
        }
        session.commit().await.map(|()| found.len())
    }

    pub(crate) async fn active_searches(&self) -> Result<u64> {
        let sql = "SELECT greatest(sum(active), 0)::bigint FROM search_counts";
        Ok(unsigned(&self.session().await?.one(sql, &[]).await?, 0))
    }

    pub(crate) async fn load_searches(&self, ids: Vec<u64>) -> Result<Vec<(u64, SavedSearch)>> {
        load(&mut self.session().await?, &signed(ids)).await
    }
}

pub(super) async fn load(session: &mut Session, ids: &[i64]) -> Result<Vec<(u64, SavedSearch)>> {
    let rows = session.query("SELECT id, json FROM searches WHERE id = ANY($1)", &[&ids]).await?;
    rows.iter().map(|row| Ok((unsigned(row, 0), decode(row, 1)?))).collect()
}

/// Returns one or all searches of a locked user, and locks their schedules.
async fn lock(
    session: &mut Session,
    user: &str,
    name: Option<&str>,
) -> Result<Vec<(i64, SavedSearch)>> {
    // The callers lock inboxes in this order. The sum keeps the planner off the primary key.
    let sql = "SELECT id, json FROM searches WHERE user_id = $1 AND name = coalesce($2, name)
        ORDER BY id + 0";
    let rows = session.query(sql, &[&user, &name]).await?;
    if !rows.is_empty() {
        let ids: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
        let sql = "SELECT FROM schedules WHERE search = ANY($1) ORDER BY search FOR UPDATE";
        session.execute(sql, &[&ids]).await?;
    }
    rows.iter().map(|row| Ok((row.get(0), decode(row, 1)?))).collect()
}

/// Returns `false` if the user has reached [`PER_USER_MAX`].
async fn insert(session: &mut Session, saved: &SavedSearch, now: u64) -> Result<bool> {
    let sql = "WITH new AS (
            INSERT INTO searches (user_id, name, link, json) SELECT $1::text, $2, $3, $4
            WHERE (SELECT count(*) FROM searches WHERE user_id = $1::text) < $5
            RETURNING id
        )
        INSERT INTO schedules (search) SELECT id FROM new RETURNING search";
    let json = serde_json::to_string(saved)?;
    let max = PER_USER_MAX as i64;
    let row = session.optional(sql, &[&saved.user, &saved.name, &saved.link, &json, &max]).await?;
    let Some(row) = row else { return Ok(false) };
    index(session, row.get(0), saved, now).await.map(|()| true)
}

async fn replace(
    session: &mut Session,
    id: i64,
    old: &SavedSearch,
    new: &SavedSearch,
    now: u64,
) -> Result<()> {
    let sql = "UPDATE searches SET link = $2, json = $3 WHERE id = $1";
    session.execute(sql, &[&id, &new.link, &serde_json::to_string(new)?]).await?;
    unindex(session, id, old).await?;
    if new.reschedules(old) {
        digests::reschedule(session, id, new, now).await?;
    }
    index(session, id, new, now).await
}

async fn remove(session: &mut Session, id: i64, saved: &SavedSearch) -> Result<()> {
    let sql = "WITH
        reported AS (DELETE FROM reported WHERE search = $1),
        notifications AS (DELETE FROM notifications WHERE search = $1),
        inbox AS (DELETE FROM inboxes WHERE search = $1),
        digest AS (DELETE FROM digests WHERE search = $1),
        schedule AS (DELETE FROM schedules WHERE search = $1)
        DELETE FROM searches WHERE id = $1";
    session.execute(sql, &[&id]).await?;
    unindex(session, id, saved).await
}

async fn index(session: &mut Session, id: i64, saved: &SavedSearch, now: u64) -> Result<()> {
    if index::add(session, id, saved, now).await? {
        count(session, &saved.user, 1).await?;
    }
    Ok(())
}

async fn unindex(session: &mut Session, id: i64, saved: &SavedSearch) -> Result<()> {
    if index::remove(session, id, saved).await? {
        count(session, &saved.user, -1).await?;
    }
    Ok(())
}

async fn count(session: &mut Session, user: &str, change: i64) -> Result<()> {
    let sql = "INSERT INTO search_counts VALUES ($1, $2)
        ON CONFLICT (slot) DO UPDATE SET active = search_counts.active + $2";
    let slot = lock_key("user", user).rem_euclid(COUNT_SLOTS);
    session.execute(sql, &[&slot, &change]).await.map(drop)
}

/// Copies a user's favourites into the searches that are limited to them. The user is locked.
pub(super) async fn follow_favourites(session: &mut Session, user: &str, now: u64) -> Result<()> {
    for (id, old) in lock(session, user, None).await? {
        if old.refinements.favourites {
            let sql = "SELECT listing FROM favourites WHERE user_id = $1 ORDER BY listing";
            let listings =
                session.query(sql, &[&user]).await?.iter().map(|row| row.get(0)).collect();
            replace(session, id, &old, &SavedSearch { listings, ..old.clone() }, now).await?;
        }
    }
    Ok(())
}
