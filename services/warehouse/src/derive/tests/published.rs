//! A version that was published out of order takes its place in the provider's order.

use platbook_storage::Erasure;

use super::late::{DAY_MS, Script, home, offer, start};
use super::store::Sent;
use super::*;
use crate::late::{self, unplaced_periods};

impl Feed {
    /// Sends some dated versions after a successor. Their modification times then give the history
    /// that `messages` has. Each listing's messages must be adjacent, and in order.
    pub(super) fn publish_late(&mut self, messages: &[Sent]) -> Vec<Sent> {
        let mut published = Vec::new();
        for life in messages.chunk_by(|a, b| a.id == b.id) {
            let mut successor = None;
            for mut sent in life.iter().rev().cloned() {
                let is_original = sent.modified == Some(sent.at);
                let copies = life.iter().filter(|other| other.body == sent.body).count();
                let may_wait = is_original && sent.body.is_some() && copies == 1;
                match successor.filter(|_| may_wait && self.rng.random_bool(0.4)) {
                    Some(at) => sent.at = at + self.rng.random_range(1..4 * DAY_MS),
                    None if is_original => successor = Some(sent.at),
                    None => {}
                }
                published.push(sent);
            }
        }
        published
    }
}

impl Warehouse {
    /// Returns the first and last day of each period that may lack a version.
    pub(super) async fn unplaced(&self) -> Vec<(u64, u64)> {
        let day = |at: TimeMs| (at.0 - start()) / DAY_MS;
        let periods = unplaced_periods(self.open(changes::TABLE).await.snapshot());
        periods.into_iter().map(|span| (day(span.from), day(span.until))).collect()
    }
}

impl Script {
    /// Sends a message on a day, whenever it was modified.
    async fn publish(&mut self, day: u64, sent: Sent) {
        self.deliver(day, sent_on(day, sent)).await;
    }

    async fn event_kinds(&self) -> String {
        let rows = self.warehouse.select(market::EVENTS_TABLE, "zip ordinal event price").await;
        Vec::from_iter(rows.iter().map(|row| row.splitn(3, ',').last().unwrap())).join(" ")
    }

    async fn stored(&self) -> (usize, usize) {
        let records = self.warehouse.open(late::TABLE).await.files().count();
        (self.warehouse.assert_revisions(&self.store, "stored").await, records)
    }
}

fn sent_on(day: u64, sent: Sent) -> Sent {
    Sent { at: start() + day * DAY_MS, ..sent }
}

fn with(mut sent: Sent, field: &str, value: serde_json::Value) -> Sent {
    let mut body: serde_json::Value = sent.body.unwrap().parse().unwrap();
    body[field] = value;
    sent.body = Some(body.to_string());
    sent
}

/// Returns an offer that only its sequence number orders.
fn numbered(number: u64, price: u32) -> Sent {
    with(offer(number, price), "ModificationTimestamp", json!(null))
}

#[tokio::test]
async fn a_redriven_version_is_stored_once_and_the_others_keep_their_times() {
    let mut script = Script::new().await;
    script.publish(10, offer(9, 500)).await;
    script.publish(13, offer(9, 500)).await;
    script.publish(15, offer(14, 470)).await;
    script.publish(16, offer(12, 480)).await;
    script.publish(17, offer(2, 510)).await;
    assert_eq!(script.prices().await, [(2, 510), (10, 500), (12, 480), (15, 470)]);
    let stored = script.stored().await;
    for (day, sent) in [(18, offer(12, 480)), (19, offer(9, 500)), (20, offer(2, 510))] {
        script.publish(day, sent).await;
    }
    assert_eq!((script.stored().await, stored.0), (stored, 4));
    script.warehouse.assert_equals_rebuild("redrive").await;
}

#[tokio::test]
async fn a_version_without_room_still_gives_its_events() {
    let mut script = Script::new().await;
    for (ms, sent) in (0..).zip([offer(1, 500), offer(3, 480), home(2, 0, 490, "Pending")]) {
        script.receive(6, &Sent { at: start() + 5 * DAY_MS + ms, ..sent });
    }
    script.publish(6, offer(3, 480)).await;
    assert_eq!(script.prices().await, [(5, 500), (5, 480)]);
    let expected =
        "new,500000 price_cut,490000 pending,490000 price_cut,480000 back_on_market,480000";
    assert_eq!(script.event_kinds().await, expected);
}

#[tokio::test]
async fn sequence_numbers_place_undated_versions_and_deletes() {
    let mut script = Script::new().await;
    script.store.is_sequenced = true;
    let delete = Sent { body: None, ..offer(4, 0) };
    let messages = [numbered(1, 500), numbered(3, 500), numbered(5, 470), delete, numbered(2, 480)];
    for (day, sent) in (10..).zip(messages.iter().cycle().take(10)) {
        script.publish(day, sent.clone()).await;
    }
    let expected =
        "new,500000 price_cut,480000 price_rise,500000 removed, shown,470000 price_cut,470000";
    assert_eq!(script.event_kinds().await, expected);
    assert_eq!((script.stored().await.0, script.warehouse.unplaced().await), (4, vec![]));
    script.warehouse.assert_equals_rebuild("numbered").await;
}

#[tokio::test]
async fn a_version_that_a_snapshot_outranks_precedes_it() {
    for (is_sequenced, version) in
        [(false, offer as fn(_, _) -> _), (true, offer), (true, numbered)]
    {
        let mut script = Script::new().await;
        script.store.is_sequenced = is_sequenced;
        script.snapshot(8, version(5, 480));
        script.publish(9, version(2, 500)).await;
        script.publish(10, version(3, 490)).await;
        script.publish(11, version(11, 470)).await;
        script.publish(12, version(5, 480)).await;
        let prices = Vec::from_iter(script.prices().await.into_iter().map(|(_, price)| price));
        assert_eq!(prices, [500, 490, 480, 470]);
        assert_eq!((script.stored().await.0, script.warehouse.unplaced().await), (4, vec![]));
    }
}

#[tokio::test]
async fn a_version_whose_place_is_unknown_is_recorded_instead() {
    let mut script = Script::new().await;
    script.publish(1, offer(1, 500)).await;
    script.publish(4, offer(4, 470)).await;
    script.publish(5, with(offer(1, 500), "PhotosCount", json!(3))).await;
    assert_eq!(script.warehouse.unplaced().await, []);
    script.publish(6, offer(1, 490)).await;
    assert_eq!(script.warehouse.unplaced().await, [(1, 4)]);
    assert_eq!((script.prices().await, script.stored().await.0), (vec![(1, 500), (4, 470)], 2));

    // A snapshot has no sequence number, so it may precede or follow the late version.
    let mut script = Script::new().await;
    script.store.is_sequenced = true;
    script.snapshot(2, numbered(2, 500));
    script.publish(4, numbered(4, 470)).await;
    script.publish(5, numbered(3, 490)).await;
    assert_eq!(script.warehouse.unplaced().await, [(2, 4)]);
    assert_eq!(script.prices().await, [(2, 500), (4, 470)]);
}

#[tokio::test]
async fn a_late_opt_out_hides_its_period_and_a_late_fragment_reveals_nothing() {
    let hidden =
        |day, price| with(offer(day, price), "InternetEntireListingDisplayYN", json!(false));
    let mut script = Script::new().await;
    script.publish(1, offer(1, 500)).await;
    script.publish(5, offer(5, 500)).await;
    script.publish(6, hidden(2, 444)).await;
    script.publish(7, with(offer(3, 333), "StandardStatus", json!(null))).await;
    assert_eq!(script.prices().await, [(1, 500), (2, 444), (5, 500)]);
    assert_eq!(script.event_kinds().await, "new,500000 hidden, shown,500000");

    // The fragment has a row by the time that the opt-out arrives.
    let whole = |sent| with(sent, "UnparsedAddress", json!("1 Elm St"));
    let mut script = Script::new().await;
    script.publish(1, whole(offer(1, 500))).await;
    script.publish(5, whole(offer(5, 500))).await;
    script.publish(6, offer(3, 333)).await;
    script.publish(7, whole(hidden(2, 444))).await;
    assert_eq!(script.event_kinds().await, "new,500000 hidden, shown,500000");
    assert_eq!(script.warehouse.unplaced().await, [(1, 5)]);
}

#[tokio::test]
async fn a_first_version_from_1970_begins_just_before_its_successor() {
    let mut script = Script::new().await;
    script.publish(3, offer(3, 470)).await;
    let ancient = with(offer(0, 500), "ModificationTimestamp", json!("1970-01-02T00:00:00Z"));
    script.publish(4, Sent { modified: Some(DAY_MS), ..ancient }).await;
    assert_eq!(script.prices().await, [(2, 500), (3, 470)]);
}

#[tokio::test]
async fn a_version_from_before_an_erasure_does_not_return_however_late_it_is_sent() {
    for (is_sequenced, version) in
        [(false, offer as fn(_, _) -> _), (true, offer), (true, numbered)]
    {
        let mut script = Script::new().await;
        script.store.is_sequenced = is_sequenced;
        script.receive(3, &Sent { body: None, ..offer(3, 0) });
        let erasure = Erasure::new("a", start() + 4 * DAY_MS);
        erasure.save(&**script.warehouse.changes.storage()).await.unwrap();
        for (day, modified, price) in
            [(5, 1, 510), (6, 6, 500), (8, 8, 480), (9, 2, 520), (10, 7, 490)]
        {
            script.publish(day, version(modified, price)).await;
        }
        let prices = Vec::from_iter(script.prices().await.into_iter().map(|(_, price)| price));
        assert_eq!((prices, script.stored().await.0), (vec![500, 490, 480], 3));
    }
}
