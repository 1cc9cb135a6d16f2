//! An ingester with `--track-history`, and a scripted router.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use platbook_ingest::Ingester;
use platbook_queue::ServeConfig;
use serde_json::json as value;

use crate::scripted::{json, problem};
use crate::setup::{Running, Setup, all_done, key_of, upsert};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_that_cannot_be_read_waits_without_delaying_the_others() {
    let is_down = Arc::new(AtomicBool::new(true));
    let down = is_down.clone();
    let setup = Setup::new(ServeConfig::default(), move |call| {
        let is_down = down.load(Ordering::Relaxed);
        async move {
            let Some((_, ids)) = call.path.split_once("?ids=") else { return all_done(&call) };
            let stored = |id| value!({"ListingKey": id, "ListPrice": 500_000});
            match is_down && ids.contains("lost") {
                true => problem(400, "too_many_ids"),
                false => json(200, ids.split(',').map(stored).collect()),
            }
        }
    })
    .await;
    // A body of this size would otherwise be forwarded unread.
    let remarks = "x".repeat(4_000);
    let cut = |id| value!({"ListingKey": id, "ListPrice": 470_000, "Remarks": remarks}).to_string();
    setup.send(&[cut("lost"), cut("sound"), r#"{"op":"delete","id":"gone"}"#.to_string()]).await;
    let ingester = Ingester::bind(setup.config(), None).await.expect("binds");
    let running = Running::start(ingester.tracking_history(true));

    running.until_metric("platbook_ingest_messages_retrying", 1.0).await;
    assert!(setup.lines("/v1/listings").iter().all(|line| key_of(line) != "lost"));
    is_down.store(false, Ordering::Relaxed);
    setup.until_empty().await;
    let lines = setup.lines("/v1/listings");
    assert_eq!((lines.len(), key_of(&lines[2]).as_str()), (3, "lost"));
    for line in lines.iter().filter(|line| line["op"] == "upsert") {
        let expected = value!({"first_price": 500_000, "cuts": 1, "repriced_at": line["sent"]});
        assert_eq!(line["listing"]["@platbook.history"], expected);
    }
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ingester_that_may_not_read_writes_nothing_and_says_why() {
    let setup = Setup::new(ServeConfig::default(), |_| async { problem(403, "forbidden") }).await;
    setup.send(&[upsert(1)]).await;
    let ingester = Ingester::bind(setup.config(), None).await.expect("binds");
    let running = Running::start(ingester.tracking_history(true));
    running.until_metric("platbook_ingest_messages_retrying", 1.0).await;
    assert!(running.page("/readyz").await.contains("needs the `read` permission"));
    assert!(setup.lines("/v1/listings").is_empty());
    setup.end(running).await;
}
