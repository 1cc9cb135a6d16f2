//! Replaces the roster, and finds the accounts of its members.

use super::{Postgres, accounts, decode, text};
use crate::database::Result;
use crate::database::accounts::Account;
use crate::users::entry::Entry;
use crate::users::roster::{HOLDER, ID, version};

impl Postgres {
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
        Ok(rows.iter().map(accounts::account).collect())
    }
}
