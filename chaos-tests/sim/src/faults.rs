//! Injects faults into the machines and their network, and undoes them.

use std::collections::BTreeMap;
use std::time::Duration;

use platbook_chaos_tests::operator::Chance;
use platbook_engine::log::faults::Faults;
use turmoil::Sim;

use crate::machines::{Machines, Order};
use crate::recorder::Recorder;
use crate::trace_event::TraceEvent;
use crate::{starvation, world};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// The bounds of a clock's error. The first [`SMALL_CLOCK_ERRORS`] may affect several at once.
const CLOCK_ERRORS_MS: [u64; 6] = [200, 3_000, 60_000, 2 * DAY_MS, 180 * DAY_MS, 7_000 * DAY_MS];
const SMALL_CLOCK_ERRORS: usize = 2;
/// The errors of a time source that most nodes share.
const SHARED_CLOCK_ERRORS_MS: [u64; 5] =
    [120_000, DAY_MS / 24, DAY_MS, 90 * DAY_MS, 7_000 * DAY_MS];

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Fault {
    /// A node's process is killed.
    Kill,
    /// A node's machine loses power: unsynced data may be lost.
    Power,
    /// All nodes are killed simultaneously.
    KillAll,
    /// All nodes lose power simultaneously.
    PowerAll,
    /// A router is killed.
    KillRouter,
    /// Two machines are partitioned from each other.
    Cut,
    /// A node is partitioned from all others.
    Isolate,
    /// A node is partitioned from all other nodes, but not from the routers.
    CutFromNodes,
    /// The link between two machines fails in one direction only.
    OneWay,
    /// Packets between two machines are buffered and then delivered in a burst.
    Hold,
    /// One node stalls again and again, and runs only briefly in between.
    Starve,
    /// One node's packets are delayed.
    SlowNetwork,
    /// One node's disk syncs are delayed.
    SlowDisk,
    /// A sync fails.
    SyncError,
    /// A write fails.
    WriteError,
    /// The disk halts between two operations, and then the machine loses power.
    DiskStops,
    /// The log's disk is full.
    DiskFull,
    /// The clock of a node or a router is wrong, by anything from milliseconds to years.
    Clock,
    /// Disks return to an earlier state. This replaces all other faults and workloads.
    Rewind,
    /// The clocks of most nodes are ahead by the same minutes or years, and are then corrected.
    ClocksTogether,
    /// A node is asked to stop, and is started again.
    Stop,
    /// A node cannot apply entries, while its log works.
    StalledApply,
    /// One router is partitioned from one node.
    RouterCut,
}

impl Fault {
    pub(crate) const ALL: [Fault; 22] = [
        Fault::Kill,
        Fault::Power,
        Fault::KillAll,
        Fault::PowerAll,
        Fault::KillRouter,
        Fault::Cut,
        Fault::Isolate,
        Fault::CutFromNodes,
        Fault::OneWay,
        Fault::Hold,
        Fault::Starve,
        Fault::SlowNetwork,
        Fault::SlowDisk,
        Fault::SyncError,
        Fault::WriteError,
        Fault::DiskStops,
        Fault::DiskFull,
        Fault::Clock,
        Fault::ClocksTogether,
        Fault::Stop,
        Fault::StalledApply,
        Fault::RouterCut,
    ];

    /// Returns whether the fault requires more than one node.
    pub(crate) fn needs_peers(self) -> bool {
        matches!(self, Fault::Isolate | Fault::CutFromNodes | Fault::SlowNetwork)
            || self == Fault::ClocksTogether
    }
}

/// The action that reverts a fault.
#[derive(Clone, Debug)]
enum Undo {
    StartNode(usize),
    StartRouter(usize),
    Repair(String, String),
    RepairOneWay(String, String),
    Release(String, String),
    /// Starts a stall, and then ends it, until the starvation is over.
    Stall(Stall),
    Resume(Stall),
    Latency(String, String),
    Disk(usize),
    Apply(usize),
    Power(usize),
    Clock(usize),
    Clocks,
}

/// The repeated stall of a starved node.
#[derive(Clone, Copy, Debug)]
struct Stall {
    node: usize,
    lasts_ms: u64,
    until_ms: u64,
}

/// Injects faults, one after the other, and keeps track of how to undo them.
pub(crate) struct Injector {
    rng: Chance,
    recorder: Recorder,
    latency: Duration,
    /// Pending undo actions, keyed by due time in milliseconds and sequence number.
    undo: BTreeMap<(u64, u64), Undo>,
    done: u64,
    /// The machine whose clock has a large error.
    far_off: Option<usize>,
}

impl Injector {
    pub(crate) fn new(seed: u64, latency: Duration, recorder: Recorder) -> Injector {
        let rng = Chance::new(seed, "faults");
        Injector { rng, recorder, latency, undo: BTreeMap::new(), done: 0, far_off: None }
    }

    /// Returns a random delay before the next fault.
    pub(crate) fn pause_ms(&mut self, most: u64) -> u64 {
        50 + self.rng.below(most)
    }

    /// Injects one of `faults`.
    pub(crate) fn inject(&mut self, sim: &mut Sim<'_>, machines: &Machines, faults: &[Fault]) {
        let fault = faults[self.rng.below(faults.len() as u64) as usize];
        let node = self.rng.below(machines.nodes.len() as u64) as usize;
        match fault {
            Fault::Kill => self.kill(sim, machines, &[node], false),
            Fault::Power => self.kill(sim, machines, &[node], true),
            Fault::KillAll | Fault::PowerAll => {
                let all: Vec<usize> = (0..machines.nodes.len()).collect();
                self.kill(sim, machines, &all, fault == Fault::PowerAll);
            }
            Fault::Stop => {
                self.note("stop", &machines.nodes[node].borrow().name);
                machines.nodes[node].borrow().stop.cancel();
            }
            Fault::KillRouter => self.kill_router(sim, machines),
            Fault::Cut | Fault::OneWay | Fault::Hold => self.cut(sim, machines, fault),
            Fault::Isolate | Fault::CutFromNodes | Fault::SlowNetwork => {
                self.isolate(sim, machines, node, fault);
            }
            Fault::SlowDisk
            | Fault::SyncError
            | Fault::WriteError
            | Fault::DiskStops
            | Fault::DiskFull => self.disk(machines, node, fault),
            Fault::StalledApply => self.stall_applies(machines, node),
            Fault::RouterCut => self.cut_router(sim, machines, node),
            Fault::Starve => self.starve(machines, node),
            Fault::Clock => self.clock(machines),
            Fault::Rewind => unreachable!("a rewind has a scenario of its own"),
            Fault::ClocksTogether => self.clocks_together(machines, node),
        }
    }

    fn note(&mut self, fault: &str, whom: &str) {
        self.recorder.reached(&format!("fault {fault}"));
        self.recorder.take(&TraceEvent::Fault { what: format!("{fault} {whom}") });
    }

    fn later(&mut self, most_ms: u64, undo: Undo) {
        let at = world::now_ms() + 50 + self.rng.below(most_ms);
        self.done += 1;
        self.undo.insert((at, self.done), undo);
    }

    fn kill(&mut self, sim: &mut Sim<'_>, machines: &Machines, nodes: &[usize], power: bool) {
        for at in nodes.iter().copied().filter(|at| !machines.nodes[*at].borrow().is_down) {
            self.note(if power { "power" } else { "kill" }, &machines.nodes[at].borrow().name);
            self.take_down(sim, machines, at, power);
            self.later(4_000, Undo::StartNode(at));
        }
    }

    fn take_down(&mut self, sim: &mut Sim<'_>, machines: &Machines, at: usize, power: bool) {
        let mut machine = machines.nodes[at].borrow_mut();
        if std::mem::replace(&mut machine.is_down, true) {
            return;
        }
        // Repairing a disk involves a power cycle.
        let power = power || machine.needs_power_loss || (machine.has_ended && machine.may_end);
        self.recorder.take(&TraceEvent::Dies { node: machine.id, power });
        self.recorder.copies().on_close(machine.id);
        let seed = self.rng.below(u64::MAX);
        machine.leave(power.then_some(seed));
        sim.crash(machine.name.as_str());
        machine.forget();
    }

    fn kill_router(&mut self, sim: &mut Sim<'_>, machines: &Machines) {
        let at = self.rng.below(machines.routers.len() as u64) as usize;
        let router = machines.routers[at].as_str();
        if sim.is_host_running(router) {
            self.note("kill", router);
            sim.crash(router);
            self.later(1_500, Undo::StartRouter(at));
        }
    }

    /// Picks two distinct machines. The first is always a node.
    fn pair(&mut self, machines: &Machines) -> (String, String) {
        let nodes = machines.nodes.len();
        let first = self.rng.below(nodes as u64) as usize;
        let all = nodes + machines.routers.len();
        let second = (first + 1 + self.rng.below(all as u64 - 1) as usize) % all;
        let name = |at: usize| match at < nodes {
            true => machines.nodes[at].borrow().name.clone(),
            false => machines.routers[at - nodes].clone(),
        };
        (name(first), name(second))
    }

    fn cut(&mut self, sim: &mut Sim<'_>, machines: &Machines, fault: Fault) {
        let (a, b) = self.pair(machines);
        let whom = format!("{a} {b}");
        match fault {
            Fault::OneWay => {
                self.note("one-way", &whom);
                sim.partition_oneway(a.as_str(), b.as_str());
                self.later(6_000, Undo::RepairOneWay(a, b));
            }
            Fault::Hold => {
                self.note("hold", &whom);
                sim.hold(a.as_str(), b.as_str());
                self.later(3_000, Undo::Release(a, b));
            }
            _ => {
                self.note("cut", &whom);
                sim.partition(a.as_str(), b.as_str());
                self.later(6_000, Undo::Repair(a, b));
            }
        }
    }

    fn isolate(&mut self, sim: &mut Sim<'_>, machines: &Machines, node: usize, fault: Fault) {
        let own = machines.nodes[node].borrow().name.clone();
        let name = match fault {
            Fault::Isolate => "isolate",
            Fault::CutFromNodes => "cut-from-nodes",
            _ => "slow-network",
        };
        self.note(name, &own);
        let latency = Duration::from_millis(50 + self.rng.below(400));
        let ends = 500 + self.rng.below(6_000);
        let others = machines.nodes.iter().map(|other| other.borrow().name.clone());
        let routers = machines.routers.iter().filter(|_| fault != Fault::CutFromNodes).cloned();
        let others: Vec<String> = others.chain(routers).filter(|other| *other != own).collect();
        for other in others {
            self.done += 1;
            let undo = if fault == Fault::SlowNetwork {
                sim.set_link_max_message_latency(own.as_str(), other.as_str(), latency);
                Undo::Latency(own.clone(), other)
            } else {
                sim.partition(own.as_str(), other.as_str());
                Undo::Repair(own.clone(), other)
            };
            self.undo.insert((world::now_ms() + ends, self.done), undo);
        }
    }

    fn stall_applies(&mut self, machines: &Machines, node: usize) {
        self.note("stalled-apply", &machines.nodes[node].borrow().name);
        self.recorder.set_stalled(machines.nodes[node].borrow().id, true);
        self.later(8_000, Undo::Apply(node));
    }

    fn cut_router(&mut self, sim: &mut Sim<'_>, machines: &Machines, node: usize) {
        let router = &machines.routers[self.rng.below(machines.routers.len() as u64) as usize];
        let node = machines.nodes[node].borrow().name.clone();
        self.note("router-cut", &format!("{router} {node}"));
        sim.partition(router.as_str(), node.as_str());
        self.later(10_000, Undo::Repair(router.clone(), node));
    }

    fn starve(&mut self, machines: &Machines, node: usize) {
        self.note("starve", &machines.nodes[node].borrow().name);
        let lasts_ms = 150 + self.rng.below(500);
        let until_ms = world::now_ms() + 2_000 + self.rng.below(6_000);
        self.after(0, Undo::Stall(Stall { node, lasts_ms, until_ms }));
    }

    fn after(&mut self, ms: u64, undo: Undo) {
        self.done += 1;
        self.undo.insert((world::now_ms() + ms, self.done), undo);
    }

    fn stall(&mut self, sim: &mut Sim<'_>, machines: &Machines, stall: Stall) {
        if world::now_ms() < stall.until_ms {
            links(machines, stall.node).for_each(|(own, other)| sim.hold(own, other));
            self.after(stall.lasts_ms, Undo::Resume(stall));
        }
    }

    fn resume(&mut self, sim: &mut Sim<'_>, machines: &Machines, stall: Stall) {
        links(machines, stall.node).for_each(|(own, other)| sim.release(own, other));
        machines.nodes[stall.node].borrow().timers.on_stall(Duration::from_millis(stall.lasts_ms));
        self.after(starvation::RUN_MS, Undo::Stall(stall));
    }

    fn disk(&mut self, machines: &Machines, node: usize, fault: Fault) {
        let mut machine = machines.nodes[node].borrow_mut();
        if machine.is_down || machine.has_ended {
            return;
        }
        let (good, rng) = (machines.no_faults(), &mut self.rng);
        let faults = match fault {
            Fault::SlowDisk => {
                Faults { sync_delay: Duration::from_millis(20 + rng.below(600)), ..good }
            }
            Fault::SyncError => Faults { sync_fails_in: Some(rng.below(20)), ..good },
            Fault::WriteError => Faults { write_fails_in: Some(rng.below(20)), ..good },
            Fault::DiskStops => Faults { stops_in: Some(rng.below(40)), ..good },
            _ => Faults { bytes_max: Some(0), ..good },
        };
        machine.files.set_faults(faults);
        machine.may_end |= fault != Fault::SlowDisk;
        machine.needs_power_loss |= fault == Fault::DiskStops;
        let (name, most_ms) = match fault {
            Fault::SlowDisk => ("slow-disk", 5_000),
            Fault::SyncError => ("sync-error", 3_000),
            Fault::WriteError => ("write-error", 3_000),
            Fault::DiskStops => ("disk-stops", 3_000),
            _ => ("disk-full", 3_000),
        };
        let whom = machine.name.clone();
        drop(machine);
        self.note(name, &whom);
        let stops = fault == Fault::DiskStops;
        self.later(most_ms, if stops { Undo::Power(node) } else { Undo::Disk(node) });
    }

    fn clock(&mut self, machines: &Machines) {
        let at = self.rng.below((machines.nodes.len() + machines.routers.len()) as u64) as usize;
        // The guarantees hold while a single clock is far off.
        let sizes = if self.far_off.is_some() { SMALL_CLOCK_ERRORS } else { CLOCK_ERRORS_MS.len() };
        let size = self.rng.below(sizes as u64) as usize;
        self.far_off = self.far_off.or((size >= SMALL_CLOCK_ERRORS).then_some(at));
        let most = CLOCK_ERRORS_MS[size];
        let ahead = self.rng.below(2 * most) as i64 - most as i64;
        let (name, clock) = machines.clock(at);
        clock.set_ahead(ahead);
        self.note("clock", &format!("{name} {ahead} ms"));
        self.later(8_000, Undo::Clock(at));
    }

    fn clocks_together(&mut self, machines: &Machines, first: usize) {
        if self.undo.values().any(|undo| matches!(undo, Undo::Clocks)) {
            return;
        }
        let nodes = machines.nodes.len();
        let count = nodes / 2 + 1 + self.rng.below(nodes.div_ceil(2) as u64) as usize;
        let error = self.rng.below(SHARED_CLOCK_ERRORS_MS.len() as u64) as usize;
        let ahead = SHARED_CLOCK_ERRORS_MS[error] as i64;
        (first..first + count).for_each(|at| machines.clock(at % nodes).1.set_ahead(ahead));
        self.note("clocks-together", &format!("{count} nodes {ahead} ms"));
        self.later(15_000, Undo::Clocks);
    }

    /// Carries out orders, schedules restarts for nodes that exited, and runs undo actions that
    /// are due.
    pub(crate) fn tend(&mut self, sim: &mut Sim<'_>, machines: &Machines) {
        for (at, machine) in machines.nodes.iter().enumerate() {
            if machine.borrow().has_ended && !machine.borrow().is_down {
                self.recorder.reached("node stopped itself");
                self.take_down(sim, machines, at, false);
                self.later(2_000, Undo::StartNode(at));
            }
            let order = machine.borrow_mut().order.take();
            match order {
                Some(Order::Kill) => self.take_down(sim, machines, at, false),
                Some(Order::Start) => start(sim, machines, at),
                None => {}
            }
        }
        for ((a, b), is_cut) in machines.cuts.take() {
            if is_cut { sim.partition(a, b) } else { sim.repair(a, b) }
        }
        if machines.must_restart_routers.take() {
            machines.routers.iter().for_each(|router| sim.bounce(router.as_str()));
        }
        let now = world::now_ms();
        while let Some(entry) = self.undo.first_entry() {
            if entry.key().0 > now {
                return;
            }
            let undo = entry.remove();
            self.end(sim, machines, undo);
        }
    }

    /// Reverts all faults immediately.
    pub(crate) fn heal(&mut self, sim: &mut Sim<'_>, machines: &Machines) {
        self.recorder.take(&TraceEvent::Fault { what: "none: everything heals".to_string() });
        while let Some((_, undo)) = self.undo.pop_first() {
            if !matches!(undo, Undo::Stall(_)) {
                self.end(sim, machines, undo);
            }
        }
    }

    fn end(&mut self, sim: &mut Sim<'_>, machines: &Machines, undo: Undo) {
        self.recorder.take(&TraceEvent::Fault { what: format!("ends: {undo:?}") });
        match undo {
            Undo::StartNode(at) => start(sim, machines, at),
            Undo::StartRouter(at) => sim.bounce(machines.routers[at].as_str()),
            Undo::Repair(a, b) => sim.repair(a.as_str(), b.as_str()),
            Undo::RepairOneWay(a, b) => sim.repair_oneway(a.as_str(), b.as_str()),
            Undo::Release(a, b) => sim.release(a.as_str(), b.as_str()),
            Undo::Stall(stall) => self.stall(sim, machines, stall),
            Undo::Resume(stall) => self.resume(sim, machines, stall),
            Undo::Latency(a, b) => {
                sim.set_link_max_message_latency(a.as_str(), b.as_str(), self.latency);
            }
            // It restarts like any other machine after a power loss.
            Undo::Power(at) => self.kill(sim, machines, &[at], true),
            Undo::Disk(at) => machines.nodes[at].borrow().files.set_faults(machines.no_faults()),
            Undo::Apply(at) => self.recorder.set_stalled(machines.nodes[at].borrow().id, false),
            Undo::Clocks => {
                (0..machines.nodes.len()).for_each(|at| machines.clock(at).1.set_ahead(0));
            }
            Undo::Clock(at) => {
                machines.clock(at).1.set_ahead(0);
                self.far_off.take_if(|far_off| *far_off == at);
            }
        }
    }
}

fn start(sim: &mut Sim<'_>, machines: &Machines, at: usize) {
    let mut machine = machines.nodes[at].borrow_mut();
    if machine.is_held || !machine.is_down {
        return;
    }
    machine.is_down = false;
    machine.files.set_faults(machines.no_faults());
    let name = machine.name.clone();
    drop(machine);
    sim.bounce(name);
}

/// Returns the links between a node and every other machine.
fn links(machines: &Machines, node: usize) -> impl Iterator<Item = (String, String)> {
    let own = machines.clock(node).0;
    let all = 0..machines.nodes.len() + machines.routers.len();
    all.filter(move |at| *at != node).map(move |at| (own.clone(), machines.clock(at).0))
}
