//! Drives one simulation: bootstrap, fault injection, recovery and the final checks.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use platbook_chaos_tests::ordering::Workloads;
use turmoil::{Builder, Sim};

use crate::audit::Audit;
use crate::clients::Clients;
use crate::faults::{Fault, Injector};
use crate::incidents::{Administrator, Incident};
use crate::machines::{Machines, router_address};
use crate::plan::Plan;
use crate::promise::Monitor;
use crate::recorder::Recorder;
use crate::trace_event::TraceEvent;
use crate::upgrade::{self, OldCluster};
use crate::work::Phase;
use crate::work::clocks::Corrections;
use crate::work::feed::{self, Feed};
use crate::work::follower::{self, Journal};
use crate::work::ordering::SimulatedRouters;
use crate::work::registers::{self, Registers};
use crate::work::{mover, zip_reader};
use crate::{redelivery, rewind, story, world};

/// Timeouts for the cluster to start serving, to finish the workload after faults end, and to pass
/// the final checks.
const FORMS_WITHIN_MS: u64 = 30_000;
const FINISHES_WITHIN_MS: u64 = 60_000;
const AUDIT_WITHIN_MS: u64 = 120_000;
/// Each step of a scenario has a shorter timeout of its own.
const SCENARIO_WITHIN_MS: u64 = 900_000;
/// The number of faults while an old format level is raised.
const UPGRADE_FAULTS: u32 = 4;
/// A deleted copy does not come back, so the stores need not be read in every step.
const COPIES_CHECKED_EVERY_MS: u64 = 100;
/// Keeps the ordering workloads from dominating the cost of a run.
const ORDERING_PAUSE_MS_MIN: u64 = 150;
/// Number of TCP segments buffered in each direction of a connection.
const TCP_SEGMENTS: usize = 4_096;

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) violations: Vec<String>,
    /// The number of events and a hash of their sequence. Both are deterministic for a given seed.
    pub(crate) events: u64,
    pub(crate) trace: u64,
    /// Simulated time in milliseconds.
    pub(crate) took_ms: u64,
    pub(crate) reached: BTreeMap<String, u64>,
}

/// Runs `plan` on the current thread, which must be newly spawned.
pub(crate) fn run(plan: &Plan, root: &Path, trace: Option<File>) -> Outcome {
    world::enter(plan.seed);
    // While one of five nodes is drained or gone, the system shard has three replicas.
    let is_fixed =
        !plan.has_moves && plan.incidents.is_empty() && plan.limits.away_ms > plan.fault_phase_ms;
    let fewest = if is_fixed { plan.nodes } else { plan.nodes.min(3) };
    let recorder = Recorder::new(fewest, trace);
    let panicked = recorder.clone();
    std::panic::set_hook(Box::new(move |panic| panicked.violated(format!("panic: {panic}"))));
    let latency = Duration::from_millis(plan.latency_ms);
    let mut sim = Builder::new()
        .rng_seed(plan.seed)
        .epoch(std::time::UNIX_EPOCH + Duration::from_millis(world::BEGINS_MS))
        .simulation_duration(Duration::from_secs(3_600))
        .tick_duration(Duration::from_millis(1))
        .max_message_latency(latency)
        .tcp_capacity(TCP_SEGMENTS)
        .build();
    let machines = Rc::new(Machines::start(&mut sim, plan, root, &recorder));
    let clients = Clients::host(&mut sim);
    let injector = Injector::new(plan.seed, latency, recorder.clone());
    let mut run = Run { plan, sim, recorder: recorder.clone(), machines, injector, clients };
    let mut responded = 0;
    if plan.rewinds() {
        run.rewind();
    } else if run.upgrade().is_some() {
        let work = Work::start(&run.clients, plan, &recorder);
        run.all(&work);
        responded = work.registers.responded.get();
        story::tell(&format!("(unsent, queued) messages: {:?}", work.feed.left()));
    }
    // Tasks that still run are dropped with their runtimes; they are no longer part of the run.
    let took_ms = world::now_ms();
    let (events, trace, mut reached) = recorder.end();
    // The panic hook keeps the recorder, which must not keep the databases open.
    drop(std::mem::take(&mut *recorder.copies()));
    reached.insert("calls answered".to_string(), responded);
    Outcome { violations: recorder.violations(), events, trace, took_ms, reached }
}

struct Work {
    phase: Phase,
    registers: Rc<Registers>,
    feed: Rc<Feed>,
    journal: Rc<Journal>,
    ordering: Rc<Workloads>,
    routers: SimulatedRouters,
    ordering_has_ended: Rc<Cell<bool>>,
    corrections: Option<Rc<Corrections>>,
}

impl Work {
    fn start(clients: &Clients, plan: &Plan, recorder: &Recorder) -> Work {
        let phase = Phase::default();
        let registers = Registers::new(plan, phase.clone(), recorder.clone());
        for number in 0..plan.clients {
            let router = router_address(&format!("router{}", 1 + number % plan.routers));
            let client = registers::run(registers.clone(), number, plan.clone(), router);
            clients.start(client);
        }
        let feed = Feed::new(plan, recorder.clone());
        clients.start(feed::send(feed.clone(), plan.clone()));
        for number in 1..=2 {
            let router = router_address(&format!("router{}", 1 + number % plan.routers));
            let ingester = feed::ingest(feed.clone(), phase.clone(), plan.clone(), number, router);
            clients.start(ingester);
        }
        let reader = zip_reader::run(feed.zips(), phase.clone(), plan.seed, recorder.clone());
        clients.start(reader);
        let journal = Rc::new(Journal::default());
        let follower =
            follower::run(journal.clone(), phase.clone(), plan.clone(), recorder.clone());
        clients.start(follower);
        clients.start(mover::run(phase.clone(), plan.clone(), recorder.clone()));
        let pause = Duration::from_millis(plan.pause_ms.max(ORDERING_PAUSE_MS_MIN));
        let ordering = Rc::new(Workloads::new("ordering", plan.seed, pause));
        let routers = SimulatedRouters { count: plan.routers, recorder: recorder.clone() };
        let ordering_has_ended = Rc::new(Cell::new(false));
        let (own, to, has_ended) = (ordering.clone(), routers.clone(), ordering_has_ended.clone());
        clients.start(async move {
            own.run(&to).await;
            has_ended.set(true);
        });
        let corrections = Corrections::of(plan);
        if let Some(corrections) = corrections.clone() {
            clients.start(corrections.run(phase.clone(), journal.clone(), routers.clone()));
        }
        Work { corrections, phase, registers, feed, journal, ordering, routers, ordering_has_ended }
    }
}

struct Run<'a> {
    plan: &'a Plan,
    sim: Sim<'a>,
    recorder: Recorder,
    machines: Rc<Machines>,
    injector: Injector,
    clients: Clients,
}

/// The methods that return an `Option` return `None` after a violation.
impl Run<'_> {
    fn rewind(&mut self) -> Option<()> {
        self.recorder.forget_invariants();
        let rewinds = rewind::run(self.plan.clone(), self.machines.clone(), self.recorder.clone());
        let is_done = self.start(rewinds);
        self.until("the rewinds end", SCENARIO_WITHIN_MS, || is_done.get())?;
        self.redeliver()
    }

    /// Raises the cluster under faults, if it begins at an old format level.
    fn upgrade(&mut self) -> Option<()> {
        if self.plan.old_level.is_none() {
            return Some(());
        }
        let (seed, machines) = (self.plan.seed, self.machines.clone());
        let upgraded = Rc::new(Cell::new(None));
        let filled = upgraded.clone();
        let is_done = self.start(async move {
            filled.set(Some(OldCluster::fill_and_upgrade(seed, machines).await));
            Ok(())
        });
        self.until("the old cluster is filled", SCENARIO_WITHIN_MS, || is_done.get())?;
        let can_happen = |fault: &Fault| self.plan.nodes > 1 || !fault.needs_peers();
        let faults: Vec<Fault> = upgrade::FAULTS.into_iter().filter(can_happen).collect();
        // The raise follows the first election, so the faults come about that often.
        for _ in 0..UPGRADE_FAULTS {
            let next = world::now_ms() + self.injector.pause_ms(2 * self.plan.election_ms);
            while world::now_ms() < next {
                self.step()?;
            }
            self.injector.inject(&mut self.sim, &self.machines, &faults);
        }
        self.injector.heal(&mut self.sim, &self.machines);
        self.machines.disturbed_ms.set(world::now_ms());
        let (cluster, recorder) = (upgraded.take()?, self.recorder.clone());
        let is_done = self.start(async move { cluster.check_raised(&recorder).await });
        self.until("a majority raises the level", FORMS_WITHIN_MS, || is_done.get())
    }

    fn all(&mut self, work: &Work) -> Option<()> {
        let Work { registers, feed, phase, .. } = work;
        self.clients.start(Monitor::new(self.plan, &self.recorder).watch());
        self.until("the cluster forms", FORMS_WITHIN_MS, || registers.responded.get() > 0)?;
        let are_over = self.start_incidents(work)?;
        self.inject_faults()?;
        self.injector.heal(&mut self.sim, &self.machines);
        phase.heal();
        self.until("the incidents are repaired", SCENARIO_WITHIN_MS, || are_over.get())?;
        let machines = self.machines.clone();
        let through = || registers.are_healed() && feed.is_drained() && !machines.is_any_stopping();
        self.until("all work is finished", FINISHES_WITHIN_MS, through)?;
        phase.finish();
        work.ordering.stop();
        let have_ended = || registers.have_ended() && work.ordering_has_ended.get();
        self.until("clients end", FINISHES_WITHIN_MS, have_ended)?;
        self.audit(work)?;
        phase.end();
        self.redeliver()
    }

    fn redeliver(&mut self) -> Option<()> {
        if !self.plan.incidents.contains(&Incident::Redelivery) {
            return Some(());
        }
        let routers =
            SimulatedRouters { count: self.plan.routers, recorder: self.recorder.clone() };
        let is_done = self.start(redelivery::run(self.plan.seed, self.machines.clone(), routers));
        self.until("the redelivery is repaired", SCENARIO_WITHIN_MS, || is_done.get())
    }

    /// Runs until the first incident can begin. The returned flag is set after the last repair.
    fn start_incidents(&mut self, work: &Work) -> Option<Rc<Cell<bool>>> {
        if self.plan.incidents.is_empty() {
            return Some(Rc::new(Cell::new(true)));
        }
        let journal = work.journal.clone();
        let mut administrator =
            Administrator::new(self.plan, self.machines.clone(), &self.recorder, journal);
        let is_prepared = Rc::new(Cell::new(false));
        let prepared = is_prepared.clone();
        let are_over = self.start(async move { administrator.run(|| prepared.set(true)).await });
        self.until("the archive is written", SCENARIO_WITHIN_MS, || is_prepared.get())?;
        Some(are_over)
    }

    /// Runs the fault injection phase.
    fn inject_faults(&mut self) -> Option<()> {
        let ends = world::now_ms() + self.plan.fault_phase_ms;
        let mut next = world::now_ms() + self.injector.pause_ms(self.plan.fault_pause_ms);
        while world::now_ms() < ends {
            self.step()?;
            if self.plan.faults.is_empty() && !self.plan.has_moves {
                continue;
            }
            self.machines.disturbed_ms.set(world::now_ms());
            if world::now_ms() >= next && !self.plan.faults.is_empty() {
                self.injector.inject(&mut self.sim, &self.machines, &self.plan.faults);
                next = world::now_ms() + self.injector.pause_ms(self.plan.fault_pause_ms);
            }
        }
        Some(())
    }

    fn audit(&mut self, work: &Work) -> Option<()> {
        let audit = Audit {
            recorder: self.recorder.clone(),
            machines: self.machines.clone(),
            registers: work.registers.clone(),
            feed: work.feed.clone(),
            journal: work.journal.clone(),
            ordering: work.ordering.clone(),
            routers: work.routers.clone(),
            corrections: work.corrections.clone(),
            old_zips: if self.plan.old_level.is_some() { &upgrade::OLD_ZIPS } else { &[] },
        };
        let is_done = self.start(audit.run());
        self.until("the final checks complete", AUDIT_WITHIN_MS, || is_done.get())
    }

    /// Starts a client whose error is a violation. The returned flag is set when it succeeds.
    fn start(&self, client: impl Future<Output = Result<(), String>> + 'static) -> Rc<Cell<bool>> {
        let is_done = Rc::new(Cell::new(false));
        let done = is_done.clone();
        let recorder = self.recorder.clone();
        self.clients.start(async move {
            match client.await {
                Ok(()) => done.set(true),
                Err(what) => recorder.violated(what),
            }
        });
        is_done
    }

    /// Advances time until the condition holds; a timeout is a violation.
    fn until(&mut self, what: &str, within_ms: u64, holds: impl Fn() -> bool) -> Option<()> {
        let deadline = world::now_ms() + within_ms;
        while !holds() {
            if world::now_ms() > deadline {
                self.recorder.violated(format!("timed out after {within_ms} ms: {what}"));
                return None;
            }
            self.step()?;
        }
        self.recorder.take(&TraceEvent::Fault { what: format!("reached: {what}") });
        Some(())
    }

    /// Advances the simulation by one millisecond.
    fn step(&mut self) -> Option<()> {
        if let Err(error) = self.sim.step() {
            self.recorder.violated(format!("a simulated host failed: {error}"));
        }
        world::set_elapsed(self.sim.elapsed());
        self.injector.tend(&mut self.sim, &self.machines);
        if world::now_ms().is_multiple_of(COPIES_CHECKED_EVERY_MS)
            && let Err(what) = self.recorder.copies().check()
        {
            self.recorder.violated(what);
        }
        (!self.recorder.is_violated()).then_some(())
    }
}
