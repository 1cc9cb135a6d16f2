//! A listing that is deleted in one ZIP and returns in another keeps its events.

use super::late::{Script, home};
use super::store::Sent;
use super::*;

/// Returns a script with two ranges, and a ZIP that is not in the range of the first one.
pub(super) async fn divided() -> (Script, usize) {
    let mut script = Script::new().await;
    script.warehouse.limits = LIMITS;
    let halves = SlotRange::partition(2);
    Layout::refine(&mut script.warehouse.changes, &halves).await.unwrap();
    let half = |at: &usize| ranges::has_zip(halves[0], &zip(*at));
    (script, (1..).find(|at| half(at) != half(&0)).unwrap())
}

pub(super) fn sale(day: u64, place: usize, address: &str, price: u32) -> Sent {
    let mut sent = home(day, place, 500, "Closed");
    let facts = format!(
        r#"{{"CloseDate":"2024-01-20","ClosePrice":{price}000,"UnparsedAddress":"{address}","#
    );
    sent.body = sent.body.map(|body| body.replace('{', &facts));
    sent
}

fn delete(day: u64) -> Sent {
    Sent { body: None, ..home(day, 0, 0, "") }
}

pub(super) async fn assert_sales(script: &Script, places: &[usize], context: &str) {
    let expected: Vec<String> = places.iter().map(|at| format!("{},closed", zip(*at))).collect();
    assert_eq!(
        script.warehouse.select(market::EVENTS_TABLE, "zip event").await,
        expected,
        "{context}"
    );
    script.warehouse.assert_equals_rebuild(context).await;
}

#[tokio::test]
async fn a_sale_counts_once_in_whatever_order_its_deletion_and_its_return_are_derived() {
    for order in ["deletion first", "together", "return first"] {
        let (mut script, other) = divided().await;
        script.deliver(0, sale(0, 0, "1 Elm St", 500)).await;
        script.receive(1, &delete(1));
        let mut day = 1;
        if order == "deletion first" {
            script.deliver(1, delete(1)).await;
            day = 40;
            script.deliver(day, delete(1)).await;
        }
        script.receive(day + 1, &sale(day + 1, other, "1 Elm Street", 500));
        if order == "return first" {
            script.warehouse.read_changes(&mut script.store, &zip(0)).await;
            script.warehouse.derive().await;
        }
        script.warehouse.catch_up(&mut script.store).await;
        script.warehouse.derive().await;
        assert_sales(&script, &[other], order).await;
    }
}

#[tokio::test]
async fn an_imported_sale_counts_once_if_the_first_load_corrects_its_zip() {
    let (mut script, other) = divided().await;
    script.import(sale(0, 0, "1 Elm St", 500)).await;
    script.cut_over(2).await;
    script.deliver(3, sale(3, other, "1 Elm St", 500)).await;
    assert_sales(&script, &[other], "import").await;
}

#[tokio::test]
async fn a_sale_stays_if_another_home_gets_its_id() {
    let (mut script, other) = divided().await;
    script.deliver(0, sale(0, 0, "1 Elm St", 500)).await;
    script.deliver(1, delete(1)).await;
    script.deliver(2, sale(2, other, "7 Oak Ave", 300)).await;
    assert_sales(&script, &[0, other], "another home").await;
}

#[tokio::test]
async fn an_id_that_has_left_none_of_its_zips_gets_no_record() {
    let mut warehouse = Warehouse::new("2024-01-25").await;
    warehouse.put(0..3, 500_000).await;
    // An inferred deletion makes the round join its new listings with the whole index.
    let deletion = Row { op: Op::Delete, ..row("b", warehouse.now.0, Reason::Resync, None) };
    warehouse.append(&[deletion]).await;
    warehouse.derive().await;
    let mut copies = 0;
    let ledger = Ledger::open(&warehouse.changes).await.unwrap();
    ledger.visit(ranges::ALL, None, |_, _, _| copies += 1).await.unwrap();
    assert_eq!(copies, 0);
}
