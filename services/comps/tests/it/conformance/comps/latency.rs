//! Measures the time from a price cut until `/v1/opportunities` lists it, under a constant load.
//!
//! Each latency starts when the write was due, so a backlog in the writer counts too. Corrected
//! sales are applied throughout.

use std::cell::Cell;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, interval};

use super::*;

const PERIOD: Duration = Duration::from_millis(100);
const BATCHES: usize = 300;
/// Each batch also has one measured cut and one corrected sale: 1,000 changes per second in total.
const REPRICED: usize = 98;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; run `make bench-comps`"]
async fn comps_benchmark_latency() {
    let store = Store::start().await;
    let mut closed = sales("");
    let active = closed.split_off(closed.len() - 4_000);
    let (watched, others) = active.split_at(1_000);
    store.write(&closed).await;
    store.write(&active.iter().map(|sale| offer(sale, 1.0)).collect::<Vec<_>>()).await;
    let service = store.comps("comps", "");
    service.settle().await;
    let mut cuts = Vec::new();
    for sale in watched {
        let found = service.estimate(sale, "comparables=0").await;
        if found["confidence"] == "high" && found["level"].is_null() && cuts.len() < BATCHES {
            let price = found["estimate"].as_u64().unwrap() * 7 / 10;
            cuts.push(with(&offer(sale, 1.0), json!({"ListPrice": price})));
        }
    }
    let batch = |(round, cut): (usize, &Value)| {
        let repriced =
            (0..REPRICED).map(|index| &others[(round * REPRICED + index) % others.len()]);
        let repriced = repriced.map(|sale| offer(sale, 1.001 + round as f64 / 1e4));
        let corrected = with(&closed[round], json!({"GarageSpaces": 1}));
        [cut.clone(), corrected].into_iter().chain(repriced).collect::<Vec<_>>()
    };
    let batches: Vec<_> = cuts.iter().enumerate().map(batch).collect();
    let started = Instant::now();
    let written = Cell::new(Duration::ZERO);
    let ticks =
        stream::unfold(interval(PERIOD), async |mut ticks| Some((ticks.tick().await, ticks)));
    let measured = stream::iter(&batches).zip(ticks).map(async |(batch, due)| {
        store.write(batch).await;
        written.set(started.elapsed());
        let path = format!("/v1/opportunities?min_price={0}&max_price={0}", batch[0]["ListPrice"]);
        let mut polls = interval(PERIOD);
        while !service.get(&path).await["opportunities"].to_string().contains(id(&batch[0])) {
            assert!(due.elapsed() < TIMEOUT, "the cut never appeared");
            polls.tick().await;
        }
        due.elapsed()
    });
    let mut latencies: Vec<_> = measured.buffer_unordered(20).collect().await;
    latencies.sort();
    let [median, p99] = [50, 99].map(|percent| latencies[latencies.len() * percent / 100]);
    let rate = (cuts.len() * (REPRICED + 2)) as f64 / written.get().as_secs_f64();
    let report = format!(
        "{} cuts at {rate:.0} changes per second: median {median:.2?}, p99 {p99:.2?} (target 2 s)",
        cuts.len()
    );
    platbook_program::output::line(&report).unwrap();
}
