//! The queue of transitions that await evaluation.

use redb::{ReadTransaction, ReadableTable, WriteTransaction};
use serde::{Deserialize, Serialize};

use super::profiles::Profiles;
use super::{METADATA, PROFILES, TRANSITIONS, TRANSITIONS_DUE, get, put};
use crate::database::transitions::{DUE_MAX, Due, Limits, Update};
use crate::database::{POSITION, Position, Result};
use crate::model::profile::Profile;
use crate::model::slip;
use crate::model::transition::Transition;

#[derive(Deserialize, Serialize)]
pub(super) struct Entry {
    /// The time at which the transition is evaluated.
    pub(super) due: u64,
    #[serde(rename = "waiting")]
    pub(super) transition: Transition,
    /// The latest [`Update::awaited`] of its changes. Formats before 6 lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    awaited: Option<u64>,
}

impl Entry {
    fn awaited(&self) -> u64 {
        self.awaited.unwrap_or(self.transition.at)
    }
}

/// Updates the profiles, queues the relevant changes and records the position after them.
///
/// A listing that is already queued keeps its due time, unless it is held back. Other listings
/// become due at `due`.
pub(crate) fn add(
    write: &WriteTransaction,
    changes: Vec<Update>,
    due: Due,
    position: &Position,
) -> Result<()> {
    let mut entries = write.open_table(TRANSITIONS)?;
    let mut by_due = write.open_table(TRANSITIONS_DUE)?;
    let mut profiles = Profiles::open(write)?;
    for update in changes {
        let due = due.of(&update);
        let awaited = update.awaited();
        let Update { id, mut transition, is_relevant, is_move } = update;
        if !is_move {
            let revision = transition.before.0;
            transition.previous = profiles.replace(&id, revision, transition.current.as_ref())?;
        }
        let entry = match get::<Entry>(&entries, &id)? {
            Some(mut entry) => {
                entry.awaited = Some(entry.awaited().max(awaited));
                entry.transition.merge(transition);
                if entry.transition.held_since.is_some() && due < entry.due {
                    by_due.remove((entry.due, &id[..]))?;
                    by_due.insert((due, &id[..]), ())?;
                    entry.due = due;
                }
                entry
            }
            None if !is_relevant || transition.is_neutral() => continue,
            None => {
                by_due.insert((due, &id[..]), ())?;
                Entry { due, transition, awaited: Some(awaited) }
            }
        };
        put(&mut entries, &id, &entry)?;
    }
    put(&mut write.open_table(METADATA)?, POSITION, position)
}

/// Returns the transitions that are due at `now` and complete, meaning that all shards have been
/// read past the time that they await.
pub(crate) fn due(
    read: &ReadTransaction,
    now: u64,
    resolved: u64,
) -> Result<Vec<(String, Transition)>> {
    let entries = read.open_table(TRANSITIONS)?;
    let by_due = read.open_table(TRANSITIONS_DUE)?;
    let mut found = Vec::new();
    let limits = Limits::at(now, resolved);
    let misdated = by_due.range((limits.due_max, "\u{10ffff}")..)?;
    for row in by_due.range(..=(now, "\u{10ffff}"))?.chain(misdated).take(DUE_MAX) {
        let key = row?.0;
        let (due, id) = key.value();
        if let Some(entry) = get::<Entry>(&entries, id)?
            && limits.is_complete(entry.awaited(), due)
        {
            found.push((id.to_string(), entry.transition));
        }
    }
    Ok(found)
}

/// Returns each listing's profile before its queued changes.
pub(crate) fn settled_profiles(
    read: &ReadTransaction,
    ids: &[String],
) -> Result<Vec<Option<Profile>>> {
    let entries = read.open_table(TRANSITIONS)?;
    let profiles = read.open_table(PROFILES)?;
    let settled = |id: &String| {
        Ok(match get::<Entry>(&entries, id)? {
            Some(entry) => entry.transition.previous_profile(),
            None => profiles.get(&id[..])?.map(|row| Profile(row.value().1.into())),
        })
    };
    ids.iter().map(settled).collect()
}

/// Removes and returns those of the transitions that are still complete. A change may have been
/// merged into one since [`due`] returned it. A [`slip`] stays in the queue.
pub(crate) fn take(
    write: &WriteTransaction,
    ids: impl Iterator<Item = String>,
    now: u64,
    resolved: u64,
) -> Result<Vec<(String, Transition)>> {
    let limits = Limits::at(now, resolved);
    let mut entries = write.open_table(TRANSITIONS)?;
    let mut by_due = write.open_table(TRANSITIONS_DUE)?;
    let mut taken = Vec::new();
    for id in ids {
        if let Some(mut entry) = get::<Entry>(&entries, &id)?
            && limits.is_complete(entry.awaited(), entry.due)
        {
            by_due.remove((entry.due, &id[..]))?;
            entries.remove(&id[..])?;
            if let Some((due, transition)) = slip::hold(&mut entry.transition, now) {
                by_due.insert((due, &id[..]), ())?;
                put(&mut entries, &id, &Entry { due, transition, awaited: Some(0) })?;
            }
            taken.push((id, entry.transition));
        }
    }
    Ok(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transition_with_a_future_time_does_not_wait_for_it() {
        let (now, day) = (1 << 40, 86_400_000);
        let backend = redb::backends::InMemoryBackend::new();
        let database = redb::Database::builder().create_with_backend(backend).unwrap();
        let write = database.begin_write().unwrap();
        for (id, at, due) in [
            ("all clocks ahead", now + day, now + day),
            ("incomplete", now - 1_000, now - 9_000),
            ("not due", now - 9_000, now + 1_000),
            ("store ahead", now + day, now - 9_000),
            ("store ahead, incomplete", now + day, now - 1_000),
        ] {
            let transition = serde_json::json!({"before": [1, null], "after": [3, null], "at": at});
            let transition = serde_json::from_value(transition).unwrap();
            let entry = Entry { due, transition, awaited: None };
            put(&mut write.open_table(TRANSITIONS).unwrap(), id, &entry).unwrap();
            write.open_table(TRANSITIONS_DUE).unwrap().insert((due, id), ()).unwrap();
        }
        write.commit().unwrap();
        let read = redb::ReadableDatabase::begin_read(&database).unwrap();
        let found = due(&read, now, now - 5_000).unwrap();
        let ids: Vec<&str> = found.iter().map(|(id, _)| id.as_str()).collect();
        assert_eq!(ids, ["store ahead", "all clocks ahead"]);
    }

    #[test]
    fn only_a_change_that_may_be_half_of_a_move_waits_for_the_other_shards() {
        let backend = redb::backends::InMemoryBackend::new();
        let database = redb::Database::builder().create_with_backend(backend).unwrap();
        let update = |id: &str, revision: u64, [existed, exists]: [bool; 2]| {
            let listing = platbook_listing::read(br#"{"Zip": "10001", "ListPrice": 4}"#);
            let state = serde_json::json!({"zip": "10001", "facts": {"price": 5}});
            let transition = serde_json::json!({
                "before": [revision, existed.then_some(&state)],
                "after": [2 * revision + u64::from(exists), exists.then_some(&state)],
                "current": exists.then(|| Profile::new(listing.zip(), &listing)),
                "at": 100 * revision,
            });
            let transition = serde_json::from_value(transition).unwrap();
            Update { id: id.to_string(), transition, is_relevant: true, is_move: false }
        };
        let changes = vec![
            update("deleted", 1, [true, false]),
            update("edited", 1, [true, true]),
            update("inserted", 1, [false, true]),
            update("inserted", 2, [true, true]),
        ];
        let write = database.begin_write().unwrap();
        add(&write, changes, Due { change: 300, deletion: 400 }, &Position::default()).unwrap();
        write.commit().unwrap();
        let read = redb::ReadableDatabase::begin_read(&database).unwrap();
        for (now, resolved, expected) in [
            (299, 200, ""),
            (400, 99, "edited"),
            (399, 100, "edited inserted"),
            (400, 100, "edited inserted deleted"),
        ] {
            let ids = due(&read, now, resolved).unwrap().into_iter().map(|(id, _)| id);
            assert_eq!(Vec::from_iter(ids).join(" "), expected);
        }
    }

    #[test]
    fn a_slip_stays_in_the_queue_until_it_has_stood_for_a_day() {
        use platbook_listing::price::SLIP_WAIT_MS;

        let backend = redb::backends::InMemoryBackend::new();
        let database = redb::Database::builder().create_with_backend(backend).unwrap();
        let listing = platbook_listing::read(br#"{"Zip": "10001", "ListPrice": 50}"#);
        let state = |price: u64| serde_json::json!({"zip": "10001", "facts": {"price": price}});
        let transition = serde_json::json!({
            "before": [2, state(500)], "after": [5, state(50)], "at": 0,
            "current": Profile::new(listing.zip(), &listing),
        });
        let transition = serde_json::from_value(transition).unwrap();
        let update = Update { id: "a".to_string(), transition, is_relevant: true, is_move: false };
        let write = database.begin_write().unwrap();
        add(&write, vec![update], Due { change: 1, deletion: 1 }, &Position::default()).unwrap();
        let prices = [1, SLIP_WAIT_MS - 1, SLIP_WAIT_MS, SLIP_WAIT_MS + 1].map(|now| {
            let taken = take(&write, ["a".to_string()].into_iter(), now, now).unwrap();
            taken.first()?.1.current.as_ref()?.list_price()
        });
        assert_eq!(prices, [Some(500), Some(500), Some(50), None]);
    }

    #[test]
    fn a_row_of_format_1_round_trips() {
        let state = serde_json::json!({"zip": "10001", "facts": {"price": 5, "status": "Active"}});
        let transition = serde_json::json!({"before": [1, null], "after": [3, state], "at": 7});
        let row = serde_json::json!({"due": 9, "waiting": transition});
        let entry: Entry = serde_json::from_str(&row.to_string()).unwrap();
        assert_eq!(serde_json::to_value(entry).unwrap(), row);
    }
}
