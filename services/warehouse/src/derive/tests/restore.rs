//! A restore of the store adds no event, and leaves the surviving history as it was.

use std::collections::BTreeMap;

use platbook_protocol::Revision;

use super::late::{DAY_MS, Script, home, offer, start};
use super::store::{Sent, Store};
use super::*;
use crate::progress::{self, Replacement};
use crate::resync::{Baseline, Deletion, Verdict};
use crate::stored::{StoredRow, visit};

const EVENT: &str = "zip id day event price price_before";

pub(super) fn delete(day: u64) -> Sent {
    Sent { body: None, ..offer(day, 0) }
}

/// Returns a message as a reconciliation sends it.
fn resent(day: u64, sent: &Sent) -> Sent {
    Sent { at: start() + day * DAY_MS, ..sent.clone() }
}

impl Script {
    /// Replaces the store with one that has had only the messages in `backup`, and writes what the
    /// writer would make of its first snapshot.
    pub(super) async fn restore(&mut self, day: u64, backup: &[Sent]) {
        let now = TimeMs(start() + day * DAY_MS);
        self.warehouse.now = now;
        self.store = Store { is_sequenced: self.store.is_sequenced, ..Store::default() };
        backup.iter().for_each(|sent| self.store.receive(sent, TimeMs(sent.at)));
        let changes = std::mem::take(&mut self.store.changes).into_iter().map(|it| it.written);
        let versions = changes.filter(|it| it.body.is_some()).map(|it| (it.id.clone(), it));
        let mut listings: BTreeMap<String, Written> = versions.collect();
        for (id, (register, trail)) in &mut self.store.registers {
            *trail = Default::default();
            register.revision = if register.alive { Revision::at(now) } else { Revision(0) };
            listings.retain(|other, _| other != id || register.alive);
        }
        self.store.reports.clear();

        let mut table = self.warehouse.open(changes::TABLE).await;
        let replacement = Replacement { cluster: day.to_string(), at: now.0, is_restored: true };
        let switch = [progress::replace_cluster(table.snapshot(), &replacement)];
        table.commit("SET CLUSTER", &switch, |_| true).await.unwrap();
        let mut baseline = Baseline::default();
        baseline.load(&table, vec![ranges::ALL]).await.unwrap();
        let mut rows = Vec::new();
        for listing in listings.values() {
            let row = Row { revision: Revision::at(now).0, changed_at: now, ..listing.row() };
            let is_marked = baseline.judge_restored(&row, true) == Verdict::Restore(None);
            rows.push(Row {
                reason: if is_marked { Reason::RestoredState } else { Reason::State },
                ..row
            });
        }
        let mut lost = Vec::new();
        let collect = |row: StoredRow<'_>| {
            let (zip, id, revision) = (row.zip.to_string(), row.id.to_string(), row.revision);
            let deletion = Deletion { position: Some((1, 1)), zip, id, revision };
            lost.extend(baseline.take_missing(&row).then_some(deletion));
        };
        visit(&table, collect).await.unwrap();
        rows.extend(lost.iter().map(|it| Row { reason: Reason::RestoredResync, ..it.row(now) }));
        self.warehouse.append(&rows).await;
        self.warehouse.derive().await;
    }

    pub(super) async fn events(&self) -> Vec<String> {
        self.warehouse.select(market::EVENTS_TABLE, EVENT).await
    }

    /// Returns the ZIP, ID, price and times of each version. Those that differ only in their
    /// revision are joined.
    async fn versions(&self) -> Vec<[String; 5]> {
        let names = "zip id valid_from valid_to list_price";
        let mut versions: Vec<[String; 5]> = Vec::new();
        for row in self.warehouse.select(history::TABLE, names).await {
            let cells: Vec<String> = row.split(',').map(String::from).collect();
            let row: [String; 5] = cells.try_into().unwrap();
            match versions.last_mut() {
                Some(last) if (&last[..2], &last[3], &last[4]) == (&row[..2], &row[2], &row[4]) => {
                    last[3] = row[3].clone();
                }
                _ => versions.push(row),
            }
        }
        versions
    }

    pub(super) async fn of(messages: &[Sent], day: u64) -> Script {
        let mut script = Script::new().await;
        script.warehouse.limits = LIMITS;
        messages.iter().for_each(|sent| script.store.receive(sent, TimeMs(sent.at)));
        script.settle(day).await;
        script
    }

    pub(super) async fn settle(&mut self, day: u64) {
        self.warehouse.now.0 = start() + day * DAY_MS;
        self.warehouse.catch_up(&mut self.store).await;
        self.warehouse.derive().await;
    }

    async fn assert_equals(&self, expected: &Script, context: &str) {
        assert_eq!(self.events().await, expected.events().await, "{context}");
        assert_eq!(self.versions().await, expected.versions().await, "{context}");
    }
}

/// Returns one listing for each kind of change that can follow a backup on day 1.
fn lives() -> Vec<Vec<Sent>> {
    let lives = [
        vec![offer(0, 500)],
        vec![offer(0, 500), offer(2, 490), offer(3, 480)],
        vec![offer(0, 500), home(2, 0, 500, "Pending"), home(3, 0, 500, "Closed")],
        vec![offer(0, 500), offer(2, 490), delete(3)],
        vec![offer(0, 500), delete(1), offer(3, 480)],
        vec![offer(0, 500), home(2, 1, 500, "Active"), home(3, 1, 490, "Active")],
        vec![offer(0, 500), home(2, 1, 490, "Active"), delete(3)],
        vec![offer(2, 500), offer(3, 490)],
        vec![offer(2, 500), offer(3, 490), delete(4)],
    ];
    let name = |(number, life): (usize, Vec<Sent>)| {
        life.into_iter().map(|sent| Sent { id: format!("L{number}"), ..sent }).collect()
    };
    lives.into_iter().enumerate().map(name).collect()
}

#[tokio::test]
async fn an_old_version_to_which_a_restore_adds_a_restriction_causes_no_event() {
    let undated = |day, price: u32, is_shown: bool| {
        let body = json!({
            "StandardStatus": "Active", "ListPrice": price, "InternetAddressDisplayYN": is_shown,
        });
        Sent { modified: None, body: Some(body.to_string()), ..offer(day, 0) }
    };
    let all = [undated(0, 500_000, true), undated(2, 490_000, false)];
    let expected = Script::of(&all, 9).await;
    let mut script = Script::of(&all, 5).await;
    script.restore(6, &[undated(0, 500_000, false)]).await;
    assert_eq!(script.events().await, expected.events().await);
    script.receive(7, &resent(7, &all[1]));
    script.settle(9).await;
    script.assert_equals(&expected, "reconciled").await;
}

#[tokio::test]
async fn a_restore_adds_no_event_and_a_replay_or_reconciliation_repeats_none() {
    let all = lives().concat();
    let (backup, lost): (Vec<Sent>, Vec<Sent>) =
        all.iter().cloned().partition(|sent| sent.at <= start() + DAY_MS);
    let expected = Script::of(&all, 9).await;
    let reversed = lost.iter().rev().cloned().collect();
    let copy = lives().iter().map(|life| resent(7, life.last().unwrap())).collect();
    for (name, repair) in [("replay", lost), ("reversed", reversed), ("reconciliation", copy)] {
        let mut script = Script::of(&all, 5).await;
        script.restore(6, &backup).await;
        assert_eq!(script.events().await, expected.events().await, "{name}");
        let versions = script.versions().await;
        let open = versions.iter().filter(|it| it[3] == format!("{}000", history::OPEN_END.0));
        let present = Vec::from_iter(open.map(|it| format!("{} {} {}", it[0], it[1], it[4])));
        assert_eq!(present, [0, 1, 2, 3, 5, 6].map(|id| format!("{} L{id} 500000", zip(0))));

        // A round in the middle of the repair sees the listings on their way.
        for (day, half) in [(7, 0), (8, 1)] {
            for (at, sent) in repair.iter().enumerate() {
                let is_first = repair[..at].iter().all(|other| other.id != sent.id);
                if is_first == (half == 0) {
                    script.receive(day, sent);
                }
            }
            script.settle(day).await;
            assert_eq!(script.events().await, expected.events().await, "{name}, day {day}");
        }
        script.settle(9).await;
        script.assert_equals(&expected, name).await;
        script.warehouse.assert_equals_rebuild(name).await;
    }
}

#[tokio::test]
async fn the_feed_continues_from_the_versions_that_a_restore_has_lost() {
    let backup =
        Vec::from_iter(lives().concat().into_iter().filter(|it| it.at <= start() + DAY_MS));
    // The first change waits in the queue during the outage, and the second follows the restore.
    for (day, place) in [(5, 0), (7, 0), (7, 2)] {
        let context = &format!("day {day}, ZIP {place}");
        let next =
            |life: &Vec<Sent>| Sent { id: life[0].id.clone(), ..home(day, place, 470, "Active") };
        let next: Vec<Sent> = lives().iter().map(next).collect();
        let expected = Script::of(&[lives().concat(), next.clone()].concat(), 8).await;
        let mut script = Script::of(&lives().concat(), 4).await;
        script.restore(6, &backup).await;
        next.iter().for_each(|sent| script.receive(8, sent));
        script.settle(8).await;
        assert_eq!(script.events().await, expected.events().await, "{context}");
        assert_eq!(script.versions().await == expected.versions().await, day == 5, "{context}");
    }
}

#[tokio::test]
async fn a_restore_that_undoes_a_mistake_stays_in_the_history() {
    let mut script = Script::of(&[offer(0, 500), offer(2, 50)], 3).await;
    script.restore(4, &[offer(0, 500)]).await;
    script.restore(5, &[offer(0, 500)]).await;
    script.deliver(7, offer(7, 490)).await;
    assert_eq!(script.prices().await, [(0, 500), (2, 50), (4, 500), (5, 500), (7, 490)]);
}

#[tokio::test]
async fn a_mistyped_price_that_a_restore_undoes_is_an_event_only_if_it_is_replayed() {
    let cuts = async |script: &Script| {
        let events = script.warehouse.select(market::EVENTS_TABLE, "event price").await;
        Vec::from_iter(events.into_iter().filter(|event| event.starts_with("price_")))
    };
    // The price is sent an hour before the restore.
    let at = start() + 3 * DAY_MS - DAY_MS / 24;
    let slip = Sent { at, modified: Some(at), ..offer(2, 50) };
    for (next, expected) in [(offer(7, 490), "price_cut,490000"), (slip.clone(), "price_cut,50000")]
    {
        let mut script = Script::of(&[offer(0, 500), slip.clone()], 3).await;
        script.restore(3, &[offer(0, 500)]).await;
        script.settle(5).await;
        assert_eq!(cuts(&script).await, [""; 0]);
        script.deliver(7, next).await;
        assert_eq!(cuts(&script).await, [expected]);
        script.warehouse.assert_equals_rebuild(expected).await;
    }
}

#[tokio::test]
async fn a_version_that_only_the_backup_has_is_an_event() {
    let messages = [offer(0, 500), offer(2, 490)];
    let mut script = Script::of(&messages[..1], 1).await;
    script.restore(4, &messages).await;
    assert_eq!(script.events().await, Script::of(&messages, 4).await.events().await);
}

#[tokio::test]
async fn a_late_version_takes_its_place_whatever_the_restored_store_makes_of_it() {
    // The store has a tombstone without a revision, an older version, or nothing.
    for (ending, saved) in [(true, 4), (false, 1), (true, 0)] {
        let mut messages = vec![offer(0, 500), offer(1, 490), offer(3, 470)];
        messages.extend(ending.then(|| delete(4)));
        let mut script = Script::of(&messages, 5).await;
        script.restore(6, &messages[..saved]).await;
        script.deliver(7, offer(2, 480)).await;
        let prices = script.prices().await;
        assert_eq!(prices[..4], [(0, 500), (1, 490), (2, 480), (3, 470)], "{saved}");
        messages.insert(2, offer(2, 480));
        assert_eq!(script.events().await, Script::of(&messages, 7).await.events().await, "{saved}");
    }
}

/// Delivers one listing for each case: `before`, of which the backup has the first `saved`, and
/// `after` the restore on day 6. Returns the script, and one that was never restored.
async fn restored(cases: &[(&[Sent], usize, &[Sent])], is_sequenced: bool) -> [Script; 2] {
    let (mut before, mut backup, mut after) = (vec![], vec![], vec![]);
    for (number, (early, saved, late)) in cases.iter().enumerate() {
        let named = |sent: &Sent| Sent { id: format!("L{number}"), ..sent.clone() };
        before.extend(early.iter().map(named));
        backup.extend(early[..*saved].iter().map(named));
        after.extend(late.iter().map(named).enumerate());
    }
    let mut scripts = [Script::new().await, Script::new().await];
    for (script, is_restored) in scripts.iter_mut().zip([true, false]) {
        script.warehouse.limits = LIMITS;
        script.store.is_sequenced = is_sequenced;
        before.iter().for_each(|sent| script.receive(5, sent));
        script.settle(5).await;
        if is_restored {
            script.restore(6, &backup).await;
        }
        // Each message of a listing has a round of its own.
        for (place, day) in (7..10).enumerate() {
            after.iter().filter(|it| it.0 == place).for_each(|it| script.receive(day, &it.1));
            script.settle(day).await;
        }
    }
    scripts
}

#[tokio::test]
async fn old_versions_take_their_place_whenever_they_are_sent_to_a_restored_store() {
    let [first, second, third] = [offer(1, 500), offer(2, 490), offer(3, 480)];
    let [cut, deleted] = [third.clone(), delete(4)].map(|last| [first.clone(), last]);
    let whole = [first.clone(), second.clone(), delete(4)];
    let cases: [(&[Sent], usize, &[Sent]); 6] = [
        // A version that the history lacks is sent during the outage, or after the restore.
        (&cut, 1, &[resent(5, &second)]),
        (&cut, 1, &[resent(7, &second), offer(8, 470)]),
        (&deleted, 1, &[resent(7, &second)]),
        // The snapshot cannot mention a listing that was created and deleted after the backup.
        (&whole, 0, &[resent(7, &first), resent(8, &second)]),
        // The restored version began before the repeat that wrote its row.
        (&[resent(2, &first), first.clone(), third.clone()], 1, &[]),
        // The store gets its own version again, and then has a reason to report both copies.
        (&cut, 2, &[third.clone(), second.clone()]),
    ];
    for is_sequenced in [false, true] {
        let [script, expected] = restored(&cases, is_sequenced).await;
        assert_eq!(script.events().await, expected.events().await, "{is_sequenced}");
        let past = async |script: &Script| {
            let mut versions = script.versions().await;
            versions.retain(|it| it[2] < format!("{}000", start() + 6 * DAY_MS));
            Vec::from_iter(versions.into_iter().map(|[_, id, from, _, price]| [id, from, price]))
        };
        assert_eq!(past(&script).await, past(&expected).await, "{is_sequenced}");
        script.warehouse.assert_equals_rebuild("old versions").await;
    }
}

#[tokio::test]
async fn a_version_that_loses_to_a_tombstone_of_the_backup_gives_its_events_and_a_gap() {
    let mut script = Script::of(&[delete(4)], 5).await;
    script.restore(6, &[delete(4)]).await;
    script.deliver(7, offer(1, 500)).await;
    assert_eq!((script.events().await.len(), script.warehouse.unplaced().await), (2, vec![(1, 7)]));
}

#[tokio::test]
async fn a_version_that_lost_to_an_earlier_delete_stays_deleted_if_a_restore_loses_both() {
    let version = offer(3, 490);
    let only_late = [delete(4), version.clone()];
    let returned = [offer(1, 500), delete(2), delete(4), version.clone()];
    let again = [resent(7, &version), Sent { modified: Some(delete(4).at), ..delete(8) }];
    let cases: [(&[Sent], usize, &[Sent]); 4] = [
        (&only_late, 0, &again),
        (&only_late, 0, &[version.clone(), delete(4)]),
        (&only_late, 0, &[again[0].clone(), offer(8, 480)]),
        (&returned, 2, &again),
    ];
    for is_sequenced in [false, true] {
        let [script, expected] = restored(&cases, is_sequenced).await;
        assert_eq!(script.events().await, expected.events().await, "{is_sequenced}");
        script.warehouse.assert_equals_rebuild("late deletion").await;
    }
}

#[tokio::test]
async fn a_delete_that_finds_nothing_in_a_restored_store_is_still_an_event() {
    let all = [offer(0, 500), delete(1), offer(2, 490), delete(5), offer(6, 480)];
    // The backup lacks the listing, or has an earlier tombstone. The listing may then return.
    for (saved, count) in [(0, 4), (0, 5), (2, 4), (2, 5)] {
        let mut script = Script::of(&all[..3], 3).await;
        script.cut_over(3).await;
        script.restore(4, &all[..saved]).await;
        for sent in &all[3..count] {
            script.deliver((sent.at - start()) / DAY_MS, sent.clone()).await;
        }
        let context = &format!("{saved} in the backup, {count} in all");
        let expected = Script::of(&all[..count], 6).await.events().await;
        assert_eq!(script.events().await, expected, "{context}");
        script.warehouse.assert_equals_rebuild(context).await;
    }
}
