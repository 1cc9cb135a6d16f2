//! Measures the servers' CPU, memory and disk usage through `/proc` and the file system.

use std::fs::DirEntry;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

/// Names of the systems' log directories, whose contents are eventually truncated.
pub(super) const LOGS: [&str; 2] = ["log", "pg_wal"];

/// The processes of one system, and where they keep their data.
#[derive(Clone, Debug, Default)]
pub(super) struct Servers {
    pub(super) pids: Vec<u32>,
    pub(super) data: Vec<PathBuf>,
    /// The pid of the separate router, if there is one.
    pub(super) router: Option<u32>,
}

/// A sample of resource usage.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    /// User and system time of all processes.
    pub(super) cpu: Duration,
    /// Sum of each process's peak resident memory.
    pub(super) peak_bytes: u64,
    /// Resident memory now, summed.
    pub(super) resident_bytes: u64,
}

impl Servers {
    /// Returns the user and system time of all processes and their descendants, including exited
    /// ones.
    pub(super) fn cpu(&self) -> anyhow::Result<Duration> {
        let census = ProcessTable::take()?;
        let mut ticks = 0;
        for pid in &self.pids {
            ticks += census.family(*pid).map(|one| one.ticks + one.reaped).sum::<u64>();
        }
        Ok(Duration::from_secs_f64(ticks as f64 / ticks_per_second()?))
    }

    /// Returns the resident memory of all processes and their descendants. Pages shared within a
    /// server are counted once.
    pub(super) fn memory(&self) -> anyhow::Result<u64> {
        let census = ProcessTable::take()?;
        let mut sum = 0;
        for pid in &self.pids {
            let (mut own, mut shared, mut file) = (0, 0, 0);
            for one in census.family(*pid) {
                // The process may have exited since it was listed.
                let path = format!("/proc/{}/status", one.pid);
                let status = std::fs::read_to_string(path).unwrap_or_default();
                own += kilobytes(&status, "RssAnon:");
                shared = kilobytes(&status, "RssShmem:").max(shared);
                file = kilobytes(&status, "RssFile:").max(file);
            }
            sum += own + shared + file;
        }
        Ok(sum << 10)
    }

    /// Returns the pids in each server's process tree.
    pub(super) fn families(&self) -> anyhow::Result<Vec<Vec<u32>>> {
        let census = ProcessTable::take()?;
        let family = |pid: &u32| census.family(*pid).map(|one| one.pid).collect();
        Ok(self.pids.iter().map(family).collect())
    }

    /// CPU and memory of all processes.
    pub(super) fn usage(&self) -> anyhow::Result<Usage> {
        let mut sum = Usage::default();
        for pid in &self.pids {
            let of = of(*pid)?;
            sum.cpu += of.cpu;
            sum.peak_bytes += of.peak_bytes;
            sum.resident_bytes += of.resident_bytes;
        }
        Ok(sum)
    }

    /// User and system time of the router.
    pub(super) fn router_cpu(&self) -> anyhow::Result<Option<Duration>> {
        self.router.map(|pid| Ok(of(pid)?.cpu)).transpose()
    }

    /// Bytes allocated on disk.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.data.iter().map(|dir| allocated(dir, &[])).sum()
    }

    /// Returns disk usage excluding logs. Stop the servers first so that all data is flushed.
    pub(super) fn state_bytes(&self) -> u64 {
        self.data.iter().map(|dir| allocated(dir, &LOGS)).sum()
    }
}

/// Fields of `/proc/PID/stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProcessStat {
    pid: u32,
    parent: u32,
    /// User and system time of the process and of its exited children.
    ticks: u64,
    reaped: u64,
}

/// All processes at one moment.
struct ProcessTable(Vec<ProcessStat>);

impl ProcessTable {
    fn take() -> anyhow::Result<ProcessTable> {
        let entries = std::fs::read_dir("/proc").context("reading /proc")?;
        let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        // Skip processes that exit during the scan.
        let counted = |pid: u32| {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
            counted(pid, &stat)
        };
        Ok(ProcessTable(pids.filter_map(counted).collect()))
    }

    /// Returns a process and all of its descendants.
    fn family(&self, root: u32) -> impl Iterator<Item = ProcessStat> + '_ {
        let mut members: Vec<ProcessStat> =
            self.0.iter().filter(|one| one.pid == root).copied().collect();
        let mut looked_at = 0;
        while let Some(parent) = members.get(looked_at).map(|one| one.pid) {
            members.extend(self.0.iter().filter(|one| one.parent == parent));
            looked_at += 1;
        }
        members.into_iter()
    }
}

/// Parses `/proc/PID/stat`. The parenthesised process name may contain any character.
fn counted(pid: u32, stat: &str) -> Option<ProcessStat> {
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    let parent = u32::try_from(number(1)?).ok()?;
    let (ticks, reaped) = (number(11)? + number(12)?, number(13)? + number(14)?);
    Some(ProcessStat { pid, parent, ticks, reaped })
}

fn ticks_per_second() -> anyhow::Result<f64> {
    Ok(nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK)?.unwrap_or(100) as f64)
}

/// CPU and memory of one process.
pub(super) fn of(pid: u32) -> anyhow::Result<Usage> {
    of_task(&pid.to_string())
}

/// CPU and memory of the process or thread whose directory below `/proc` is `task`.
pub(super) fn of_task(task: &str) -> anyhow::Result<Usage> {
    let read = |file: &str| {
        let path = format!("/proc/{task}/{file}");
        std::fs::read_to_string(&path).with_context(|| format!("reading {path}"))
    };
    let counted = counted(0, &read("stat")?).context("parsing /proc/PID/stat")?;
    let status = read("status")?;
    Ok(Usage {
        cpu: Duration::from_secs_f64(counted.ticks as f64 / ticks_per_second()?),
        peak_bytes: kilobytes(&status, "VmHWM:") << 10,
        resident_bytes: kilobytes(&status, "VmRSS:") << 10,
    })
}

fn kilobytes(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// Returns the bytes allocated under `path`, skipping entries named in `without`.
fn allocated(path: &Path, without: &[&str]) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(meta) = path.symlink_metadata() else { return 0 };
    let within = std::fs::read_dir(path).into_iter().flatten().flatten();
    let counts = |entry: &DirEntry| !without.iter().any(|name| entry.file_name() == *name);
    let within = within.filter(counts).map(|entry| allocated(&entry.path(), without));
    meta.blocks() * 512 + within.sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_is_parsed_for_any_process_name() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 90 0 0 0 21 9 4 5 20 0 4 0 100 1 2 3";
        let wanted = ProcessStat { pid: 7, parent: 1, ticks: 30, reaped: 9 };
        assert_eq!(counted(7, stat), Some(wanted));
        assert_eq!(kilobytes("VmPeak:\t 9 kB\nVmHWM:\t  1234 kB\n", "VmHWM:"), 1234);
        assert!(of(std::process::id()).unwrap().resident_bytes > 1 << 20);
    }

    #[test]
    fn logs_at_any_depth_are_excluded_from_state_size() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: usize| {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, vec![1; bytes]).unwrap();
        };
        write("primary/base/1", 1 << 20);
        write("primary/pg_wal/0", 4 << 20);
        let servers = Servers { data: vec![dir.path().to_owned()], ..Servers::default() };
        assert!(servers.disk_bytes() >= 5 << 20);
        assert!((1 << 20..2 << 20).contains(&servers.state_bytes()));
    }

    #[test]
    fn a_process_tree_includes_all_descendants() {
        let one = |pid, parent| ProcessStat { pid, parent, ticks: 1, reaped: 0 };
        let census = ProcessTable(vec![one(1, 0), one(5, 3), one(2, 1), one(3, 2), one(4, 1)]);
        let family = |pid| census.family(pid).map(|one| one.pid).collect::<Vec<_>>();
        assert_eq!(family(2), [2, 3, 5]);
        assert_eq!(family(9), [0; 0]);
        let own = Servers { pids: vec![std::process::id()], ..Servers::default() };
        assert!(own.memory().unwrap() > 1 << 20);
        assert_eq!(own.families().unwrap()[0][0], std::process::id());
    }
}
