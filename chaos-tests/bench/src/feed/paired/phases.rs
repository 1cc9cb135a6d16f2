//! The work of one round. All sides start each phase together, and are measured until the last has
//! finished it.

use std::fmt;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio::time::sleep;

use super::PairedArgs;
use super::counters::{Cpu, Machine};
use super::report::{Conditions, Sample};
use super::side::Side;
use crate::feed::LATENCY;
use crate::feed::case::Case;
use crate::feed::queue::Phase;
use crate::feed::workload::Traffic;

pub(super) const LISTING_BYTES: usize = 10_900;
/// Enough listings to train the compression dictionary.
pub(super) const WARM_UP_LISTINGS: usize = 1_200;
/// Small steps keep a slow build within the deadline of its writes.
const WARM_UP_STEP: usize = 200;
/// The faster side waits after this many messages, so that the slower one is never alone for long.
/// Holding it back message by message would shrink its batches, and so raise its costs.
const STEP_MESSAGES: u64 = 10_000;
const ALL_CHANGED: Traffic = Traffic::Reload(1.0);
const RELOAD: Traffic = Traffic::Reload(0.02);
const TRICKLE_PER_SECOND: u32 = 20;
const GROUPS: usize = 10;

/// The phases that share a cluster.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scenario {
    Feed,
    /// With this many shards.
    Idle(u32),
    Trickle,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scenario::Feed => f.write_str("feed"),
            Scenario::Idle(shards) => write!(f, "idle_{shards}"),
            Scenario::Trickle => f.write_str("trickle"),
        }
    }
}

impl Scenario {
    /// Adds one sample per phase to each side.
    pub(super) async fn run(self, args: &PairedArgs, sides: &mut [Side]) -> anyhow::Result<()> {
        match self {
            Scenario::Feed => feed(sides, args.listings.into(), args.case).await,
            Scenario::Idle(_) => idle(sides, &self.to_string(), args.seconds).await,
            Scenario::Trickle => trickle(sides, args.seconds).await,
        }
    }
}

/// What one side used during a phase.
struct Window {
    seconds: f64,
    cpu: Cpu,
    entries: f64,
    conditions: Conditions,
}

impl Window {
    /// Returns `totals` and the figures that every phase has, each divided by `units`.
    fn sample(&self, phase: &str, units: f64, totals: &[(&'static str, f64)]) -> Sample {
        let processes = [("router", self.cpu.router), ("nodes", self.cpu.nodes)];
        let others = [("compaction", self.cpu.compaction), ("log_entries", self.entries)];
        let all = processes.iter().chain(totals).chain(&others);
        let figures = all.map(|(name, total)| (*name, total / units)).collect();
        Sample { phase: phase.to_string(), figures, conditions: self.conditions }
    }
}

async fn measure(
    sides: &mut [Side],
    work: impl AsyncFnOnce(&[Side]) -> anyhow::Result<()>,
) -> anyhow::Result<Vec<Window>> {
    // A status request costs CPU time for every shard, so both are outside the window.
    let before = try_join_all(sides.iter().map(Side::progress)).await?;
    let machine = Machine::read()?;
    let cpu_before = sides.iter_mut().map(Side::cpu).collect::<anyhow::Result<Vec<_>>>()?;
    let began = Instant::now();
    let outcome = work(sides).await;
    // If a process has exited, its log explains more than the work's timeout does.
    let cpu = sides.iter_mut().map(Side::cpu).collect::<anyhow::Result<Vec<_>>>()?;
    outcome?;
    let seconds = began.elapsed().as_secs_f64();
    let busy_share = Machine::read()?.busy_share_since(machine);
    let after = try_join_all(sides.iter().map(Side::progress)).await?;
    let window = |at: usize| Window {
        seconds,
        cpu: cpu[at] - cpu_before[at],
        entries: after[at].entries.saturating_sub(before[at].entries) as f64,
        conditions: Conditions {
            busy_share: Some(busy_share),
            elections: after[at].terms.saturating_sub(before[at].terms),
            failed_calls: after[at].failed_calls.saturating_sub(before[at].failed_calls),
        },
    };
    Ok((0..sides.len()).map(window).collect())
}

fn phase(traffic: Traffic, messages_max: u64) -> Phase {
    Phase { traffic, latency: LATENCY, messages_max, duration_max: Duration::MAX }
}

/// Loads the first listings. How many are stored before the dictionary exists depends on timing.
async fn warm_up(side: &mut Side) -> anyhow::Result<()> {
    side.start_ingester()?;
    for _ in 0..WARM_UP_LISTINGS / WARM_UP_STEP {
        side.consume(phase(ALL_CHANGED, WARM_UP_STEP as u64)).await?;
    }
    side.store.trained().await
}

async fn feed(sides: &mut [Side], messages: u64, case: Case) -> anyhow::Result<()> {
    try_join_all(sides.iter_mut().map(warm_up)).await?;
    let updates = case.updates(Traffic::DistinctUpdates);
    for (name, traffic) in [("load", ALL_CHANGED), ("update", updates), ("reload", RELOAD)] {
        // Within a step, no listing may change twice, or one message could overtake the other.
        let distinct = traffic.distinct_messages(WARM_UP_LISTINGS + messages as usize);
        let step_messages = STEP_MESSAGES.min(distinct as u64);
        let work = async |sides: &[Side]| {
            for sent in (0..messages).step_by(step_messages as usize) {
                let step = phase(traffic, step_messages.min(messages - sent));
                try_join_all(sides.iter().map(|side| side.consume(step))).await?;
            }
            try_join_all(sides.iter().map(Side::compacted)).await?;
            Ok(())
        };
        let windows = measure(sides, work).await?;
        for (side, mut window) in sides.iter_mut().zip(windows) {
            window.conditions.busy_share = None;
            let cpu = window.cpu;
            let total = cpu.ingester + cpu.store();
            let totals = [
                ("ingester", cpu.ingester),
                ("total", total),
                ("total_with_compaction", total + cpu.compaction),
            ];
            side.samples.push(window.sample(name, messages as f64, &totals));
        }
    }
    Ok(())
}

async fn measure_idle(sides: &mut [Side], seconds: u64) -> anyhow::Result<Vec<Window>> {
    let duration = Duration::from_secs(seconds);
    // A new cluster first balances its leaders, and new members open their streams.
    sleep(duration / 2).await;
    let rest = async |_: &[Side]| {
        sleep(duration).await;
        Ok(())
    };
    measure(sides, rest).await
}

async fn idle(sides: &mut [Side], name: &str, seconds: u64) -> anyhow::Result<()> {
    let windows = measure_idle(sides, seconds).await?;
    for (side, window) in sides.iter_mut().zip(windows) {
        side.samples.push(window.sample(name, window.seconds, &[("store", window.cpu.store())]));
    }
    Ok(())
}

async fn trickle(sides: &mut [Side], seconds: u64) -> anyhow::Result<()> {
    try_join_all(sides.iter_mut().map(warm_up)).await?;
    try_join_all(sides.iter_mut().map(|side| side.start_groups(GROUPS))).await?;
    let idle = measure_idle(sides, seconds).await?;
    let changes = seconds * u64::from(TRICKLE_PER_SECOND);
    // A build may defer work, such as acknowledgements, beyond the end of the window. It then
    // inherits as much from these changes.
    send_slowly(sides, changes / 2).await?;
    let windows = measure(sides, async |sides: &[Side]| send_slowly(sides, changes).await).await?;
    for ((side, mut window), idle) in sides.iter_mut().zip(windows).zip(idle) {
        window.conditions = window.conditions.merge(idle.conditions);
        let cpu = window.cpu;
        let totals = [
            ("store", cpu.store()),
            ("store_above_idle", cpu.store() - idle.cpu.store() / idle.seconds * window.seconds),
            ("ingester", cpu.ingester),
            ("consumers", cpu.consumers),
        ];
        side.samples.push(window.sample("trickle", changes as f64, &totals));
    }
    Ok(())
}

/// Sends changes at the trickle's rate, and waits until every group has them.
async fn send_slowly(sides: &[Side], changes: u64) -> anyhow::Result<()> {
    let interval = Duration::from_secs(1) / TRICKLE_PER_SECOND;
    let send = async |side: &Side| {
        side.queue.trickle(phase(Traffic::DistinctUpdates, changes), interval).await?;
        side.delivered(side.queue.changes() - WARM_UP_LISTINGS as u64).await
    };
    try_join_all(sides.iter().map(send)).await?;
    Ok(())
}
