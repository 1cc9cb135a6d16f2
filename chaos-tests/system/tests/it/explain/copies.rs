//! Every verdict about a service's copy.

use platbook_chaos_tests::cluster::free_addresses;
use platbook_client::status::Explanation;
use platbook_client::{Revision, TimeMs};
use platbook_health::CopyQuery;
use serde_json::json;

use super::Store;

#[test]
fn copies_are_judged_by_lookup_or_by_position() {
    let revision = Revision::at(TimeMs(100_000)).0;
    let unknown = Explanation::default();
    let mut deleted = unknown.clone();
    deleted.revision = Some(revision);
    let mut unwritten = deleted.clone();
    unwritten.live = true;
    let mut live = unwritten.clone();
    live.readable_revision = Some(revision);
    let held =
        |own: Option<u64>| (200, json!({"revision": own.map(|n| n.to_string())}).to_string());
    let at = |seconds: u32| (200, format!("platbook_sink_position_timestamp_seconds {seconds}"));
    let status = |status: u16| (status, "{}".to_string());
    for (name, store, response, current, phrase) in [
        ("search-2", &live, held(Some(revision)), Some(true), "has the current revision"),
        ("search", &live, held(Some(1)), Some(false), "outdated revision 1"),
        ("search", &live, held(Some(revision + 1)), Some(false), "newer revision"),
        ("comps", &live, held(None), Some(false), "does not have the listing"),
        ("comps", &deleted, held(None), Some(true), "has no copy"),
        ("comps", &deleted, held(Some(1)), Some(false), "outdated revision 1"),
        ("comps", &live, status(200), None, "response is invalid"),
        ("comps", &live, status(403), None, "refused these credentials"),
        ("comps", &live, status(503), None, "not ready"),
        ("alerts", &live, at(101), Some(true), "should have revision 6553600000, judging by"),
        ("backup", &deleted, at(101), Some(true), "should have the delete"),
        ("warehouse", &live, at(70), Some(false), "is 30 s earlier"),
        ("warehouse", &live, at(0), None, "no position yet"),
        ("kafka", &live, status(200), None, "reports no position"),
        ("kafka", &unknown, at(101), None, "nothing to receive"),
        ("kafka", &unwritten, at(101), None, "nothing to receive"),
    ] {
        let copy = CopyQuery::new(name, store).unwrap().judge(Ok(response));
        assert!(copy.current == current && copy.sentence.contains(phrase), "{phrase}: {copy:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_cannot_answer_does_not_fail_the_command() {
    let store = Store::start("clocked").await;
    store.update("A", 1, 1).await;
    let dead = free_addresses(1).unwrap().remove(0);
    let wrong = &store.router;
    let words =
        format!("A --monitor router=http://{wrong},search=http://{wrong},comps=http://{dead}");
    let phrases =
        ["search could not be checked: the URL belongs to another", "comps could not be checked"];
    assert_eq!(store.explains(&words, "live", &phrases)["services"].as_array().unwrap().len(), 2);
}
