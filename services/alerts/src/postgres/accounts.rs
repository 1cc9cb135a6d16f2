//! What users have besides their searches: accounts, favourites, sign-in links and their rate
//! limits, entries such as notes, the listings of the homes that they have worked on, and the
//! roster.

use tokio_postgres::Row;

use super::{Postgres, Session, decode, outbox, searches, signed, text, truncate, unsigned};
use crate::database::Result;
use crate::database::accounts::{
    Account, FAVOURITES_MAX, Favourite, SignInLink, random_secret, token_hash,
};
use crate::database::homes::{PAGE_ROWS, SWEEP, WorkPage};
use crate::model::home::{HomeKey, HomeListing, PER_KEY_MAX};
use crate::users::entry::{ENTRIES_MAX, Entry, EntryKind};
use crate::users::roster::{HOLDER, ID, version};
use crate::users::throttle;

impl Postgres {
    pub(crate) async fn account(&self, user: String) -> Result<Option<Account>> {
        let sql = "SELECT user_id, email, generation, created FROM accounts WHERE user_id = $1";
        Ok(self.session().await?.optional(sql, &[&text(&user)]).await?.as_ref().map(account))
    }

    pub(crate) async fn save_account(
        &self,
        user: String,
        email: Option<String>,
        now: u64,
    ) -> Result<Account> {
        let mut session = self.begin_for(&user).await?;
        let account = upsert(&mut session, &user, email, now).await?;
        session.commit().await.map(|()| account)
    }

    pub(crate) async fn revoke_sessions(&self, user: String) -> Result<()> {
        let mut session = self.begin().await?;
        let sql = "UPDATE accounts SET generation = $2 WHERE user_id = $1";
        session.execute(sql, &[&text(&user), &random_secret()]).await?;
        session.commit().await
    }

    pub(crate) async fn favourites(&self, user: String) -> Result<Vec<Favourite>> {
        let sql = "SELECT listing, created FROM favourites WHERE user_id = $1
            ORDER BY created DESC, listing";
        let rows = self.session().await?.query(sql, &[&text(&user)]).await?;
        Ok(rows.iter().map(|row| Favourite { id: row.get(0), created: unsigned(row, 1) }).collect())
    }

    pub(crate) async fn add_favourite(&self, user: String, id: String, now: u64) -> Result<bool> {
        let mut session = self.begin_for(&user).await?;
        let sql = "SELECT count(*) FROM favourites WHERE user_id = $1 AND listing <> $2";
        let fits = unsigned(&session.one(sql, &[&user, &id]).await?, 0) < FAVOURITES_MAX as u64;
        if fits {
            let sql = "INSERT INTO favourites VALUES ($1, $2, $3) ON CONFLICT DO NOTHING";
            session.execute(sql, &[&user, &id, &now.cast_signed()]).await?;
            searches::follow_favourites(&mut session, &user, self.now()).await?;
        }
        session.commit().await.map(|()| fits)
    }

    pub(crate) async fn remove_favourite(&self, user: String, id: String) -> Result<()> {
        let user = text(&user);
        let mut session = self.begin_for(&user).await?;
        let sql = "DELETE FROM favourites WHERE user_id = $1 AND listing = $2";
        session.execute(sql, &[&user, &text(&id)]).await?;
        searches::follow_favourites(&mut session, &user, self.now()).await?;
        session.commit().await
    }

    pub(crate) async fn admit_sign_in(
        &self,
        address: &str,
        client: Option<&str>,
        now: u64,
    ) -> Result<bool> {
        let mut session = self.begin().await?;
        let mut keys = Vec::new();
        // The address is always locked before the client.
        for (hash, max) in throttle::limits(address, client) {
            let key = truncate(hash);
            session.lock(key).await?;
            let sql = "SELECT count(*) FROM sign_in_requests WHERE key = $1 AND expires > $2";
            if unsigned(&session.one(sql, &[&key, &now.cast_signed()]).await?, 0) >= max.into() {
                return session.commit().await.map(|()| false);
            }
            keys.push(key);
        }
        let sql = "INSERT INTO sign_in_requests SELECT unnest($1::bigint[]), $2";
        session.execute(sql, &[&keys, &(now + throttle::WINDOW_MS).cast_signed()]).await?;
        session.commit().await.map(|()| true)
    }

    pub(crate) async fn add_link(
        &self,
        user: String,
        token: String,
        link: SignInLink,
    ) -> Result<()> {
        let mut session = self.begin().await?;
        let sql = "INSERT INTO sign_in_links VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING";
        let json = serde_json::to_string(&link)?;
        session
            .execute(sql, &[&user, &token_hash(&token), &link.expires.cast_signed(), &json])
            .await?;
        session.commit().await
    }

    pub(crate) async fn has_link(&self, user: String, token: String) -> Result<bool> {
        let sql = "SELECT FROM sign_in_links WHERE user_id = $1 AND hash = $2";
        let row = self.session().await?.optional(sql, &[&text(&user), &token_hash(&token)]).await?;
        Ok(row.is_some())
    }

    pub(crate) async fn sign_in(
        &self,
        user: String,
        token: String,
        now: u64,
    ) -> Result<Option<(Account, Option<String>)>> {
        let mut session = self.begin_for(&user).await?;
        let sql = "DELETE FROM sign_in_links WHERE user_id = $1 AND hash = $2 RETURNING json";
        let row = session.optional(sql, &[&text(&user), &token_hash(&token)]).await?;
        let link: Option<SignInLink> = row.map(|row| decode(&row, 0)).transpose()?;
        let mut result = None;
        if let Some(link) = link.filter(|link| now < link.expires) {
            result = Some((upsert(&mut session, &user, Some(link.email), now).await?, link.next));
        }
        session.commit().await.map(|()| result)
    }

    pub(crate) async fn has_users(&self) -> Result<bool> {
        has_users(&mut self.session().await?).await
    }

    pub(crate) async fn entries(&self, user: String, kind: EntryKind) -> Result<Vec<Entry>> {
        let sql = "SELECT json FROM entries WHERE user_id = $1 AND kind = $2 ORDER BY id";
        let rows = self.session().await?.query(sql, &[&text(&user), &kind.name()]).await?;
        rows.iter().map(|row| decode(row, 0)).collect()
    }

    pub(crate) async fn save_entry(&self, user: String, entry: Entry) -> Result<bool> {
        let mut session = self.begin_for(&user).await?;
        let (kind, id) = (entry.kind.name(), &entry.id);
        let sql = "SELECT count(*) FROM entries WHERE user_id = $1 AND kind = $2 AND id <> $3";
        let fits = unsigned(&session.one(sql, &[&user, &kind, id]).await?, 0) < ENTRIES_MAX as u64;
        if fits {
            let sql = "INSERT INTO entries VALUES ($1, $2, $3, $4)
                ON CONFLICT (user_id, kind, id) DO UPDATE SET json = excluded.json";
            session.execute(sql, &[&user, &kind, id, &serde_json::to_string(&entry)?]).await?;
        }
        session.commit().await.map(|()| fits)
    }

    pub(crate) async fn remove_entry(
        &self,
        user: String,
        kind: EntryKind,
        id: String,
    ) -> Result<()> {
        let mut session = self.begin().await?;
        let sql = "DELETE FROM entries WHERE user_id = $1 AND kind = $2 AND id = $3";
        session.execute(sql, &[&text(&user), &kind.name(), &text(&id)]).await?;
        session.commit().await
    }

    pub(crate) async fn home_listings(
        &self,
        ids: Vec<String>,
        keys: Vec<HomeKey>,
    ) -> Result<Vec<HomeListing>> {
        let sql = format!(
            "SELECT json FROM home_listings WHERE listing = ANY($1)
            UNION ALL SELECT json FROM unnest($2::bigint[]) key, LATERAL (
                SELECT json FROM home_listings WHERE parcel = key
                UNION ALL SELECT json FROM home_listings WHERE address = key LIMIT {PER_KEY_MAX}
            ) found"
        );
        let rows = self.session().await?.query(&sql, &[&ids, &keys]).await?;
        rows.iter().map(|row| decode(row, 0)).collect()
    }

    pub(crate) async fn store_home_listings(&self, listings: Vec<HomeListing>) -> Result<()> {
        let sql = "INSERT INTO home_listings AS stored
            SELECT * FROM unnest($1::text[], $2::bigint[], $3::bigint[], $4::bigint[], $5::text[])
            ON CONFLICT (listing) DO UPDATE SET revision = excluded.revision,
                parcel = excluded.parcel, address = excluded.address, json = excluded.json
            WHERE stored.revision <= excluded.revision";
        let ids: Vec<&String> = listings.iter().map(|it| &it.id).collect();
        let revisions = signed(listings.iter().map(|it| it.revision));
        let [parcels, addresses] =
            [0, 1].map(|at| listings.iter().map(|it| it.keys()[at]).collect::<Vec<_>>());
        let values =
            listings.iter().map(serde_json::to_string).collect::<serde_json::Result<Vec<_>>>()?;
        let mut session = self.session().await?;
        session.execute(sql, &[&ids, &revisions, &parcels, &addresses, &values]).await.map(drop)
    }

    pub(crate) async fn work_page(&self, after: String) -> Result<WorkPage> {
        let mut session = self.session().await?;
        let end = format!("WHERE user_id > $1 ORDER BY user_id OFFSET {PAGE_ROWS} LIMIT 1");
        let sql = format!(
            "SELECT least((SELECT user_id FROM entries {end}),
                    (SELECT user_id FROM favourites {end})),
                greatest((SELECT max(user_id) FROM entries), (SELECT max(user_id) FROM favourites))"
        );
        let row = session.one(&sql, &[&after]).await?;
        let last_user: Option<String> = row.get(0);
        let through = last_user.as_deref().or(row.get(1));
        let sql = "SELECT id FROM entries WHERE user_id > $1 AND user_id <= $2 AND kind = ANY($3)
            UNION ALL SELECT listing FROM favourites WHERE user_id > $1 AND user_id <= $2";
        let kinds = EntryKind::ABOUT_HOMES.map(EntryKind::name);
        let rows = session.query(sql, &[&after, &through, &&kinds[..]]).await?;
        Ok(WorkPage { listings: rows.iter().map(|row| row.get(0)).collect(), last_user })
    }

    pub(crate) async fn record_sweep(&self, json: String) -> Result<()> {
        self.session().await?.set_metadata(SWEEP, Some(&json)).await
    }

    pub(crate) async fn replace_roster(&self, replaces: String, new: Entry) -> Result<bool> {
        let mut session = self.begin_for(HOLDER).await?;
        let kind = new.kind.name();
        let sql = "SELECT json FROM entries WHERE user_id = $1 AND kind = $2 AND id = $3";
        let row = session.optional(sql, &[&HOLDER, &kind, &ID]).await?;
        let old: Option<Entry> = row.map(|row| decode(&row, 0)).transpose()?;
        let is_current = version(old.as_ref().map_or("", |old| &old.text)) == replaces;
        if is_current {
            let sql = "INSERT INTO entries VALUES ($1, $2, $3, $4)
                ON CONFLICT (user_id, kind, id) DO UPDATE SET json = excluded.json";
            session.execute(sql, &[&HOLDER, &kind, &ID, &serde_json::to_string(&new)?]).await?;
        }
        session.commit().await.map(|()| is_current)
    }

    pub(crate) async fn accounts(&self, email: Option<String>, max: usize) -> Result<Vec<Account>> {
        let sql = r#"SELECT user_id, email, generation, created FROM accounts
            WHERE $1::text IS NULL OR lower(email COLLATE "C") = $1 ORDER BY user_id LIMIT $2"#;
        let email = email.map(|email| text(&email).to_ascii_lowercase());
        let rows = self.session().await?.query(sql, &[&email, &(max as i64)]).await?;
        Ok(rows.iter().map(account).collect())
    }
}

pub(super) async fn has_users(session: &mut Session) -> Result<bool> {
    let sql = "SELECT EXISTS (SELECT FROM searches) OR EXISTS (SELECT FROM accounts)
        OR EXISTS (SELECT FROM favourites) OR EXISTS (SELECT FROM entries)";
    Ok(session.one(sql, &[]).await?.get(0))
}

pub(super) fn account(row: &Row) -> Account {
    Account {
        user: row.get(0),
        email: row.get(1),
        generation: row.get(2),
        created: unsigned(row, 3),
    }
}

async fn upsert(
    session: &mut Session,
    user: &str,
    email: Option<String>,
    now: u64,
) -> Result<Account> {
    let sql = "INSERT INTO accounts VALUES ($1, $2, $3, $4)
        ON CONFLICT (user_id) DO UPDATE SET email = excluded.email
        RETURNING user_id, email, generation, created";
    Ok(account(&session.one(sql, &[&user, &email, &random_secret(), &now.cast_signed()]).await?))
}

/// Deletes a user's account, favourites, entries and sign-in links.
pub(super) async fn delete(session: &mut Session, user: &str) -> Result<()> {
    let sql = "WITH
        favourites AS (DELETE FROM favourites WHERE user_id = $1),
        entries AS (DELETE FROM entries WHERE user_id = $1),
        links AS (DELETE FROM sign_in_links WHERE user_id = $1)
        DELETE FROM accounts WHERE user_id = $1 RETURNING email";
    let row = session.optional(sql, &[&user]).await?;
    match row.and_then(|row| row.get::<_, Option<String>>(0)) {
        Some(email) => outbox::lift_suppression(session, &email).await,
        None => Ok(()),
    }
}
