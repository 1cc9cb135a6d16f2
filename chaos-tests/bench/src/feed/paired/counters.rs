//! The cumulative counters of a side and of the machine.
//!
//! CPU times come from the scheduler's clocks. Those of [`crate::usage`] count in steps of 10 ms,
//! which is several percent of what a router uses in a reload.

use std::fs::{read_dir, read_to_string};
use std::ops::Sub;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;

/// CPU times, in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cpu {
    pub(super) ingester: f64,
    pub(super) router: f64,
    /// Excludes `compaction`.
    pub(super) nodes: f64,
    pub(super) compaction: f64,
    pub(super) consumers: f64,
}

impl Cpu {
    pub(super) fn store(self) -> f64 {
        self.router + self.nodes
    }
}

impl Sub for Cpu {
    type Output = Cpu;

    fn sub(self, before: Cpu) -> Cpu {
        Cpu {
            ingester: self.ingester - before.ingester,
            router: self.router - before.router,
            nodes: self.nodes - before.nodes,
            compaction: self.compaction - before.compaction,
            consumers: self.consumers - before.consumers,
        }
    }
}

/// Returns the CPU time of a process, including its exited threads.
pub(super) fn process_us(pid: u32) -> anyhow::Result<f64> {
    let time = clock_getcpuclockid(Pid::from_raw(pid.cast_signed()))?.now()?;
    Ok(Duration::from(time).as_secs_f64() * 1e6)
}

/// Returns the CPU time of the threads in which RocksDB flushes and compacts. They never exit.
pub(super) fn compaction_us(pid: u32) -> anyhow::Result<f64> {
    let mut times_ns = Vec::new();
    for thread in read_dir(format!("/proc/{pid}/task"))?.flatten() {
        // Other threads may exit during the scan.
        let name = read_to_string(thread.path().join("comm")).unwrap_or_default();
        if name.starts_with("rocksdb:") {
            let stat =
                read_to_string(thread.path().join("schedstat")).context("reading schedstat")?;
            times_ns.push(stat.split(' ').next().unwrap_or_default().parse::<f64>()?);
        }
    }
    ensure!(!times_ns.is_empty(), "node process {pid} has no RocksDB threads; a wrapper must exec");
    Ok(times_ns.iter().sum::<f64>() / 1e3)
}

/// The time of all cores, in clock ticks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Machine {
    idle: f64,
    total: f64,
}

impl Machine {
    pub(super) fn read() -> anyhow::Result<Machine> {
        Machine::parse(&read_to_string("/proc/stat")?).context("parsing /proc/stat")
    }

    fn parse(stat: &str) -> Option<Machine> {
        // The fields after the eighth repeat time that the first two include.
        let fields = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<f64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
        Some(Machine { idle: ticks.get(3)? + ticks.get(4)?, total: ticks.iter().sum() })
    }

    pub(super) fn busy_share_since(self, before: Machine) -> f64 {
        1.0 - (self.idle - before.idle) / (self.total - before.total).max(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_the_disk_is_idle_and_stolen_time_is_busy() {
        let before = Machine::parse("cpu  10 0 0 10 0 0 0 0 0 0\ncpu0 1").unwrap();
        let after = Machine::parse("cpu  60 5 10 30 5 0 0 10 40 0\ncpu0 1").unwrap();
        assert_eq!(after.busy_share_since(before), 0.75);
    }

    #[test]
    fn compaction_is_unknown_without_its_threads() {
        assert!(process_us(std::process::id()).unwrap() > 0.0);
        assert!(compaction_us(std::process::id()).is_err());
    }
}
