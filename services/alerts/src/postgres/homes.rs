//! The listings of the homes that users have worked on.

use super::{Postgres, decode, signed};
use crate::database::Result;
use crate::database::homes::{PAGE_ROWS, SWEEP, WorkPage};
use crate::model::home::{HomeKey, HomeListing, PER_KEY_MAX};
use crate::users::entry::EntryKind;

impl Postgres {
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
}
