//! Simulated hosts for nodes and routers, including the state that survives a restart.

use std::cell::{Cell, RefCell};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use platbook_chaos_tests::operator::Chance;
use platbook_engine::log::faults::{Faults, FaultyFiles};
use platbook_node::{Environment, NodeConfig, NodeError, Simulated, Tuning};
use platbook_protocol::NodeId;
use platbook_protocol::level::Levels;
use platbook_server::Clock;
use tokio_util::sync::CancellationToken;
use turmoil::Sim;

use crate::disk::Disk;
use crate::incidents::Incident;
use crate::plan::Plan;
use crate::recorder::Recorder;
use crate::starvation::Timers;
use crate::trace_event::TraceEvent;
use crate::{story, upgrade, world};

const NODE_PORT: u16 = 7001;
const ROUTER_PORT: u16 = 8080;
/// A node's memory budget, kept small so that its limits are exercised.
const MEMORY_BYTES: u64 = 64 << 20;
/// Longer than any run, so that a node stops only in its turn.
const STOP_WAIT_SECONDS: u64 = 3_600;
const POLL: Duration = Duration::from_millis(5);

/// Maximum clock drift. Two clocks drifting in opposite directions approach the limit that leader
/// leases tolerate.
const DRIFT_PER_MILLE_MAX: u64 = 125;

/// One node's machine: the state that survives a crash.
pub(crate) struct Machine {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// The simulated disk that stores the log.
    pub(crate) files: FaultyFiles,
    pub(crate) clock: Clock,
    pub(crate) timers: Timers,
    /// The parent of the data directories, one for each start of the process.
    root: PathBuf,
    life: u32,
    /// Whether the process exited without being killed.
    pub(crate) has_ended: bool,
    /// Whether an injected disk fault makes an exit legitimate.
    pub(crate) may_end: bool,
    /// Whether the disk has halted and requires a power cycle.
    pub(crate) needs_power_loss: bool,
    /// Cancelling it has the effect of SIGTERM.
    pub(crate) stop: CancellationToken,
    pub(crate) has_stopped_cleanly: bool,
    pub(crate) is_down: bool,
    /// Whether the node stays down until it is ordered to start.
    pub(crate) is_held: bool,
    pub(crate) order: Option<Order>,
    /// False for a spare machine and for a removed node.
    pub(crate) is_member: bool,
    was_wiped: bool,
    /// The format levels that the installed release speaks.
    pub(crate) levels: Levels,
}

/// What a scenario asks of a machine. The injector does it between two steps.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Order {
    Kill,
    Start,
}

/// All machines of one run.
pub(crate) struct Machines {
    pub(crate) nodes: Vec<Rc<RefCell<Machine>>>,
    pub(crate) routers: Vec<String>,
    router_clocks: Vec<Clock>,
    sync_delay: Duration,
    pub(crate) must_restart_routers: Cell<bool>,
    /// The links that a scenario wants to be cut, or to be repaired.
    pub(crate) cuts: RefCell<Vec<((String, String), bool)>>,
    /// The last time at which random faults or moves were being injected or were in effect.
    pub(crate) disturbed_ms: Cell<u64>,
    /// Whether a replica has been damaged on purpose.
    pub(crate) has_damage: Cell<bool>,
}

/// The address of a router.
pub(crate) fn router_address(name: &str) -> String {
    format!("{name}:{ROUTER_PORT}")
}

/// The address of a node.
pub(crate) fn node_address(name: &str) -> String {
    format!("{name}:{NODE_PORT}")
}

impl Machines {
    /// Starts all nodes and routers, storing their RocksDB files under `root`.
    pub(crate) fn start(
        sim: &mut Sim<'_>,
        plan: &Plan,
        root: &Path,
        recorder: &Recorder,
    ) -> Machines {
        let sync_delay = Duration::from_millis(plan.sync_ms);
        let mut rng = Chance::new(plan.seed, "speed of clocks");
        let mut drift = || rng.below(2 * DRIFT_PER_MILLE_MAX + 1) as i64;
        let spares = u64::from(plan.incidents.contains(&Incident::Replace));
        let nodes: Vec<_> = (1..=plan.nodes + spares)
            .map(|id| {
                let machine = Machine {
                    id: NodeId(id),
                    name: format!("node{id}"),
                    files: FaultyFiles::new(),
                    clock: Clock::default().with_drift(drift() - DRIFT_PER_MILLE_MAX as i64),
                    timers: Timers::default(),
                    root: root.join(format!("node{id}")),
                    life: 0,
                    has_ended: false,
                    may_end: false,
                    needs_power_loss: false,
                    stop: CancellationToken::new(),
                    has_stopped_cleanly: false,
                    is_down: id > plan.nodes,
                    is_held: id > plan.nodes,
                    order: None,
                    is_member: id <= plan.nodes,
                    was_wiped: false,
                    levels: match plan.old_level {
                        Some(level) if id <= plan.nodes => upgrade::levels_up_to(level),
                        Some(_) | None => Levels::SPOKEN,
                    },
                };
                machine.files.set_faults(Faults { sync_delay, ..Faults::default() });
                Rc::new(RefCell::new(machine))
            })
            .collect();
        for machine in &nodes {
            host_node(sim, machine.clone(), plan.clone(), recorder.clone());
            if machine.borrow().is_down {
                sim.crash(machine.borrow().name.as_str());
            }
        }
        let routers: Vec<String> = (1..=plan.routers).map(|at| format!("router{at}")).collect();
        let mut clock = |_| Clock::default().with_drift(drift() - DRIFT_PER_MILLE_MAX as i64);
        let router_clocks: Vec<Clock> = routers.iter().map(&mut clock).collect();
        for (router, clock) in routers.iter().zip(&router_clocks) {
            host_router(sim, router.clone(), plan.nodes, clock.clone());
        }
        Machines {
            nodes,
            routers,
            router_clocks,
            sync_delay,
            must_restart_routers: Cell::new(false),
            cuts: RefCell::default(),
            disturbed_ms: Cell::new(0),
            has_damage: Cell::new(false),
        }
    }

    /// Returns the indexes of the nodes that belong to the cluster.
    pub(crate) fn members(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|at| self.nodes[*at].borrow().is_member).collect()
    }

    /// Returns whether a member has been asked to stop, and has not started again.
    pub(crate) fn is_any_stopping(&self) -> bool {
        self.nodes.iter().any(|node| node.borrow().is_member && node.borrow().stop.is_cancelled())
    }

    /// Returns the time since the last random fault ended.
    pub(crate) fn quiet_ms(&self) -> u64 {
        world::now_ms() - self.disturbed_ms.get()
    }

    /// Kills a node, which stays down until it is [restarted](Machines::restart).
    pub(crate) async fn kill(&self, at: usize) {
        self.nodes[at].borrow_mut().is_held = true;
        self.order(at, Order::Kill).await;
    }

    /// Like [`Machines::kill`], but lets the node shut down.
    pub(crate) async fn stop(&self, at: usize) {
        self.nodes[at].borrow_mut().is_held = true;
        self.nodes[at].borrow().stop.cancel();
        until(|| self.nodes[at].borrow().is_down).await;
    }

    pub(crate) async fn restart(&self, at: usize) {
        self.nodes[at].borrow_mut().is_held = false;
        self.order(at, Order::Start).await;
    }

    pub(crate) async fn restart_routers(&self) {
        self.must_restart_routers.set(true);
        until(|| !self.must_restart_routers.get()).await;
    }

    /// Cuts or repairs the link between two machines after this step.
    pub(crate) fn set_cut(&self, link: &(String, String), is_cut: bool) {
        self.cuts.borrow_mut().push((link.clone(), is_cut));
    }

    async fn order(&self, at: usize, order: Order) {
        self.nodes[at].borrow_mut().order = Some(order);
        until(|| self.nodes[at].borrow().order.is_none()).await;
    }

    /// Gives a killed node an empty disk.
    pub(crate) fn wipe(&self, at: usize, recorder: &Recorder) {
        let mut machine = self.nodes[at].borrow_mut();
        fs::remove_dir_all(machine.data(machine.life + 1)).expect("the data directory exists");
        machine.files = FaultyFiles::new();
        machine.was_wiped = true;
        recorder.copies().on_disk_lost(machine.id);
    }

    /// Returns the name and clock of a machine. The routers are numbered after the nodes.
    pub(crate) fn clock(&self, at: usize) -> (String, Clock) {
        match at.checked_sub(self.nodes.len()) {
            Some(router) => (self.routers[router].clone(), self.router_clocks[router].clone()),
            None => (self.nodes[at].borrow().name.clone(), self.nodes[at].borrow().clock.clone()),
        }
    }

    /// The settings of a disk without faults.
    pub(crate) fn no_faults(&self) -> Faults {
        Faults { sync_delay: self.sync_delay, ..Faults::default() }
    }
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(POLL).await;
    }
}

impl Machine {
    fn data(&self, life: u32) -> PathBuf {
        self.root.join(format!("life-{life}"))
    }

    /// Captures the crash state for the next start. RocksDB files are copied as they are. The log
    /// keeps all written bytes or, after a power loss, the synced bytes and a random part of the
    /// rest.
    pub(crate) fn leave(&mut self, power: Option<u64>) {
        let (from, to) = (self.data(self.life), self.data(self.life + 1));
        copy(&from, &to);
        if let Some(seed) = power {
            self.files = self.files.fork_at_power_loss(seed);
            self.needs_power_loss = false;
        }
    }

    /// Copies the data directory of a killed node, and returns a copy of its log.
    pub(crate) fn snapshot(&self) -> FaultyFiles {
        copy(&self.data(self.life + 1), &self.root.join("snapshot"));
        self.files.fork()
    }

    /// Returns the disk of a killed node to its [snapshot](Machine::snapshot).
    pub(crate) fn restore(&mut self, log: FaultyFiles) {
        story::tell(&format!("the disk of {} is rewound", self.name));
        let data = self.data(self.life + 1);
        fs::remove_dir_all(&data).expect("the data directory exists");
        fs::rename(self.root.join("snapshot"), data).expect("the snapshot exists");
        self.files = log;
    }

    /// Removes the data directory of the crashed process.
    pub(crate) fn forget(&self) {
        // A task that still has a file open is not affected.
        let _ = fs::remove_dir_all(self.data(self.life));
    }

    fn begin(&mut self) -> u32 {
        self.life += 1;
        self.has_ended = false;
        self.may_end = false;
        self.has_stopped_cleanly = false;
        self.stop = CancellationToken::new();
        // The process may be killed before its first step.
        fs::create_dir_all(self.data(self.life)).expect("a directory can be made");
        self.life
    }
}

fn host_node(sim: &mut Sim<'_>, machine: Rc<RefCell<Machine>>, plan: Plan, recorder: Recorder) {
    let name = machine.borrow().name.clone();
    sim.host(name, move || {
        let (machine, recorder) = (machine.clone(), recorder.clone());
        let config = {
            let mut machine = machine.borrow_mut();
            story::name_host(&machine.name);
            let (node, life) = (machine.id, machine.begin());
            recorder.take(&TraceEvent::Starts { node, life });
            config(&plan, &machine)
        };
        let environment = environment(&plan, &machine.borrow(), &recorder);
        let tuning = tuning(&plan, &machine.borrow());
        async move {
            tokio::task::spawn_local(machine.borrow().timers.clone().run());
            let stop = machine.borrow().stop.clone();
            let ended = platbook_node::run(environment, config, tuning, stop).await;
            on_exit(&mut machine.borrow_mut(), ended, &recorder);
            // Only a host that still runs can be crashed, which closes its connections.
            std::future::pending().await
        }
    });
}

fn on_exit(machine: &mut Machine, ended: Result<(), NodeError>, recorder: &Recorder) {
    machine.has_ended = true;
    machine.has_stopped_cleanly = ended.is_ok() && machine.stop.is_cancelled();
    let is_removed = !machine.is_member && matches!(ended, Err(NodeError::Removed { .. }));
    let why = ended.err().map_or("without an error".to_string(), |e| e.to_string());
    recorder.take(&TraceEvent::Ends { node: machine.id, why: why.clone() });
    if !(machine.may_end || machine.has_stopped_cleanly || is_removed) {
        recorder.violated(format!("node {} exited without a disk fault: {why}", machine.id));
    }
}

fn tuning(plan: &Plan, machine: &Machine) -> Tuning {
    let mut tuning = Tuning::default();
    tuning.levels = machine.levels;
    tuning.comparison_interval = Duration::from_millis(plan.limits.comparison_ms);
    tuning.planner_interval = Duration::from_millis(plan.limits.planner_ms);
    tuning.lag_max = Duration::from_millis(plan.limits.lag_ms);
    tuning.away_max = Some(Duration::from_millis(plan.limits.away_ms));
    tuning.snapshot_bytes_per_second = plan.limits.snapshot_bytes_per_second;
    tuning.ordering_cache_max = Some(plan.limits.ordering_cache_bytes);
    tuning
}

fn environment(plan: &Plan, machine: &Machine, recorder: &Recorder) -> Environment {
    let disk = Disk::new(machine.id, machine.files.clone(), recorder.clone());
    Environment {
        clock: machine.clock.clone(),
        log_files: Some(Arc::new(disk)),
        simulated: Some(Simulated {
            flush_every: plan.flush_every,
            segment_bytes: plan.segment_bytes,
            observer: Arc::new(recorder.clone()),
        }),
        ..Environment::default()
    }
}

fn config(plan: &Plan, machine: &Machine) -> NodeConfig {
    let peers: Vec<String> =
        (1..=plan.nodes).map(|id| format!("{id}={}", node_address(&format!("node{id}")))).collect();
    let config = serde_json::json!({
        "id": machine.id.0,
        "data": machine.data(machine.life),
        "listen": SocketAddr::from((Ipv4Addr::UNSPECIFIED, NODE_PORT)),
        "advertise": node_address(&machine.name),
        "insecure": true,
        "peers": peers,
        "join": machine.id.0 > plan.nodes,
        "rejoin": machine.was_wiped,
        "stop-wait": if plan.takes_turns() { STOP_WAIT_SECONDS } else { 0 },
        "shards": plan.shards,
        "memory-max": MEMORY_BYTES,
        "log-bytes-max": plan.log_bytes_max,
        "heartbeat-ms": plan.heartbeat_ms,
        "election-ms": plan.election_ms,
        "disk-free-percent-min": 0,
        "scrub-hours": 0,
    });
    serde_json::from_value(config).expect("a configuration")
}

fn host_router(sim: &mut Sim<'_>, name: String, nodes: u64, clock: Clock) {
    let serve = move |clock| async move {
        let config = platbook_router::Config {
            listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, ROUTER_PORT)),
            nodes: (1..=nodes).map(|id| node_address(&format!("node{id}"))).collect(),
            insecure: true,
            ..platbook_router::Config::default()
        };
        let server = platbook_router::Server::bind(config, Default::default(), None, clock).await?;
        server.serve(CancellationToken::new()).await;
        Ok(())
    };
    sim.host(name.clone(), move || {
        story::name_host(&name);
        serve(clock.clone())
    });
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory can be made");
    let entries = fs::read_dir(from).expect("the previous data directory exists");
    let mut entries: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    entries.sort();
    for path in entries {
        let to = to.join(path.file_name().expect("a name"));
        if path.is_dir() {
            copy(&path, &to);
            continue;
        }
        match fs::copy(&path, &to) {
            Ok(_) => {}
            // RocksDB removes unneeded files in the background.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => panic!("{} cannot be copied: {error}", path.display()),
        }
    }
}
