//! The notes, dismissals, saved valuations and visits of users.

use super::{Postgres, decode, text, unsigned};
use crate::database::Result;
use crate::users::entry::{ENTRIES_MAX, Entry, EntryKind};

impl Postgres {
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
}
