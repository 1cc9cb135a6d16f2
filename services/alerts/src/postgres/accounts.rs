//! Accounts, favourites, sign-in links and their rate limits.

use tokio_postgres::Row;

use super::{Postgres, Session, decode, searches, suppressions, text, truncate, unsigned};
use crate::database::Result;
use crate::database::accounts::{
    Account, FAVOURITES_MAX, Favourite, SignInLink, random_secret, token_hash,
};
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
        let sql = "INSERT INTO sign_in_links VALUES ($1, $2, $3, $4)";
        let json = serde_json::to_string(&link)?;
        session
            .execute(sql, &[&user, &token_hash(&token), &link.expires.cast_signed(), &json])
            .await?;
        session.commit().await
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
        Some(email) => suppressions::lift(session, &email).await,
        None => Ok(()),
    }
}
