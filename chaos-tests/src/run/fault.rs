//! The faults that a run can inject. Every fault is undone: by the run, at its end, or by the
//! watchdog if the process dies.

use std::collections::BTreeMap;
use std::str::FromStr;

/// One kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A node is killed with SIGKILL and restarted after a delay.
    Kill,
    /// All nodes are killed simultaneously with SIGKILL.
    KillAll,
    /// A node is paused with SIGSTOP and resumed after a delay. Every second time, it runs for a
    /// tenth of the time instead, and must give up its leaderships.
    Pause,
    /// A node loses power: its unsynced data is lost, and its process ends.
    Power,
    /// All nodes lose power simultaneously.
    PowerAll,
    /// Two of three nodes are paused in turn. The third loses power during the second pause.
    Turns,
    /// A node is partitioned from all others.
    Partition,
    /// A node receives nothing, but can send.
    Deaf,
    /// A node sends nothing, but can receive.
    Mute,
    /// Two nodes are partitioned from each other, but not from the rest.
    Bridge,
    /// A node is partitioned and reconnected five times per second.
    Flap,
    /// All traffic of a node is delayed by 100 ms.
    Late,
    /// The router is partitioned from a node. Every second time, it must serve every shard too.
    RouterCut,
    /// 20% of the packets to and from a node's port are dropped.
    Loss,
    /// A node's fdatasync takes 300 ms longer. Every second time, its flushes hang instead until it
    /// cannot apply entries, and all shards must serve meanwhile.
    SlowDisk,
    /// A node's fdatasync fails once: the node must stop, and is started again.
    SyncError,
    /// A node's disk is nearly full: the node must refuse writes.
    DiskFull,
    /// All disks are nearly full: writes are refused, reads continue.
    AllDisksFull,
    /// The wall clock of a node or the router is wrong. Every second time, the clocks of most nodes
    /// are ahead instead, and the cluster must heal once they are corrected.
    Clock,
    /// A node's wall clock jumps back and forth every 1.5 s.
    Strobe,
    /// A replica is rebuilt on the same node.
    Move,
    /// A node is added; another one is drained and removed.
    Drain,
    /// A shard is split in half.
    Split,
}

/// The resource that a fault needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requirement {
    /// Permission to send signals.
    Process,
    /// The proxied links between the processes.
    Links,
    /// A private network namespace.
    Network,
    /// Permission to trace a process.
    Tracer,
    /// A file system for each node.
    Disk,
    /// A wall clock for each node.
    Clock,
    /// Nodes that the run may add and remove.
    Members,
}

impl Fault {
    /// Every kind of fault.
    pub const ALL: [Fault; 23] = [
        Fault::Kill,
        Fault::KillAll,
        Fault::Pause,
        Fault::Power,
        Fault::PowerAll,
        Fault::Turns,
        Fault::Partition,
        Fault::Deaf,
        Fault::Mute,
        Fault::Bridge,
        Fault::Flap,
        Fault::Late,
        Fault::RouterCut,
        Fault::Loss,
        Fault::SlowDisk,
        Fault::SyncError,
        Fault::DiskFull,
        Fault::AllDisksFull,
        Fault::Clock,
        Fault::Strobe,
        Fault::Move,
        Fault::Drain,
        Fault::Split,
    ];

    /// Returns the name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Kill => "kill",
            Fault::KillAll => "kill-all",
            Fault::Pause => "pause",
            Fault::Power => "power",
            Fault::PowerAll => "power-all",
            Fault::Turns => "turns",
            Fault::Partition => "partition",
            Fault::Deaf => "deaf",
            Fault::Mute => "mute",
            Fault::Bridge => "bridge",
            Fault::Flap => "flap",
            Fault::Late => "late",
            Fault::RouterCut => "router-cut",
            Fault::Loss => "loss",
            Fault::SlowDisk => "slow-disk",
            Fault::SyncError => "fsync-error",
            Fault::DiskFull => "disk-full",
            Fault::AllDisksFull => "disks-full",
            Fault::Clock => "clock",
            Fault::Strobe => "strobe",
            Fault::Move => "move",
            Fault::Drain => "drain",
            Fault::Split => "split",
        }
    }

    /// Returns the resource that this fault requires.
    pub(super) fn needs(self) -> Requirement {
        match self {
            Fault::Kill | Fault::KillAll | Fault::Pause => Requirement::Process,
            Fault::Partition
            | Fault::Deaf
            | Fault::Mute
            | Fault::Bridge
            | Fault::Flap
            | Fault::Late
            | Fault::RouterCut => Requirement::Links,
            Fault::Loss => Requirement::Network,
            Fault::SlowDisk | Fault::SyncError => Requirement::Tracer,
            Fault::Power
            | Fault::PowerAll
            | Fault::Turns
            | Fault::DiskFull
            | Fault::AllDisksFull => Requirement::Disk,
            Fault::Clock | Fault::Strobe => Requirement::Clock,
            Fault::Move | Fault::Drain | Fault::Split => Requirement::Members,
        }
    }

    /// Returns whether this fault requires a separate file system per node.
    pub fn needs_disks(self) -> bool {
        self.needs() == Requirement::Disk
    }

    /// Returns whether this fault requires a separate wall clock per node.
    pub fn needs_clocks(self) -> bool {
        self.needs() == Requirement::Clock
    }

    /// Returns whether this fault requires a private network namespace.
    pub fn needs_network(self) -> bool {
        self.needs() == Requirement::Network
    }

    /// Parses a comma-separated list of fault names. Also accepts `all`, `oneway` (`deaf` and
    /// `mute`) and `add` (an alias of `drain`, which adds a node first).
    pub fn parse_list(names: &str) -> Result<Vec<Fault>, String> {
        let mut faults = Vec::new();
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            match name {
                "all" => faults.extend(Fault::ALL),
                "oneway" => faults.extend([Fault::Deaf, Fault::Mute]),
                "add" => faults.push(Fault::Drain),
                name => faults.push(name.parse()?),
            }
        }
        faults.sort_unstable();
        faults.dedup();
        match faults.is_empty() {
            true => Err("the fault list is empty; specify a fault or `all`".into()),
            false => Ok(faults),
        }
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(name: &str) -> Result<Fault, String> {
        // LLVM unrolls a search of this many constant names, and then takes many minutes to
        // optimise the result. The map keeps the names from being constants.
        let known = BTreeMap::from(Fault::ALL.map(|fault| (fault.name(), fault)));
        known.get(name).copied().ok_or_else(|| {
            let known = Fault::ALL.map(Fault::name).join(", ");
            format!("unknown fault `{name}`; expected one of: all, oneway, {known}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_names_round_trip() {
        for fault in Fault::ALL {
            assert_eq!(Fault::parse_list(fault.name()), Ok(vec![fault]));
        }
        assert_eq!(Fault::parse_list("all"), Ok(Fault::ALL.to_vec()));
        assert_eq!(Fault::parse_list("oneway, kill,kill").map(|all| all.len()), Ok(3));
        for bad in ["", "rain", "kill,rain"] {
            assert!(Fault::parse_list(bad).is_err(), "{bad}");
        }
    }
}
