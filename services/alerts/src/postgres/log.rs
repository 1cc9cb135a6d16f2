//! The delivery log, whose partitions are emptied when they expire.
//!
//! The text of an email is stored apart from its entry, so that it can expire earlier. Entries from
//! earlier formats and from migrations stay in `deliveries` until they expire.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Postgres, Session, decode, packed, signed, text, unsigned};
use crate::database::Result;
use crate::database::outbox::{Email, LOG_DAYS, Shown};
use crate::database::recipients::{Logged, LoggedListing};
use crate::model::notification::Notification;

pub(super) const PERIOD_DAYS: i64 = 3;
pub(super) const SLOTS: i64 = 13;
/// The number of days since 1970 by the server's clock.
pub(super) const TODAY: &str = "floor(extract(epoch FROM now()) / 86400)::bigint";

/// Field names are part of the stored format.
#[derive(Deserialize, Serialize)]
struct Entry {
    search: String,
    to: String,
    subject: String,
    result: String,
    message_id: String,
    listings: Vec<(String, Notification)>,
    #[serde(default)]
    shown: Vec<Shown>,
}

pub(super) fn user_hash(user: &str) -> Vec<u8> {
    blake3::hash(user.as_bytes()).as_bytes()[..16].to_vec()
}

/// Decodes the column `packed` of an entry that was written at time `at`.
pub(super) fn unpack(bytes: &[u8], at: u64) -> Result<Logged> {
    let Entry { search, to, result, listings, shown, .. } =
        serde_json::from_slice(&packed::unpack(bytes)?)?;
    let mut shown = shown.into_iter();
    let listings = listings.into_iter().map(|(id, because)| LoggedListing {
        id,
        because,
        shown: shown.next(),
    });
    Ok(Logged { at, search, to, result, listings: listings.collect() })
}

/// Returns the slots that hold nothing from the last `days` days, and receive nothing tomorrow.
fn expired_slots(today: i64, days: i64) -> impl Iterator<Item = i64> {
    let live = (today - days) / PERIOD_DAYS..=(today + 1) / PERIOD_DAYS;
    (0..SLOTS).filter(move |slot| live.clone().all(|period| period % SLOTS != *slot))
}

impl Postgres {
    pub(crate) async fn delivery_log(&self, user: String, max: usize) -> Result<Vec<Value>> {
        let mut session = self.session().await?;
        let sql = "SELECT id, at, packed, (SELECT packed FROM log_texts t
                WHERE user_hash = $1 AND t.slot = e.slot AND t.id = e.id)
            FROM log_entries e WHERE user_hash = $1 AND at >= $3 ORDER BY id DESC LIMIT $2";
        let oldest = self.now().cast_signed() - i64::from(LOG_DAYS) * 86_400_000;
        let mut entries = Vec::new();
        for row in session.query(sql, &[&user_hash(&user), &(max as i64), &oldest]).await? {
            let Entry { search, to, subject, result, message_id, listings, shown } =
                serde_json::from_slice(&packed::unpack(row.get(2))?)?;
            let text = row.get::<_, Option<&[u8]>>(3).map(packed::unpack).transpose()?;
            let text = String::from_utf8_lossy(&text.unwrap_or_default()).into_owned();
            let email = Email {
                search,
                to,
                subject,
                message_id,
                listings,
                shown,
                text,
                ..Email::default()
            };
            let id = unsigned(&row, 0);
            entries.push((id, email.log_entry(id, &result, unsigned(&row, 1))));
        }
        let sql = "SELECT id, json FROM deliveries WHERE user_id = $1 ORDER BY id DESC LIMIT $2";
        for row in session.query(sql, &[&text(&user), &(max as i64)]).await? {
            entries.push((unsigned(&row, 0), decode(&row, 1)?));
        }
        entries.sort_by_key(|(id, _)| *id);
        Ok(entries.into_iter().rev().take(max).map(|(_, entry)| entry).collect())
    }

    pub(super) async fn prune_log(&self, text_days: u8) -> Result<()> {
        for (table, days) in [("log_entries", LOG_DAYS), ("log_texts", text_days)] {
            let mut session = self.begin().await?;
            // Requests would queue behind a TRUNCATE that waits for a dump.
            session.batch("SET LOCAL lock_timeout = '200ms'").await?;
            let today = session.one(&format!("SELECT {TODAY}"), &[]).await?.get(0);
            for slot in expired_slots(today, days.into()) {
                let sql = format!("SELECT FROM {table}_{slot} LIMIT 1");
                if session.execute(&sql, &[]).await? > 0 {
                    session.batch(&format!("TRUNCATE {table}_{slot}")).await?;
                }
            }
            session.commit().await?;
        }
        Ok(())
    }
}

/// Logs emails, each with its ID and the result of its delivery.
pub(super) async fn add(
    session: &mut Session,
    all: &[(u64, &Email, &str)],
    now: u64,
) -> Result<()> {
    let mut compressor = packed::compressor()?;
    let mut entries = Vec::new();
    let mut texts = Vec::new();
    for (_, email, result) in all {
        let entry = Entry {
            search: email.search.clone(),
            to: email.to.clone(),
            subject: email.subject.clone(),
            result: result.to_string(),
            message_id: email.message_id.clone(),
            listings: email.listings.clone(),
            shown: email.shown.clone(),
        };
        entries.push(compressor.compress(&serde_json::to_vec(&entry)?)?);
        texts.push(compressor.compress(email.text.as_bytes())?);
    }
    let ids = signed(all.iter().map(|(id, ..)| *id));
    let users: Vec<_> = all.iter().map(|(_, email, _)| user_hash(&email.user)).collect();
    for (table, values) in [("log_entries", entries), ("log_texts", texts)] {
        let sql = format!(
            "INSERT INTO {table} (slot, at, id, user_hash, packed)
            SELECT (SELECT {TODAY} / {PERIOD_DAYS} % {SLOTS}), $1, *
            FROM unnest($2::bigint[], $3::bytea[], $4::bytea[]) ON CONFLICT DO NOTHING"
        );
        session.execute(&sql, &[&now.cast_signed(), &ids, &users, &values]).await?;
    }
    Ok(())
}

pub(super) async fn erase(session: &mut Session, user: &str) -> Result<()> {
    let sql = "WITH
        entries AS (DELETE FROM log_entries WHERE user_hash = $2),
        texts AS (DELETE FROM log_texts WHERE user_hash = $2)
        DELETE FROM deliveries WHERE user_id = $1";
    session.execute(sql, &[&user, &user_hash(user)]).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_emptied_after_its_retention_and_before_its_reuse() {
        for (written, days) in (20_000..20_040).flat_map(|day| [(day, 1), (day, 30)]) {
            let slot = written / PERIOD_DAYS % SLOTS;
            let is_emptied = |age: &i64| expired_slots(written + age, days).any(|it| it == slot);
            let age = (0..40).find(is_emptied).unwrap();
            assert!(days < age && age <= days + PERIOD_DAYS, "{written} {days} {age}");
        }
    }
}
