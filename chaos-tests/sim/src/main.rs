//! A deterministic simulator that runs nodes, routers, clients and ingesters in one process.
//!
//! A seed determines the run's parameters ([`plan`]), time and randomness ([`world`]), and the
//! behaviour of the network, [`machines`] and each [`disk`], so any failure can be replayed.
//! [`drive`] injects [`faults`] while the workloads in [`work`] run. The [`recorder`] checks every
//! [`trace_event`] against the [`invariants`], and [`audit`] checks the final state. [`swarm`] runs
//! many seeds in parallel. Some seeds run the scenario in [`rewind`] instead, and some begin with
//! an [`upgrade`].
//!
//! [`incidents`] wipe, damage and replace nodes. [`promise`] checks each claim of health against
//! the replicas' true [`progress`], and [`copies`] checks that repairs keep a correct copy. A
//! failed run saves its [`story`], and the [`watchdog`] ends one that hangs.

mod audit;
mod clients;
mod copies;
mod disk;
mod drive;
mod faults;
mod http;
mod incidents;
mod invariants;
mod machines;
mod plan;
mod progress;
mod promise;
mod recorder;
mod redelivery;
mod rewind;
mod starvation;
mod story;
mod swarm;
mod trace_event;
mod upgrade;
mod watchdog;
mod work;
mod world;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc;

use clap::{Parser, Subcommand};
use faults::Fault;
use incidents::Incident;
use plan::Plan;
use serde_json::json;

/// Stack size of the simulation thread, which runs the entire cluster.
const STACK_BYTES: usize = 64 << 20;

#[derive(Parser)]
#[command(about = "Simulate a cluster deterministically in one process")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed in this process
    Run {
        /// Seed for all random choices
        #[arg(long)]
        seed: u64,
        /// Inject only these faults, instead of the seed's faults and incidents
        #[arg(long = "fault", value_name = "FAULT")]
        faults: Vec<Fault>,
        /// Cause only these incidents, in this order
        #[arg(long = "incident", value_name = "INCIDENT")]
        incidents: Vec<Incident>,
        /// Write all events to this file, one per line
        #[arg(long, value_name = "FILE")]
        trace: Option<PathBuf>,
        /// Print the result as one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Run many seeds, each in a separate process
    Swarm {
        /// The first seed
        #[arg(long, default_value_t = 1)]
        start: u64,
        /// Number of seeds to run
        #[arg(long, default_value_t = 20)]
        seeds: u64,
        /// Number of concurrent processes
        #[arg(long, default_value_t = cores())]
        jobs: usize,
        /// How many seeds to run twice, to check that the trace is the same
        #[arg(long, default_value_t = 2)]
        twice: u64,
    },
}

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Run { seed, faults, incidents, trace, json } => {
            let mut plan = Plan::of(seed);
            if !faults.is_empty() || !incidents.is_empty() {
                plan = plan.with(faults, incidents);
            }
            run(&plan, trace, json)
        }
        Command::Swarm { start, seeds, jobs, twice } => {
            match swarm::run(&swarm::Swarm { start, seeds, jobs: jobs.max(1), twice }) {
                Ok(true) => ExitCode::SUCCESS,
                Ok(false) => ExitCode::FAILURE,
                Err(error) => fail(&error),
            }
        }
    }
}

fn fail(error: &str) -> ExitCode {
    complain(error);
    ExitCode::FAILURE
}

#[allow(clippy::print_stderr, reason = "this is a command")]
fn complain(error: &str) {
    eprintln!("platbook-sim: {error}");
}

#[allow(clippy::print_stdout, reason = "this is a command")]
fn run(plan: &Plan, trace: Option<PathBuf>, as_json: bool) -> ExitCode {
    story::begin();
    let seed = plan.seed;
    if !as_json {
        println!("{plan:#?}");
    }
    let file = match trace.map(File::create).transpose() {
        Ok(file) => file,
        Err(error) => return fail(&format!("cannot create the trace file: {error}")),
    };
    let dir = match tempfile::tempdir_in(scratch()) {
        Ok(dir) => dir,
        Err(error) => return fail(&format!("cannot create the data directory: {error}")),
    };
    let outcome = match simulate(plan, dir.path(), file) {
        Ok(outcome) => outcome,
        Err(error) => {
            complain(&format!("seed {seed}: {error}"));
            save_story(plan);
            drop(dir);
            exit_immediately()
        }
    };
    if !outcome.violations.is_empty() {
        save_story(plan);
    }
    let incidents = plan.incidents.iter().map(|incident| format!("{incident:?}"));
    let faults = plan.faults.iter().map(|fault| format!("{fault:?}"));
    let faults: Vec<String> = incidents.chain(faults).collect();
    let result = json!({
        "seed": seed,
        "nodes": plan.nodes,
        "shards": plan.shards,
        "faults": if faults.is_empty() { "none".to_string() } else { faults.join(" ") },
        "violations": outcome.violations,
        "events": outcome.events,
        "trace": format!("{:016x}", outcome.trace),
        "took_ms": outcome.took_ms,
        "reached": outcome.reached,
    });
    match as_json {
        true => println!("{result}"),
        false => println!("{result:#}"),
    }
    if outcome.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Writes the plan and the story of a failed run to a new temporary file.
fn save_story(plan: &Plan) {
    let save = || {
        let prefix = format!("platbook-sim-{}-", plan.seed);
        let (_, path) =
            tempfile::Builder::new().prefix(&prefix).suffix(".log").tempfile()?.keep()?;
        std::fs::write(&path, format!("{plan:?}\n{}", story::text())).map(|()| path)
    };
    match save() {
        Ok(path) => complain(&format!("seed {} failed: see {}", plan.seed, path.display())),
        Err(error) => complain(&format!("cannot save the logs of seed {}: {error}", plan.seed)),
    }
}

/// Runs `plan` on a new thread, the only one with simulated time: the thread that waits for it uses
/// the real clock, and does not affect the simulation's randomness.
fn simulate(plan: &Plan, root: &Path, trace: Option<File>) -> Result<drive::Outcome, String> {
    let (plan, root) = (plan.clone(), root.to_path_buf());
    let (sender, ended) = mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let run = thread.spawn(move || {
        // If the receiver is gone, the process is about to end.
        let _ = sender.send(drive::run(&plan, &root, trace));
    });
    let run = run.map_err(|e| e.to_string())?;
    let outcome = watchdog::wait(&ended, watchdog::LIMITS, || watchdog::cpu_time(&run));
    let outcome = outcome.map_err(|failure| failure.to_string())?;
    run.join().map_err(|_| "a thread of the simulation did not end cleanly")?;
    Ok(outcome)
}

/// Exits without running C and C++ destructors. A hung simulation is still running and would use
/// destroyed objects, and some destructors would wait for its threads.
#[allow(unsafe_code, reason = "only `_exit` skips C and C++ destructors")]
fn exit_immediately() -> ! {
    // SAFETY: `_exit` has no preconditions and does not return.
    unsafe { libc::_exit(1) }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns a scratch directory, in memory if possible because the data need not be durable.
fn scratch() -> PathBuf {
    let memory = PathBuf::from("/dev/shm");
    if memory.is_dir() { memory } else { std::env::temp_dir() }
}
