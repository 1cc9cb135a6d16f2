//! Injects faults, and undoes them.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};

use super::clocks_together;
use super::fault::Fault;
use super::half_failures::{cut_router, stall_applies};
use super::injection::Injection;
use super::starve::starve;
use super::target::Target;
use crate::links::{Endpoint, Flow, Links};
use crate::operator::Chance;
use crate::undo::{ProcessRef, Undo, UndoGuard, Watchdog};
use crate::{Error, Scrape, wait};

/// How long a fault lasts, in milliseconds.
const LASTS_MS_MIN: u64 = 1_000;
const LASTS_MS_MAX: u64 = 4_000;
/// How often a flapping link is cut and healed.
const FLAP_EVERY: Duration = Duration::from_millis(100);
const LATE_BY: Duration = Duration::from_millis(100);
const SLOW_SYNC_US: u64 = 300_000;
const LOST_PERCENT: u32 = 20;
/// How long a node may take to notice that its disk has failed or is nearly full.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);
/// Timeout for `strace` to detach.
const TRACER_ENDS_WITHIN: Duration = Duration::from_secs(5);
/// The injected clock errors: seconds, a day, more than the tombstone retention, and years.
const CLOCK_ERRORS_S: [i64; 5] = [5, 30, 86_400, 90 * 86_400, 10 * 365 * 86_400];
/// The interval between clock jumps. A node rereads its offset once per second.
const STROBE_EVERY: Duration = Duration::from_millis(1_500);
/// The duration of a clock fault. It exceeds the 5 s interval at which nodes compare clocks.
const CLOCK_LASTS: Duration = Duration::from_secs(8);

/// Injects and undoes faults.
#[derive(Debug)]
pub(super) struct Injector {
    rng: Chance,
    watchdog: Watchdog,
    /// Faults that are still to be drawn before any is repeated.
    deck: Vec<Fault>,
    /// How often each fault has been injected.
    injected: BTreeMap<Fault, usize>,
}

/// The random choices of one injection.
struct Draw {
    /// The index of the affected node.
    at: usize,
    lasts: Duration,
    /// Whether a wrong clock is ahead.
    is_ahead: bool,
    /// Selects a shard, a replica or a clock error.
    which: u64,
}

/// Returns whether `strace` can trace processes, which the disk sync faults require.
pub fn can_trace() -> bool {
    let traced = std::process::Command::new("strace")
        .args(["-f", "-o", "/dev/null", "-e", "trace=fdatasync", "true"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    traced.is_ok_and(|status| status.success())
}

impl Injector {
    pub(super) fn new(seed: u64, watchdog: Watchdog) -> Injector {
        Injector {
            rng: Chance::new(seed, "faults"),
            watchdog,
            deck: Vec::new(),
            injected: BTreeMap::new(),
        }
    }

    /// Picks the next fault and the delay before it. Every fault is picked once before any repeats.
    pub(super) fn draw(&mut self, faults: &[Fault], pause_ms_max: u64) -> (Fault, Duration) {
        if self.deck.is_empty() {
            self.deck.extend_from_slice(faults);
        }
        let fault = self.deck.swap_remove(self.rng.below(self.deck.len() as u64) as usize);
        (fault, Duration::from_millis(200 + self.rng.below(pause_ms_max)))
    }

    /// Injects a fault, waits, and reverts it. Returns a description of its target without waiting
    /// for the cluster to recover.
    pub(super) async fn inject(
        &mut self,
        target: &mut Target,
        fault: Fault,
    ) -> Result<String, Error> {
        let nodes = target.nodes();
        let at = self.rng.below(nodes as u64) as usize;
        let lasts = LASTS_MS_MIN + self.rng.below(LASTS_MS_MAX - LASTS_MS_MIN);
        let lasts = Duration::from_millis(lasts);
        let (is_ahead, which) = (self.rng.below(2) == 0, self.rng.below(1 << 20));
        match self.next_of(fault, target) {
            Injection::Named(fault) => {
                self.named(target, fault, Draw { at, lasts, is_ahead, which }).await
            }
            Injection::Starve => {
                starve(target, at, &self.watchdog).await?;
                Ok(format!("node {} (starved)", at + 1))
            }
            Injection::MostClocks => clocks_together::inject(target, which as usize).await,
            Injection::Relay => cut_router(target, at).await,
            Injection::StalledApplies => stall_applies(target, at, &self.watchdog).await,
        }
    }

    async fn named(&self, target: &mut Target, fault: Fault, draw: Draw) -> Result<String, Error> {
        let Draw { at, lasts, is_ahead, which } = draw;
        let nodes = target.nodes();
        let node = format!("node {}", at + 1);
        match fault {
            Fault::Kill => {
                target.kill(at)?;
                tokio::time::sleep(lasts).await;
                target.start(at)?;
            }
            Fault::KillAll => {
                target.kill_all()?;
                (0..nodes).try_for_each(|at| target.start(at))?;
                return Ok("all nodes".to_string());
            }
            Fault::Pause => {
                let _paused = target.pause(at, &self.watchdog)?;
                tokio::time::sleep(lasts).await;
            }
            Fault::Power => lose_power(target, &[at], lasts).await?,
            Fault::PowerAll => {
                lose_power(target, &(0..nodes).collect::<Vec<_>>(), lasts).await?;
                return Ok("all nodes".to_string());
            }
            Fault::Turns => self.turns(target, at, lasts).await?,
            Fault::Loss => lose_packets(target, at, lasts).await?,
            Fault::SlowDisk => {
                let delay = format!("inject=fdatasync:delay_enter={SLOW_SYNC_US}");
                let tracer = self.trace(target.pid(at)?, &delay)?;
                tokio::time::sleep(lasts).await;
                stop_tracer(tracer).await?;
            }
            Fault::SyncError => {
                let error = "inject=fdatasync:error=EIO:when=1";
                let tracer = self.trace(target.pid(at)?, error)?;
                let ended = target.ended(at, NOTICED_WITHIN).await;
                stop_tracer(tracer).await?;
                ended?;
                target.start(at)?;
            }
            Fault::DiskFull => self.fill(target, &[at], lasts).await?,
            Fault::AllDisksFull => {
                self.fill(target, &(0..nodes).collect::<Vec<_>>(), lasts).await?;
                return Ok("all nodes".to_string());
            }
            Fault::Clock | Fault::Strobe => return set_clock(target, fault, is_ahead, which).await,
            Fault::Drain => return exchange(target, at).await,
            Fault::Move => return target.own()?.cluster.rebuild_replica(which).await,
            Fault::Split => return target.own()?.cluster.split_any(which).await,
            // The remaining faults all affect the network.
            _ => {
                disturb(&target.own()?.links, fault, (at, nodes), lasts).await;
                if fault == Fault::Bridge {
                    return Ok(format!("{node} and node {}", (at + 1) % nodes + 1));
                }
            }
        }
        Ok(node)
    }

    /// Returns the injection whose turn it is.
    fn next_of(&mut self, fault: Fault, target: &Target) -> Injection {
        let selected = Injection::selected_by(fault, target.nodes(), target.own().is_ok());
        let count = self.injected.entry(fault).or_default();
        let next = selected[*count % selected.len()];
        *count += 1;
        next
    }

    /// Pauses the two nodes after `at` in turn; `at` loses power while the second one is paused.
    async fn turns(&self, target: &mut Target, at: usize, lasts: Duration) -> Result<(), Error> {
        let behind = |by: usize| (at + by) % target.nodes();
        let (first, second) = (behind(1), behind(2));
        let paused = target.pause(first, &self.watchdog)?;
        tokio::time::sleep(lasts).await;
        drop(paused);
        let paused = target.pause(second, &self.watchdog)?;
        tokio::time::sleep(lasts).await;
        target.cut_power(&[at]).await?;
        drop(paused);
        tokio::time::sleep(lasts).await;
        target.restore_power(&[at]).await
    }

    /// Fills disks, and frees the space once their nodes have noticed.
    async fn fill(&self, target: &Target, all: &[usize], lasts: Duration) -> Result<(), Error> {
        let own = target.own()?;
        let disks = own.disks()?;
        let filled = all.iter().map(|at| disks.fill(*at, &self.watchdog));
        let filled = filled.collect::<Result<Vec<UndoGuard>, Error>>()?;
        for at in all {
            notices(&own.cluster.node_addresses[*at], true).await?;
        }
        tokio::time::sleep(lasts).await;
        drop(filled);
        for at in all {
            notices(&own.cluster.node_addresses[*at], false).await?;
        }
        Ok(())
    }

    /// Attaches `strace` to inject delays or errors into a process's `fdatasync` calls.
    fn trace(&self, pid: u32, injection: &str) -> Result<Tracer, Error> {
        let options = ["-f", "-e", "trace=fdatasync", "-e", injection, "-p", &pid.to_string()];
        strace(&options.map(String::from), &self.watchdog)
    }
}

/// A running `strace`, and the guard that ends it.
type Tracer = (Child, Option<UndoGuard>);

pub(super) fn strace(options: &[String], watchdog: &Watchdog) -> Result<Tracer, Error> {
    let started = Command::new("strace")
        .args(["-q", "-o", "/dev/null"])
        .args(options)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn();
    let failed = |source| Error::Start { name: "strace".to_string(), source };
    let tracer = started.map_err(failed)?;
    let who = tracer.id().and_then(ProcessRef::is);
    let undo = who.map(|who| watchdog.register(Undo::End(who))).transpose()?;
    Ok((tracer, undo))
}

/// Adds a node, then drains and removes the one at `at`.
async fn exchange(target: &mut Target, at: usize) -> Result<String, Error> {
    let cluster = &mut target.own_mut()?.cluster;
    let (old, new) = (cluster.nodes[at].name().to_string(), cluster.last_id + 1);
    cluster.add_node(at).await?;
    cluster.remove_node(at).await?;
    Ok(format!("{old}, replaced by node-{new}"))
}

async fn lose_power(target: &mut Target, nodes: &[usize], lasts: Duration) -> Result<(), Error> {
    target.cut_power(nodes).await?;
    tokio::time::sleep(lasts).await;
    target.restore_power(nodes).await
}

/// Drops packets to and from a node's port.
async fn lose_packets(target: &Target, at: usize, lasts: Duration) -> Result<(), Error> {
    let own = target.own()?;
    let packets = own.packets()?;
    packets.lose(&own.cluster.node_addresses[at], LOST_PERCENT)?;
    tokio::time::sleep(lasts).await;
    packets.lose_none()
}

/// Waits until a node's read-only state matches `is_full`.
async fn notices(address: &str, is_full: bool) -> Result<(), Error> {
    let what = format!("{address} is read-only: {is_full}");
    wait::until(&what, NOTICED_WITHIN, async || {
        let scrape = Scrape::of(address).await.map_err(|error| error.to_string())?;
        match (scrape.sum("platbook_node_read_only", "") > 0.0) == is_full {
            true => Ok(()),
            false => Err("the read-only state has not changed".to_string()),
        }
    })
    .await
}

/// Skews the clock of a node or of the router, steadily or intermittently, and then restores it.
async fn set_clock(
    target: &Target,
    fault: Fault,
    is_ahead: bool,
    which: u64,
) -> Result<String, Error> {
    let (clocks, which) = (target.own()?.clocks()?, which as usize);
    let at = which / CLOCK_ERRORS_S.len() % clocks.count();
    let off = CLOCK_ERRORS_S[which % CLOCK_ERRORS_S.len()] * if is_ahead { 1 } else { -1 };
    let jumps = CLOCK_LASTS.as_millis() / STROBE_EVERY.as_millis();
    match fault {
        Fault::Strobe => {
            for jump in 0..jumps {
                clocks.set(at, if jump % 2 == 0 { off } else { 0 })?;
                tokio::time::sleep(STROBE_EVERY).await;
            }
        }
        _ => {
            clocks.set(at, off)?;
            tokio::time::sleep(CLOCK_LASTS).await;
        }
    }
    clocks.set(at, 0)?;
    let whom = if at < target.nodes() { format!("node {}", at + 1) } else { "router".to_string() };
    Ok(format!("{whom} by {off:+} s"))
}

/// Cuts or delays the links of one node, and heals them.
async fn disturb(links: &Links, fault: Fault, (at, nodes): (usize, usize), lasts: Duration) {
    match fault {
        Fault::Flap => {
            let rounds = lasts.as_millis() / FLAP_EVERY.as_millis() / 2;
            for _ in 0..rounds {
                isolate(links, (at, nodes), Fault::Partition);
                tokio::time::sleep(FLAP_EVERY).await;
                links.heal();
                tokio::time::sleep(FLAP_EVERY).await;
            }
        }
        Fault::Bridge => {
            links.cut(Endpoint::Node(at), Endpoint::Node((at + 1) % nodes));
            tokio::time::sleep(lasts).await;
        }
        _ => {
            isolate(links, (at, nodes), fault);
            tokio::time::sleep(lasts).await;
        }
    }
    links.heal();
}

/// Applies a network fault to the links of one node.
pub(crate) fn isolate(links: &Links, (at, nodes): (usize, usize), fault: Fault) {
    let own = Endpoint::Node(at);
    let others = (0..nodes).filter(|other| *other != at).map(Endpoint::Node);
    let cut = Flow { is_cut: true, ..Flow::default() };
    let late = Flow { delay: LATE_BY, ..Flow::default() };
    for other in others.chain([Endpoint::Router]) {
        match fault {
            Fault::Deaf => links.set(other, own, cut),
            Fault::Mute => links.set(own, other, cut),
            Fault::Late => {
                links.set(own, other, late);
                links.set(other, own, late);
            }
            Fault::RouterCut if other != Endpoint::Router => {}
            _ => links.cut(own, other),
        }
    }
}

/// Stops `strace`. The traced process continues normally.
pub(super) async fn stop_tracer((mut tracer, undo): Tracer) -> Result<(), Error> {
    let failed = |source| Error::Signal { name: "strace".to_string(), source };
    // Dropping the guard signals the tracer; it may have ended together with its process.
    drop(undo);
    match tokio::time::timeout(TRACER_ENDS_WITHIN, tracer.wait()).await {
        Ok(ended) => ended.map(|_| ()).map_err(failed),
        Err(_) => tracer.kill().await.map_err(failed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_fault_is_drawn_once_before_any_is_drawn_again() {
        let watchdog = Watchdog::start(std::path::Path::new("true")).expect("any program");
        let mut injector = Injector::new(5, watchdog);
        for _ in 0..3 {
            let mut drawn: Vec<Fault> =
                Fault::ALL.iter().map(|_| injector.draw(&Fault::ALL, 100).0).collect();
            drawn.sort_unstable();
            assert_eq!(drawn, Fault::ALL);
        }
    }
}
