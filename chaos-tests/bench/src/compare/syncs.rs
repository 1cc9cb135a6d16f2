//! Checks that a system syncs its writes, by counting system calls with strace while one client
//! writes sequentially.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use platbook_chaos_tests::wait;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::drive::{Listing, Sink, drive};
use crate::usage::Servers;

/// Calls that make data durable.
const CALLS: &str = "trace=fsync,fdatasync,msync";
const ENDED_WITHIN: Duration = Duration::from_secs(20);
const LONGEST: Duration = Duration::from_secs(120);
/// The quorum size for three replicas.
const MAJORITY: usize = 2;

/// The number of writes and sync calls observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Synced {
    pub(super) puts: usize,
    /// Sync calls per server, in descending order.
    pub(super) calls: Vec<u64>,
}

/// Fails unless there are at least two syncs per write, as a quorum requires. Group commit cannot
/// reduce the count, because the client waits for each response.
pub(super) async fn check<S: Sink>(
    servers: &Servers,
    sink: &S,
    listings: &[Listing],
) -> anyhow::Result<Synced> {
    let dir = tempfile::tempdir().context("creating a temporary directory")?;
    let mut tracers = Vec::new();
    for (at, family) in servers.families()?.into_iter().enumerate() {
        if servers.router == Some(family[0]) {
            continue;
        }
        tracers.push(Tracer::start(dir.path().join(format!("server-{at}")), &family).await?);
    }
    drive(sink, listings, 1, 1, LONGEST).await?;
    let mut calls = Vec::new();
    for tracer in tracers {
        calls.push(tracer.count().await?);
    }
    calls.sort_unstable_by(|a, b| b.cmp(a));
    let puts = listings.len();
    ensure!(
        calls.iter().sum::<u64>() >= (puts * MAJORITY) as u64,
        "the servers synced {calls:?} times for {puts} sequential writes: some writes were \
         acknowledged before a majority had synced them"
    );
    Ok(Synced { puts, calls })
}

/// An strace process that counts sync calls.
struct Tracer {
    child: Child,
    summary: PathBuf,
}

impl Tracer {
    /// Attaches to all processes of one server.
    async fn start(summary: PathBuf, family: &[u32]) -> anyhow::Result<Tracer> {
        let mut command = Command::new("strace");
        command.args(["-f", "-c", "-e", CALLS, "-o"]).arg(&summary);
        for pid in family {
            command.args(["-p", &pid.to_string()]);
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().context("starting strace")?;
        let said = child.stderr.take().context("capturing strace's stderr")?;
        let mut lines = BufReader::new(said).lines();
        let mut attached = 0;
        while attached < family.len() {
            let line = lines.next_line().await?;
            let line = line.with_context(|| format!("strace could not attach to {family:?}"))?;
            attached += usize::from(line.contains("attached"));
        }
        // Keep draining stderr so that strace never blocks on a full pipe.
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        Ok(Tracer { child, summary })
    }

    /// Detaches and returns the number of sync calls.
    async fn count(mut self) -> anyhow::Result<u64> {
        let pid = self.child.id().context("strace exited unexpectedly")?;
        kill(Pid::from_raw(pid.cast_signed()), Signal::SIGINT)?;
        wait::until("strace has exited", ENDED_WITHIN, async || match self.child.try_wait() {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err("still detaching".to_string()),
            Err(error) => Err(error.to_string()),
        })
        .await?;
        let text = std::fs::read_to_string(&self.summary).context("reading the strace summary")?;
        Ok(total(&text))
    }
}

/// Sums the `calls` column of an strace summary.
fn total(summary: &str) -> u64 {
    let calls = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let is_call = words.last().is_some_and(|name| CALLS.contains(name));
        is_call.then(|| words.get(3)?.parse::<u64>().ok()).flatten()
    };
    summary.lines().filter_map(calls).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_summed_from_the_strace_summary() {
        let summary = "\
% time     seconds  usecs/call     calls    errors syscall
------ ----------- ----------- --------- --------- ----------------
 99.00    0.010000         100       100           fdatasync
  1.00    0.000100          10        12         3 fsync
------ ----------- ----------- --------- --------- ----------------
100.00    0.010100                   112         3 total
";
        assert_eq!(total(summary), 112);
        assert_eq!(total(""), 0);
    }
}
