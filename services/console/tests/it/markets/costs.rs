//! Counts the router's work. Every check of a ZIP's version is one request for the ZIP.

use platbook_chaos_tests::wait;
use platbook_chaos_tests::wait::TIMEOUT;
use serde_json::{Value, json};

use super::site::{Console, Reads, Site, ZIPS, home};

/// Enough that one change is not saved at once.
const HOMES: usize = 200;
const PRICE: usize = 500_000;

/// Returns the figures of the active listings. The page has no cards, which would be reads too.
async fn active(console: &Console) -> Value {
    let page = console.get(&format!("/api/markets/{}?limit=0", ZIPS[0])).await;
    page["stages"]["active"].clone()
}

async fn visit(site: &Site, console: &Console, count: usize) -> Reads {
    site.reads_of(async { assert_eq!(active(console).await["count"], count) }).await
}

#[tokio::test]
async fn a_market_page_reads_only_what_changed_even_after_a_restart() {
    let site = Site::start().await;
    site.write(&Vec::from_iter((0..HOMES).map(|number| home(number, ZIPS[0], PRICE, None)))).await;
    let mut console = site.plain_console(&[&site.cache_flag()], &[]);
    // A ZIP that is read before the stream begins is not marked.
    console.ready().await;
    let only_a_check = Reads { zips: 1, listings: 0, rows: 0 };
    // A read of the ZIP lies between two checks. A check sends one row if the ZIP has changed.
    let all = HOMES as u64;
    assert_eq!(visit(&site, &console, HOMES).await, Reads { zips: 3, listings: 0, rows: 1 + all });
    assert_eq!(visit(&site, &console, HOMES).await, only_a_check);

    site.write(&Vec::from_iter((500..600).map(|number| home(number, ZIPS[1], PRICE, None)))).await;
    assert_eq!(visit(&site, &console, HOMES).await, only_a_check, "another ZIP changed");

    console.observe("L1", site.write(&[home(1, ZIPS[0], PRICE - 1, None)])).await;
    assert_eq!(visit(&site, &console, HOMES).await, Reads { zips: 1, listings: 1, rows: 2 });
    console.observe("L2", site.write(&[json!({"op": "delete", "id": "L2"})])).await;
    assert_eq!(visit(&site, &console, HOMES - 1).await, Reads { zips: 1, listings: 0, rows: 1 });

    console.process.terminate(TIMEOUT).await.unwrap();
    console.restart();
    assert_eq!(visit(&site, &console, HOMES - 1).await, only_a_check, "after a restart");

    // The stream never sees this change, so the summaries have to reveal it.
    console.process.kill().unwrap();
    site.write(&[home(2, ZIPS[0], PRICE, None)]).await;
    console.restart();
    assert_eq!(visit(&site, &console, HOMES).await, Reads { zips: 3, listings: 1, rows: 2 + all });
}

#[tokio::test]
async fn the_default_ranking_is_read_in_advance_and_costs_an_idle_store_nothing() {
    let site = Site::start().await;
    let homes = (0..30).map(|number| home(number, ZIPS[number % ZIPS.len()], PRICE, None));
    site.write(&Vec::from_iter(homes)).await;
    let mut console = site.console(&[&site.cache_flag()], &[]);
    console.ready().await;
    let last_file = site.dir.path().join("cache").join(format!("{}.rows", ZIPS[2]));
    let saved = async || last_file.metadata();
    wait::until("the neighbour has been read", TIMEOUT, saved).await.unwrap();

    // Each round begins with a search, so a whole idle round lies before the second one.
    let searches = site.searches();
    let idle = async || if site.searches() >= searches + 2 { Ok(()) } else { Err("too few") };
    let idle = async { wait::until("two rounds have begun", TIMEOUT, idle).await.unwrap() };
    assert_eq!(site.reads_of(idle).await, Reads::default());

    let rank = async |console: &Console| {
        assert_eq!(console.get("/api/rankings").await["cities"][0]["inventory"], 20);
    };
    assert_eq!(site.reads_of(rank(&console)).await, Reads { zips: 3, listings: 0, rows: 0 });
    console.process.kill().unwrap();
    let restarted = site.reads_of(async {
        console.restart();
        rank(&console).await;
    });
    let Reads { listings, rows, .. } = restarted.await;
    assert_eq!((listings, rows), (0, 0));
}
