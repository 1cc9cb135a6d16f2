//! An archive joins the live history, whatever has happened to the store.

use platbook_protocol::{Revision, Slot};

use super::late::{DAY_MS, Script, offer, start};
use super::restore::delete;
use super::returns::{assert_sales, divided, sale};
use super::store::Sent;
use super::*;
use crate::cutover;
use crate::import::Linked;

impl Script {
    /// Writes what a merge would make of messages in one ZIP, if it had begun on day 0.
    async fn archive(&mut self, messages: &[Sent]) {
        let zip = &messages[0].zip;
        let rows = messages.iter().map(|sent| Row {
            zip,
            op: sent.body.as_ref().map_or(Op::Delete, |body| Op::Upsert(body.as_bytes())),
            revision: Revision::at(TimeMs(sent.at)).0 + 16,
            effective_at: Some(TimeMs(sent.at)),
            ..row(&sent.id, sent.at, Reason::Import, None)
        });
        self.warehouse.append(&Vec::from_iter(rows)).await;
        let actions = [Linked::action(TimeMs(start()), 0), cutover::import_marker()];
        self.warehouse.changes.commit("WRITE", &actions, |_| true).await.unwrap();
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
async fn an_archive_that_is_ahead_of_the_store_refutes_the_assumed_deletion() {
    let all = [offer(0, 500), offer(3, 490)];
    let mut script = Script::new().await;
    script.archive(&all).await;
    script.cut_over(2).await;
    script.deliver(4, all[1].clone()).await;
    assert_eq!(script.events().await, Script::of(&all, 4).await.events().await);
}

#[tokio::test]
async fn a_redriven_version_begins_before_the_export_that_repeats_its_archived_predecessor() {
    let sent_on = |day, sent| Sent { at: start() + day * DAY_MS, ..sent };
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
