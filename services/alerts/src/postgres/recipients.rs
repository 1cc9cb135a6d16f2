//! Reads the queued and sent emails of users, which decide what a recipient has heard of.

use std::collections::HashMap;

use super::log::{self, PERIOD_DAYS, SLOTS, TODAY};
use super::receipts::homes;
use super::{Postgres, decode, signed, unsigned};
use crate::database::Result;
use crate::database::outbox::{Email, LOG_DAYS};
use crate::database::recipients::{LOGGED_MAX, MailQuery, QUEUED_MAX, UserMail};

const DAY_MS: u64 = 86_400_000;

/// Returns one statement, because its parts must share a snapshot.
///
/// A scan of the log starts after the last entry that precedes `since`. Emails with lower IDs were
/// queued before that one was sent, so their events are older. The subqueries around the arrays
/// hide their length, so that the server keeps one plan instead of planning all partitions again.
fn statement() -> String {
    let logged = |table: &str, key: &str| {
        format!(
            "FROM {table} WHERE {key} AND id > coalesce((
                SELECT id FROM {table} WHERE {key} AND at < since ORDER BY id DESC LIMIT 1
            ), 0) ORDER BY id DESC LIMIT {LOGGED_MAX}"
        )
    };
    let in_slot = format!("user_hash = hash AND slot = (period % {SLOTS})::smallint");
    let entries = logged("log_entries", &in_slot);
    let deliveries = logged("deliveries", "user_id = wanted");
    format!(
        "SELECT wanted, found.* FROM unnest(
            (SELECT $1::text[]), (SELECT $2::bytea[]), (SELECT $3::bigint[]), (SELECT $4::bigint[])
        ) users (wanted, hash, since, days), LATERAL (
            (SELECT 'queued', id, due, search_name, json, NULL::bytea FROM outbox
                WHERE user_id = wanted
                    AND EXISTS (SELECT FROM outbox WHERE user_id = wanted OFFSET 1)
                ORDER BY id + 0 LIMIT {QUEUED_MAX})
            UNION ALL (SELECT 'packed', id, at, '', '', packed FROM generate_series(
                    {TODAY} / {PERIOD_DAYS}, ({TODAY} - days) / {PERIOD_DAYS}, -1
                ) period, LATERAL (SELECT id, at, packed {entries}) recent LIMIT {LOGGED_MAX})
            UNION ALL (SELECT 'logged', id, at, '', json, NULL {deliveries})
            UNION ALL (SELECT 'search', id, 0, '', json, NULL FROM searches
                WHERE user_id = wanted AND strpos(json, '\"opportunity\"') > 0)
            UNION ALL (SELECT 'homes', id, 0, homes, json, shown FROM searches, LATERAL (
                    SELECT homes, shown FROM schedules
                    WHERE search = id AND (shown IS NOT NULL OR homes <> '[]') LIMIT 1
                ) remembered WHERE user_id = wanted)
        ) found"
    )
}

impl Postgres {
    pub(crate) async fn user_mail(&self, query: MailQuery) -> Result<HashMap<String, UserMail>> {
        let (users, times): (Vec<String>, Vec<u64>) = query.0.into_iter().unzip();
        let hashes: Vec<Vec<u8>> = users.iter().map(|user| log::user_hash(user)).collect();
        let age = |since: &u64| self.now().saturating_sub(*since).div_ceil(DAY_MS);
        let days = signed(times.iter().map(|since| age(since).min(LOG_DAYS.into())));
        let times = signed(times);
        let mut session = self.session().await?;
        let mut found: HashMap<String, UserMail> = HashMap::new();
        for row in session.query(&statement(), &[&users, &hashes, &times, &days]).await? {
            let mail = found.entry(row.get(0)).or_default();
            let time = unsigned(&row, 3);
            match row.get(1) {
                "queued" => {
                    // Cancelling and retrying change only the columns.
                    let email = Email { search: row.get(4), next: time, ..decode(&row, 5)? };
                    mail.queued.push((unsigned(&row, 2), email));
                }
                "packed" => mail.logged.push(log::unpack(row.get(6), time)?),
                "logged" => mail.logged.push(decode(&row, 5)?),
                "homes" => mail.homes.push((decode(&row, 5)?, homes(row.get(6), row.get(4))?)),
                _ => mail.searches.push(decode(&row, 5)?),
            }
        }
        Ok(found)
    }
}
