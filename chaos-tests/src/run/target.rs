//! The target of the faults: a new cluster, or one that is running.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::clocks::Clocks;
use super::disks::Disks;
use super::fault::{Fault, Requirement};
use super::packets::Packets;
use crate::links::{Links, caller};
use crate::undo::{ProcessRef, Undo, UndoGuard, Watchdog};
use crate::{Cluster, Error, cluster, http, wait};

/// Timeout for a killed process to be restarted and become ready.
const READY_WITHIN: Duration = Duration::from_secs(120);

/// Timeout for all threads of a process to stop after SIGSTOP.
const STILL_WITHIN: Duration = Duration::from_secs(5);

/// The target of the faults.
#[derive(Debug)]
pub enum Target {
    /// A cluster that this run has started.
    Own(Box<ManagedCluster>),
    /// An existing cluster whose processes a supervisor restarts.
    Running(ExistingCluster),
}

/// A cluster started by this run, and the resources used to inject faults into it.
#[derive(Debug)]
pub struct ManagedCluster {
    /// The processes.
    pub cluster: Cluster,
    /// The proxied links between the processes.
    pub links: Links,
    /// The disks of the nodes, if file systems can be mounted.
    pub disks: Option<Disks>,
    /// The clocks of the nodes and the router, if `libfaketime` is installed.
    pub clocks: Option<Clocks>,
    /// The packet filter, if the run has a private network namespace.
    pub packets: Option<Packets>,
}

/// An existing cluster on this machine.
#[derive(Debug)]
pub struct ExistingCluster {
    /// Addresses of the nodes, `host:port`.
    pub nodes: Vec<String>,
    /// A router's address, as `host:port`.
    pub router: String,
    /// The `platbook` binary used to run `cluster verify`.
    pub binary: PathBuf,
}

impl Target {
    /// Returns the number of nodes.
    pub fn nodes(&self) -> usize {
        match self {
            Target::Own(own) => own.cluster.nodes.len(),
            Target::Running(running) => running.nodes.len(),
        }
    }

    /// A router's address, as `host:port`.
    pub fn router(&self) -> String {
        match self {
            Target::Own(own) => own.cluster.router_address.clone(),
            Target::Running(running) => running.router.clone(),
        }
    }

    /// Returns the reason if this target does not support the fault.
    pub(super) fn lacks(&self, fault: Fault) -> Option<&'static str> {
        let own = self.own().ok();
        match fault.needs() {
            _ if fault == Fault::Turns && self.nodes() < 3 => Some("requires three nodes"),
            Requirement::Links if own.is_none() => {
                Some("the links of a running cluster cannot be cut")
            }
            Requirement::Disk if own.is_none_or(|own| own.disks.is_none()) => {
                Some("the nodes have no separate disks, or mounting fails")
            }
            Requirement::Clock if own.is_none_or(|own| own.clocks.is_none()) => {
                Some("requires Debian's libfaketime to set the clocks")
            }
            Requirement::Network if own.is_none_or(|own| own.packets.is_none()) => {
                Some("requires a network namespace (root, nftables and iproute2)")
            }
            Requirement::Members if own.is_none() => {
                Some("nodes of a running cluster are not added or removed")
            }
            _ => None,
        }
    }

    /// Returns the cluster mutably, or an error if this run did not start it.
    pub(super) fn own_mut(&mut self) -> Result<&mut ManagedCluster, Error> {
        match self {
            Target::Own(own) => Ok(own),
            Target::Running(_) => Err(lacks("a cluster started by this run")),
        }
    }

    /// Returns the cluster, or an error if this run did not start it.
    pub(super) fn own(&self) -> Result<&ManagedCluster, Error> {
        match self {
            Target::Own(own) => Ok(own),
            Target::Running(_) => Err(lacks("a cluster started by this run")),
        }
    }

    /// The process id of a node.
    pub(super) fn pid(&self, at: usize) -> Result<u32, Error> {
        match self {
            Target::Own(own) => Ok(own.cluster.nodes[at].pid()),
            Target::Running(running) => running.pid(at),
        }
    }

    /// Sends SIGKILL to a node.
    pub(super) fn kill(&mut self, at: usize) -> Result<(), Error> {
        match self {
            Target::Own(own) => own.cluster.kill_node(at),
            Target::Running(running) => running.signal(at, Signal::SIGKILL),
        }
    }

    /// Sends SIGKILL to all nodes simultaneously.
    pub(super) fn kill_all(&mut self) -> Result<(), Error> {
        match self {
            Target::Own(own) => own.cluster.kill_all_nodes(),
            Target::Running(running) => {
                (0..running.nodes.len()).try_for_each(|at| running.signal(at, Signal::SIGKILL))
            }
        }
    }

    /// Simulates a simultaneous power loss on these nodes. Their processes are stopped first,
    /// because ext4 may report a successful sync during shutdown and still lose the data, which a
    /// running node would acknowledge. A real power loss stops the process and the disk together.
    pub(super) async fn cut_power(&mut self, nodes: &[usize]) -> Result<(), Error> {
        let pids = nodes.iter().map(|at| self.pid(*at)).collect::<Result<Vec<u32>, Error>>()?;
        for (pid, at) in pids.iter().zip(nodes) {
            signal(*pid, Signal::SIGSTOP, *at)?;
        }
        let began = Instant::now();
        while !pids.iter().all(|pid| is_suspended(*pid)) {
            if began.elapsed() > STILL_WITHIN {
                return Err(Error::Violated { what: "a node kept running after SIGSTOP".into() });
            }
            // Do not sleep, since that would give pending writes time to reach the disk.
            tokio::task::yield_now().await;
        }
        let disks = self.own()?.disks()?;
        nodes.iter().try_for_each(|at| disks.cut_power(*at))?;
        nodes.iter().try_for_each(|at| self.kill(*at))
    }

    /// Restores the power, and starts the nodes.
    pub(super) async fn restore_power(&mut self, nodes: &[usize]) -> Result<(), Error> {
        for at in nodes {
            self.own()?.disks()?.restore_power(*at).await?;
            self.start(*at)?;
        }
        Ok(())
    }

    /// Restarts an exited node, unless a supervisor is responsible for it.
    pub(super) fn start(&mut self, at: usize) -> Result<(), Error> {
        match self {
            Target::Own(own) => own.cluster.start_node(at),
            Target::Running(_) => Ok(()),
        }
    }

    /// Pauses a node with SIGSTOP until the guard is dropped.
    pub(super) fn pause(&mut self, at: usize, watchdog: &Watchdog) -> Result<UndoGuard, Error> {
        let pid = self.pid(at)?;
        let gone = || Error::Violated { what: format!("node {} exited unexpectedly", at + 1) };
        let undo = watchdog.register(Undo::Resume(ProcessRef::is(pid).ok_or_else(gone)?))?;
        signal(pid, Signal::SIGSTOP, at)?;
        Ok(undo)
    }

    /// Waits for a node to exit after a disk failure.
    pub(super) async fn ended(&mut self, at: usize, longest: Duration) -> Result<(), Error> {
        match self {
            Target::Own(own) => {
                let status = own.cluster.nodes[at].ended_within(longest).await?;
                let what = format!("node {} exited with status 0 after a disk failure", at + 1);
                if status.success() { Err(Error::Violated { what }) } else { Ok(()) }
            }
            Target::Running(running) => {
                let before = running.pid(at)?;
                wait::until(&format!("node {} stops", at + 1), longest, async || {
                    match running.pid(at) {
                        Ok(pid) if pid == before => Err("the process is still running"),
                        Ok(_) | Err(_) => Ok(()),
                    }
                })
                .await
            }
        }
    }

    /// Waits until every process is ready.
    pub(super) async fn ready(&mut self) -> Result<(), Error> {
        match self {
            Target::Own(own) => own.cluster.ready().await,
            Target::Running(running) => {
                for address in running.nodes.iter().chain([&running.router]) {
                    let what = format!("{address} is ready");
                    wait::until(&what, READY_WITHIN, async || http::ready(address).await).await?;
                }
                Ok(())
            }
        }
    }

    /// Verifies that all replicas of each shard have the same content.
    pub(super) async fn verify(&self) -> Result<(), Error> {
        match self {
            Target::Own(own) => own.cluster.verify().await,
            Target::Running(running) => cluster::verify(&running.binary, &running.router).await,
        }
    }
}

impl ManagedCluster {
    /// Starts a cluster with proxied links, and with the disks and clocks that `faults` require if
    /// this machine supports them.
    ///
    /// # Errors
    /// Fails if a file cannot be created or a process does not become ready.
    pub async fn start(
        layout: cluster::Layout,
        faults: &[Fault],
        watchdog: &Watchdog,
    ) -> Result<ManagedCluster, Error> {
        ManagedCluster::start_with(layout, &[], faults, watchdog).await
    }

    /// Like [`ManagedCluster::start`], but passes `node_flags` to every node.
    pub async fn start_with(
        mut layout: cluster::Layout,
        node_flags: &[&str],
        faults: &[Fault],
        watchdog: &Watchdog,
    ) -> Result<ManagedCluster, Error> {
        let nodes = layout.nodes;
        let needs_disks = faults.iter().any(|fault| fault.needs_disks());
        let disks = if needs_disks { Disks::mount(&layout.dir, nodes, watchdog)? } else { None };
        let needs_clocks = faults.iter().any(|fault| fault.needs_clocks());
        // The last clock is the router's.
        let clocks = if needs_clocks { Clocks::find(&layout.dir, nodes + 1)? } else { None };
        let links = Links::default();
        layout.links = Some(links.clone());
        if let Some(clocks) = &clocks {
            layout.node_env = (0..=nodes).map(|at| clocks.env(at)).collect();
        }
        let cluster = Cluster::start_with(&layout, node_flags).await?;
        Ok(ManagedCluster { cluster, links, disks, clocks, packets: Packets::find() })
    }

    /// Stops the cluster, and then unmounts the disks that its nodes were using.
    ///
    /// # Errors
    /// Fails if a process does not shut down in time.
    pub async fn stop(self) -> Result<(), Error> {
        let ManagedCluster { cluster, disks, .. } = self;
        cluster.stop().await?;
        drop(disks);
        Ok(())
    }

    pub(super) fn disks(&self) -> Result<&Disks, Error> {
        self.disks.as_ref().ok_or_else(|| lacks("disks"))
    }

    pub(super) fn clocks(&self) -> Result<&Clocks, Error> {
        self.clocks.as_ref().ok_or_else(|| lacks("clocks"))
    }

    pub(super) fn packets(&self) -> Result<&Packets, Error> {
        self.packets.as_ref().ok_or_else(|| lacks("a separate network"))
    }
}

/// Builds the error for a missing resource. Unsupported faults are normally filtered out earlier.
fn lacks(what: &str) -> Error {
    Error::Violated { what: format!("the fault needs {what}, which is not available") }
}

impl ExistingCluster {
    /// Returns the id of the process listening on the node's address.
    fn pid(&self, at: usize) -> Result<u32, Error> {
        let address = &self.nodes[at];
        let malformed = |reason: &str| Error::Malformed {
            what: format!("node {} at {address}", at + 1),
            reason: reason.to_string(),
        };
        let address: SocketAddr = address.parse().map_err(|_| malformed("not IP:PORT"))?;
        caller::listener(address)
            .ok_or_else(|| malformed("no local process is listening on this address"))
    }

    fn signal(&self, at: usize, which: Signal) -> Result<(), Error> {
        signal(self.pid(at)?, which, at)
    }
}

fn signal(pid: u32, signal: Signal, at: usize) -> Result<(), Error> {
    kill(Pid::from_raw(pid.cast_signed()), signal)
        .map_err(|errno| Error::Signal { name: format!("node {}", at + 1), source: errno.into() })
}

/// Returns whether SIGSTOP has taken effect: every thread is either stopped, or waiting for disk
/// I/O and will stop before it sees the result.
fn is_suspended(pid: u32) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return true };
    let states: Vec<char> = threads
        .flatten()
        .filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok())
        .filter_map(|line| line.rsplit_once(')')?.1.trim_start().chars().next())
        .collect();
    let is_stopped = states.is_empty() || states.contains(&'T');
    is_stopped && states.iter().all(|state| matches!(state, 'T' | 'D' | 'Z'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_suspended_only_after_sigstop() {
        let mut process = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let pid = process.id();
        assert!(!is_suspended(pid));
        signal(pid, Signal::SIGSTOP, 0).unwrap();
        let began = Instant::now();
        while !is_suspended(pid) && began.elapsed() < STILL_WITHIN {
            std::thread::yield_now();
        }
        assert!(is_suspended(pid));
        process.kill().unwrap();
        process.wait().unwrap();
        assert!(is_suspended(pid), "the process has ended");
    }
}
