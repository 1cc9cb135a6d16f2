//! Measures the CPU time of a round after a short and a ten times longer history, and with prompt
//! and with late changes.

use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use object_store::local::LocalFileSystem;
use platbook_delta::action::Action;
use platbook_delta::scope::Scope;
use platbook_parser::parse_time;
use platbook_program::output;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::store::{Sent, Store};
use super::{HOUR_MS, Warehouse};
use crate::changes::{Op, Reason, Row, encode};
use crate::compact::{Plan, Selection, merge_all};
use crate::derive::*;
use crate::fixtures::row;
use crate::listing::Interpreter;

const LISTINGS: usize = 2_500;
const ZIPS: usize = 50;
/// The changes of one commit, and the time between commits.
const CHANGES: usize = 1_000;
const INTERVAL_MS: u64 = 3 * 60 * 60 * 1_000;
/// Enough rounds to include a new day and the merging of appended files.
const ROUNDS: usize = 8;
const WORDS: [&str; 8] = ["lake", "view", "quiet", "street", "garden", "roof", "kitchen", "park"];

fn cpu() -> Duration {
    let usage = getrusage(UsageWho::RUSAGE_SELF).unwrap();
    Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds() as u64)
}

async fn timed(work: impl Future) -> Duration {
    let before = cpu();
    work.await;
    cpu() - before
}

/// Commits price changes of random listings of about 3.5 KB, and returns the CPU time of writing.
async fn write(table: &mut Table, rng: &mut StdRng, at: TimeMs) -> Duration {
    let mut listing = || {
        let number = rng.random_range(0..LISTINGS);
        let remarks: Vec<&str> =
            (0..560).map(|_| WORDS[rng.random_range(0..WORDS.len())]).collect();
        let body = json!({
            "StandardStatus": "Active",
            "ListPrice": rng.random_range(300_000..900_000),
            "LivingArea": 600 + number,
            "UnparsedAddress": format!("{number} Oak Street"),
            "PublicRemarks": remarks.join(" "),
        });
        ((10_000 + number % ZIPS).to_string(), format!("L{number}"), body.to_string())
    };
    let listings: Vec<_> = (0..CHANGES).map(|_| listing()).collect();
    let rows = listings.iter().zip(at.0 - CHANGES as u64..).map(|((zip, id, body), at)| Row {
        zip,
        op: Op::Upsert(body.as_bytes()),
        ..row(id, at, Reason::Feed, Some(1))
    });
    timed(async {
        let file = encode(rows.collect(), &Interpreter::of(table).unwrap()).unwrap();
        let file = table.write(Month::of(at), file).await.unwrap();
        table.commit("WRITE", &[Action::Add(file)], |_| true).await.unwrap();
    })
    .await
}

/// Returns the mean CPU time of a round after a history of `commits`.
async fn measure(commits: usize) -> Duration {
    let dir = tempfile::tempdir().unwrap();
    let storage = Arc::new(LocalFileSystem::new_with_prefix(dir.path()).unwrap());
    let end = parse_time("2024-03-20 13:00").unwrap();
    let clock = Clock::from_fn(move || end);
    let table = Table::open_or_create(
        storage.clone(),
        changes::TABLE,
        clock.clone(),
        changes::columns(),
        Scope::all(),
    );
    let mut table = table.await.unwrap();
    let mut rng = StdRng::seed_from_u64(1);
    let mut writing = Duration::ZERO;
    let mut compacting = Duration::ZERO;
    for ago in (0..commits as u64).rev() {
        writing += write(&mut table, &mut rng, TimeMs(end.0 - ago * INTERVAL_MS)).await;
        let merge = async { merge_all(&mut table, &Plan::whole(Selection::Due)).await.unwrap() };
        compacting += timed(merge).await;
    }
    let round = async || derive(storage.clone(), &clock, Mode::Incremental).await.unwrap();
    let building = timed(round()).await;
    let mut deriving = Duration::ZERO;
    for number in 1..=ROUNDS as u64 {
        clock.set_ahead((number * INTERVAL_MS) as i64);
        write(&mut table, &mut rng, clock.wall()).await;
        deriving += timed(async { assert_eq!(round().await.rows, CHANGES) }).await;
    }
    let micros = |time: Duration, commits: usize| time.as_micros() as usize / (commits * CHANGES);
    let report = json!({
        "versions": commits * CHANGES,
        "round_cpu_ms": deriving.as_millis() as usize / ROUNDS,
        "cpu_us_per_change": {
            "write": micros(writing, commits),
            "compact": micros(compacting, commits),
            "rebuild": micros(building, commits),
            "derive": micros(deriving, ROUNDS),
        },
    });
    output::line(&report.to_string()).unwrap();
    deriving / ROUNDS as u32
}

#[tokio::test]
#[ignore = "a benchmark; run `make bench-warehouse`"]
async fn warehouse_benchmark_a_round_does_not_depend_on_the_history() {
    let short = measure(10).await;
    let long = measure(100).await;
    assert!(long.as_secs_f64() <= 1.5 * short.as_secs_f64(), "{short:?} and {long:?}");
}

/// The national density.
const ZIP_LISTINGS: usize = 4_900;

fn offer(number: usize, at: u64, cut: usize) -> Sent {
    let body = json!({
        "StandardStatus": "Active",
        "ListPrice": 300_000 + number * 7_919 % 600_000 - cut,
        "LivingArea": 600 + number % 3_001,
        "UnparsedAddress": format!("{number} Oak Street"),
    });
    let zip = (10_000 + number / ZIP_LISTINGS).to_string();
    Sent { id: format!("L{number}"), at, zip, modified: Some(at), body: Some(body.to_string()) }
}

/// A hundredth of the listings, spread over all ZIPs, get a price cut that is prompt, and then one
/// that was sent up to ten days earlier, half of them in the previous month. The environment
/// variable `LISTINGS` sets the size.
#[tokio::test]
#[ignore = "a benchmark; run `make bench-warehouse`"]
async fn warehouse_benchmark_late_changes_cost_at_most_three_times_as_much_as_prompt_ones() {
    let listings = std::env::var("LISTINGS").map_or(50_000, |text| text.parse().unwrap());
    let mut warehouse = Warehouse::new("2024-02-24 12:00").await;
    let mut store = Store::default();
    let loaded = warehouse.now;
    for number in 0..listings {
        store.receive(&offer(number, loaded.0, 0), loaded);
        if store.changes.len() == 100_000 || number + 1 == listings {
            warehouse.catch_up(&mut store).await;
        }
    }
    warehouse.now.0 += 10 * 24 * HOUR_MS;
    let now = warehouse.now;
    let storage = warehouse.changes.storage().clone();
    let clock = warehouse.clock();
    let round = async || derive(storage.clone(), &clock, Mode::Incremental).await.unwrap().rows;
    assert_eq!(round().await, listings);
    let mut rng = StdRng::seed_from_u64(1);
    let changes = listings.div_ceil(100);
    let mut seconds = Vec::new();
    for (sent, cut) in [(now.0..now.0 + 1, 10_000), (loaded.0 + 1..now.0, 5_000)] {
        for number in (0..listings).step_by(100) {
            store.receive(&offer(number, rng.random_range(sent.clone()), cut), now);
        }
        warehouse.catch_up(&mut store).await;
        seconds.push(timed(async { assert_eq!(round().await, changes) }).await.as_secs_f64());
    }
    let ratio = seconds[1] / seconds[0];
    let report = json!({
        "listings": listings,
        "changes": changes,
        "round_cpu_s": {"prompt": seconds[0], "late": seconds[1]},
        "ratio": ratio,
    });
    output::line(&report.to_string()).unwrap();
    assert!(ratio <= 3.0);
}
