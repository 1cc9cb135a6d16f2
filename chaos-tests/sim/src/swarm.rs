//! Runs many seeds, each in a separate process.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::time::{Duration, Instant};

use serde_json::Value;

/// The seeds to run.
pub(crate) struct Swarm {
    pub(crate) start: u64,
    pub(crate) seeds: u64,
    /// Number of concurrent processes.
    pub(crate) jobs: usize,
    /// How many of the first seeds to run twice, to check that the trace is the same.
    pub(crate) twice: u64,
}

/// A finished run.
struct Ended {
    seed: u64,
    is_second: bool,
    took: Duration,
    output: Output,
}

#[derive(Default)]
struct Totals {
    failed: Vec<u64>,
    reached: BTreeMap<String, u64>,
    traces: BTreeMap<u64, String>,
    compared: u64,
    simulated_ms: u64,
    events: u64,
    runs: u64,
}

/// Runs all seeds and returns whether they all passed.
pub(crate) fn run(swarm: &Swarm) -> Result<bool, String> {
    let begun = Instant::now();
    let program = std::env::current_exe().map_err(|e| e.to_string())?;
    let (runs, next) = (swarm.runs(), AtomicUsize::new(0));
    let (sender, ended) = mpsc::sync_channel(swarm.jobs);
    let mut totals = Totals::default();
    std::thread::scope(|scope| {
        for _ in 0..swarm.jobs {
            let (program, runs, next) = (&program, &runs, &next);
            let sender = sender.clone();
            scope.spawn(move || work(program, runs, next, &sender));
        }
        // Only the workers have senders now: the loop ends when all workers have ended.
        drop(sender);
        for one in ended {
            totals.take(&one?);
        }
        Ok::<(), String>(())
    })?;
    totals.print(begun.elapsed());
    Ok(totals.failed.is_empty())
}

impl Swarm {
    /// Returns each run's seed and whether the run is a repeat.
    fn runs(&self) -> Vec<(u64, bool)> {
        let mut runs = Vec::new();
        for seed in self.start..self.start + self.seeds {
            runs.push((seed, false));
            if seed < self.start + self.twice {
                runs.push((seed, true));
            }
        }
        runs
    }
}

/// Executes runs until none remain. A hung run is ended by its own watchdog.
fn work(
    program: &Path,
    runs: &[(u64, bool)],
    next: &AtomicUsize,
    sender: &SyncSender<Result<Ended, String>>,
) {
    while let Some(&(seed, is_second)) = runs.get(next.fetch_add(1, Ordering::Relaxed)) {
        let begun = Instant::now();
        let mut command = Command::new(program);
        command.args(["run", "--json", "--seed", &seed.to_string()]).stderr(Stdio::inherit());
        // Reads while the child writes, so that the pipe never fills up.
        let ended = match command.output() {
            Ok(output) => Ok(Ended { seed, is_second, took: begun.elapsed(), output }),
            Err(error) => Err(format!("seed {seed} cannot be run: {error}")),
        };
        if sender.send(ended).is_err() {
            // Another worker has failed to start a child, and the receiver is gone.
            return;
        }
    }
}

impl Totals {
    fn take(&mut self, ended: &Ended) {
        let Ended { seed, is_second, took, output } = ended;
        let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let trace = result["trace"].as_str().unwrap_or("none").to_string();
        let mut wrong: Vec<String> = result["violations"]
            .as_array()
            .map(|all| all.iter().map(|what| what.as_str().unwrap_or("?").to_string()).collect())
            .unwrap_or_else(|| vec![format!("ended without a result: {}", output.status)]);
        if let Some(first) = self.traces.insert(*seed, trace.clone()) {
            self.compared += 1;
            if first != trace {
                wrong.push(format!("nondeterministic run with traces {first} and {trace}"));
            }
        }
        let faults = result["faults"].as_str().unwrap_or("?");
        let verdict = if wrong.is_empty() { "ok" } else { "FAILED" };
        let again = if *is_second { " again" } else { "" };
        say(&format!(
            "seed {seed:<6} {verdict:<6} {:>5.1} s real, {:>5.1} s simulated, {:>6} events, trace \
             {trace}; {} nodes, {} shards, faults: {faults}{again}",
            took.as_secs_f64(),
            result["took_ms"].as_u64().unwrap_or(0) as f64 / 1000.0,
            result["events"].as_u64().unwrap_or(0),
            result["nodes"].as_u64().unwrap_or(0),
            result["shards"].as_u64().unwrap_or(0),
        ));
        for what in &wrong {
            say(&format!("  {what}"));
        }
        if !wrong.is_empty() {
            say(&format!("  to reproduce with events and logs: make replay SEED={seed}"));
            self.failed.push(*seed);
        }
        self.runs += 1;
        self.simulated_ms += result["took_ms"].as_u64().unwrap_or(0);
        self.events += result["events"].as_u64().unwrap_or(0);
        for (what, count) in result["reached"].as_object().into_iter().flatten() {
            *self.reached.entry(what.clone()).or_default() += count.as_u64().unwrap_or(0);
        }
    }

    fn print(&self, took: Duration) {
        say("");
        for (what, count) in &self.reached {
            say(&format!("{count:>8}  {what}"));
        }
        say(&format!(
            "\n{} runs, {} of them compared with a second one; {:.0} s simulated in {:.0} s; {} \
             events; failed: {:?}",
            self.runs,
            self.compared,
            self.simulated_ms as f64 / 1000.0,
            took.as_secs_f64(),
            self.events,
            self.failed
        ));
    }
}

#[allow(clippy::print_stdout, reason = "this is a command")]
fn say(line: &str) {
    println!("{line}");
}
