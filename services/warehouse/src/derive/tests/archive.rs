//! An archive joins the live history, whatever has happened to the store.

use arrow_array::StringArray;
use platbook_protocol::{Revision, Slot};

use super::late::{DAY_MS, Script, offer, start};
use super::restore::delete;
use super::returns::{assert_sales, divided, sale};
use super::store::Sent;
use super::*;
use crate::changes::{CHANGED_AT, ORIGIN};
use crate::column::{arrow_schema, with_column};
use crate::file::{Effort, FileWriter};
use crate::gaps::gaps;
use crate::late::Span;
use crate::linked::Linked;
use crate::{cutover, origin};

impl Script {
    /// Writes what a merge would make of messages in one ZIP and month, if it had begun on day 0.
    async fn archive(&mut self, messages: &[Sent]) {
        let zip = &messages[0].zip;
        let rows = messages.iter().map(|sent| Row {
            zip,
            op: sent.body.as_ref().map_or(Op::Delete, |body| Op::Upsert(body.as_bytes())),
            revision: Revision::at(TimeMs(sent.at)).0 + 16,
            effective_at: Some(TimeMs(sent.at)),
            ..row(&sent.id, sent.at, Reason::Import, None)
        });
        let table = &mut self.warehouse.changes;
        let (schema, rows) = (arrow_schema(changes::columns()), Vec::from_iter(rows));
        let batch = changes::batch(&schema, &rows, &Interpreter::of(table).unwrap()).unwrap();
        let numbers = messages.iter().map(|it| self.store.is_sequenced.then(|| it.sequence()));
        let origins = StringArray::from_iter(numbers.map(|it| it.map(origin::encode_sequence)));
        let mut writer = FileWriter::new(schema, CHANGED_AT, CHANGED_AT, Effort::Fast).unwrap();
        writer.write(&with_column(&batch, ORIGIN, Arc::new(origins)).unwrap()).unwrap();
        let file = table.write(Month::of(rows[0].changed_at), writer.finish().unwrap()).await;
        let linked = Linked::action(TimeMs(start()), 0);
        let actions = [Action::Add(file.unwrap()), linked, cutover::import_marker()];
        table.commit("WRITE", &actions, |_| true).await.unwrap();
    }

    async fn sequenced() -> Script {
        let mut script = Script::new().await;
        script.warehouse.limits = LIMITS;
        script.store.is_sequenced = true;
        script
    }

    /// Returns the events without their days, which depend on the send times.
    async fn undated_events(&self) -> Vec<String> {
        self.warehouse.select(market::EVENTS_TABLE, "ordinal event price").await
    }
}

/// Returns a message with the same sequence number and another send time.
fn sent_on(day: u64, sent: Sent) -> Sent {
    Sent { at: start() + day * DAY_MS, ..sent }
}

/// Returns an offer whose body has no modification time.
fn undated(day: u64, price: u32) -> Sent {
    let body = json!({"StandardStatus": "Active", "ListPrice": price * 1_000});
    Sent { body: Some(body.to_string()), ..offer(day, price) }
}

#[tokio::test]
async fn an_archive_joins_the_live_history_by_sequence_number_whenever_it_was_sent() {
    let all = [undated(0, 500), delete(1), undated(2, 490), undated(3, 480), undated(6, 470)];
    let expected = Script::of(&all, 6).await.undated_events().await;
    let late = |day, at: usize| sent_on(day, all[at].clone());
    for (name, archive, live) in [
        ("late delete", vec![all[0].clone(), late(4, 1)], all[2..].to_vec()),
        // The archive has the message that the feed begins with, and is ahead of it.
        ("late version", all[..4].to_vec(), vec![late(4, 2), all[4].clone()]),
        ("early delete", all[..3].to_vec(), vec![late(4, 0), late(5, 3), all[4].clone()]),
    ] {
        let mut script = Script::sequenced().await;
        script.archive(&archive).await;
        for sent in live {
            script.deliver((sent.at - start()) / DAY_MS, sent).await;
        }
        assert_eq!(script.undated_events().await, expected, "{name}");
        script.warehouse.assert_equals_rebuild(name).await;
    }
}

#[tokio::test]
async fn a_restore_adds_no_event_to_a_history_that_begins_in_an_archive() {
    let all = [offer(0, 500), offer(1, 490), offer(2, 480), offer(3, 470), offer(4, 460)];
    let expected = Script::of(&all, 7).await;
    // The warehouse follows the store from day 3. The backup has a version that it has recorded, or
    // one that only the archive has.
    for (archived, saved) in [(3, 4), (5, 4), (3, 2), (5, 2)] {
        let context = &format!("{archived} archived, {saved} in the backup");
        let mut script = Script::of(&all[3..], 5).await;
        script.archive(&all[..archived]).await;
        script.restore(6, &all[..saved]).await;
        assert_eq!(script.events().await, expected.events().await, "{context}");
        let restored = (6, 510 - 10 * saved as u64);
        let prices = [expected.prices().await, vec![restored]].concat();
        assert_eq!(script.prices().await, prices, "{context}");
        all[saved..].iter().for_each(|sent| script.receive(7, sent));
        script.settle(7).await;
        assert_eq!(script.events().await, expected.events().await, "{context}, replayed");
    }
}

#[tokio::test]
async fn a_restore_does_not_bring_back_a_version_that_the_archive_has_ended() {
    for (name, version) in [("dated", offer as fn(u64, u32) -> Sent), ("undated", undated)] {
        let all = [version(0, 500), delete(1), version(2, 490), version(6, 480)];
        let mut script = Script::of(&all[..1], 2).await;
        script.archive(&all[..3]).await;
        script.restore(3, &all[..1]).await;
        script.restore(4, &all[..1]).await;
        script.deliver(6, all[3].clone()).await;
        assert_eq!(script.events().await, Script::of(&all, 6).await.events().await, "{name}");
        assert_eq!(script.prices().await, [(0, 500), (2, 490), (6, 480)], "{name}");
    }
}

#[tokio::test]
async fn an_archive_that_is_ahead_of_the_store_refutes_the_assumed_deletion() {
    let all = [offer(0, 500), offer(3, 490)];
    let mut script = Script::new().await;
    script.archive(&all).await;
    script.cut_over(2).await;
    script.deliver(4, all[1].clone()).await;
    assert_eq!(script.events().await, Script::of(&all, 4).await.events().await);
}

#[tokio::test]
async fn the_store_refutes_an_assumed_deletion_when_it_gets_the_imported_version() {
    let expected = Script::of(&[offer(3, 500)], 8).await.events().await;
    // The archived version is from after the cutover if a restore has lost it.
    for (is_archive, cutover) in [(true, 1), (true, 5), (false, 5)] {
        let mut script = Script::new().await;
        if is_archive {
            script.cut_over(cutover).await;
            script.archive(&[offer(3, 500)]).await;
        } else {
            script.import(offer(3, 500)).await;
        }
        script.cut_over(6).await;
        script.deliver(8, Sent { at: start() + 8 * DAY_MS, ..offer(3, 500) }).await;
        let context = &format!("archive: {is_archive}, cutover: {cutover}");
        let events = script.warehouse.select(market::EVENTS_TABLE, "event").await;
        assert_eq!(events.len(), expected.len(), "{context}: {events:?}");
        script.warehouse.assert_equals_rebuild(context).await;
    }
}

#[tokio::test]
async fn a_delete_ends_an_import_that_the_store_has_never_had_in_any_order() {
    let all = [offer(0, 500), delete(2), offer(3, 490)];
    let expected = Script::of(&all, 9).await.events().await;
    // The letters stand for the import, the cutover and the delivery.
    let orders = ["ICD", "IDC", "DIC", "DCI", "CID", "CDI"];
    let cases = orders.into_iter().flat_map(|order| [(order, 2), (order, 3)]);
    let kinds = [(true, false), (true, true), (false, false)];
    for ((order, count), (is_archive, is_sequenced)) in cases.zip(kinds.into_iter().cycle()) {
        let mut script = Script::sequenced().await;
        script.store.is_sequenced = is_sequenced;
        for (day, step) in (5..).zip(order.chars()) {
            script.warehouse.now.0 = start() + day * DAY_MS;
            match step {
                'I' if is_archive => script.archive(&all[..1]).await,
                'I' => script.import(all[0].clone()).await,
                'D' => all[1..count].iter().for_each(|sent| script.receive(day, sent)),
                _ => {}
            }
            match order[..=day as usize - 5].contains('C') {
                true => script.cut_over(day).await,
                false => script.settle(day).await,
            }
        }
        let context = &format!("{order}, {count} messages, {is_archive}, {is_sequenced}");
        // An export does not show that its listings are new.
        let end = if count == 2 { 2 } else { expected.len() };
        assert_eq!(script.events().await[1..], expected[1..end], "{context}");
        script.warehouse.assert_equals_rebuild(context).await;
    }
}

#[tokio::test]
async fn a_later_version_in_the_store_refutes_the_deletion_that_was_assumed_for_an_archive() {
    let all = [offer(3, 500), offer(7, 490)];
    let mut script = Script::new().await;
    script.cut_over(1).await;
    script.archive(&all[..1]).await;
    script.cut_over(5).await;
    script.deliver(7, all[1].clone()).await;
    assert_eq!(script.events().await, Script::of(&all, 7).await.events().await);
}

#[tokio::test]
async fn an_archive_leaves_a_gap_until_the_cutover_unless_the_feed_continues_it() {
    let day = |day| TimeMs(start() + day * DAY_MS);
    for (first, expected) in
        [(offer(4, 490), 1), (offer(2, 490), 0), (sent_on(4, offer(1, 500)), 0)]
    {
        let mut script = Script::new().await;
        script.archive(&[offer(1, 500)]).await;
        let changes = &mut script.warehouse.changes;
        let end = crate::seam::extend(changes.snapshot(), Span { from: day(1), until: day(1) });
        changes.commit("WRITE", end.as_slice(), |_| true).await.unwrap();
        script.cut_over(5).await;
        let found = gaps(&script.warehouse.open(changes::TABLE).await);
        assert_eq!([found[0].from, found[0].until], [Some(day(1)), Some(day(5))]);
        script.receive(6, &first);
        script.cut_over(7).await;
        assert_eq!(gaps(&script.warehouse.open(changes::TABLE).await).len(), expected);
    }
}

#[tokio::test]
async fn a_redriven_version_begins_before_the_export_that_repeats_its_archived_predecessor() {
    let live = [sent_on(4, offer(0, 500)), offer(5, 480), sent_on(6, offer(2, 490))];
    let mut script = Script::of(&live, 7).await;
    script.archive(&[offer(0, 500), live[2].clone()]).await;
    script.settle(7).await;
    assert_eq!(script.prices().await, [(0, 500), (2, 490), (5, 480)]);
}

#[tokio::test]
async fn an_archived_fragment_ends_no_opt_out_of_the_live_history() {
    let mut hidden = offer(0, 500);
    hidden.body =
        hidden.body.map(|it| it.replace('{', r#"{"InternetEntireListingDisplayYN":false,"#));
    let mut script = Script::of(&[hidden, delete(4)], 5).await;
    script.archive(&[Sent { body: Some(r#"{"City":"Bend"}"#.into()), ..offer(2, 0) }]).await;
    script.settle(5).await;
    assert_eq!(script.warehouse.select(history::TABLE, "visibility").await, ["hidden"]);
}

#[tokio::test]
async fn an_archived_sale_counts_once_if_the_store_gets_it_in_another_zip_during_the_merge() {
    for is_deleted in [true, false] {
        let (mut script, other) = divided().await;
        // The round of the other ZIP finds no deletion yet, and the merge has not seen its row.
        script.deliver(3, sale(3, other, "1 Elm St", 500)).await;
        script.settle(4).await;
        let messages = [sale(0, 0, "1 Elm St", 500), delete(1)];
        script.archive(&messages[..1 + usize::from(is_deleted)]).await;
        script.cut_over(5).await;
        assert_sales(&script, &[other], &format!("deleted: {is_deleted}")).await;
    }
}

#[tokio::test]
async fn the_first_round_of_an_archive_reads_no_past_month_of_another_range() {
    let (mut script, other) = divided().await;
    let changes = &mut script.warehouse.changes;
    let range = Layout::of(changes).range_of(Slot::of(zip(0).as_bytes()));
    let foreign = Layout::of(changes).range_of(Slot::of(zip(other).as_bytes()));
    // Reading this file would fail.
    let file = crate::file::Encoded { bytes: "damaged".into(), stats: "{}".into() };
    let file = changes.write_in("2023-06".parse().unwrap(), foreign, false, file).await.unwrap();
    changes.commit("WRITE", &[Action::Add(file)], |_| true).await.unwrap();
    script.archive(&[offer(0, 500), delete(1), offer(2, 490)]).await;
    script.warehouse.now.0 = start() + 3 * DAY_MS;
    let changes = script.warehouse.open(changes::TABLE).await;
    ranges_in(&changes, &mut open_state(&changes).await.unwrap(), &[ranges::ALL]).await.unwrap();
    assert_eq!(derive_range(&changes, range, Mode::Incremental).await.unwrap().rows, 3);
}

#[tokio::test]
async fn a_version_that_was_published_late_leaves_its_archived_predecessors_their_times() {
    let archive = [offer(0, 500), sent_on(4, offer(1, 490)), sent_on(7, offer(2, 480))];
    let live = [offer(6, 460), sent_on(8, offer(3, 470))];
    for is_sequenced in [false, true] {
        let mut script = Script::sequenced().await;
        script.store.is_sequenced = is_sequenced;
        script.archive(&archive).await;
        live.iter().for_each(|sent| script.receive(8, sent));
        script.settle(8).await;
        let mut starts = script.warehouse.select(history::TABLE, "version_from list_price").await;
        starts.dedup();
        let expected = [(0, 0, 500), (4, 0, 490), (4, 1, 480), (4, 2, 470), (6, 0, 460)]
            .map(|(day, ms, price)| format!("{}000,{price}000", start() + day * DAY_MS + ms));
        assert_eq!(starts, expected, "{is_sequenced}");
    }
}
