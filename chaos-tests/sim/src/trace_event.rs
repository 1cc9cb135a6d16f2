//! The events of a run.

use std::fmt;

use platbook_protocol::{NodeId, ReplicaId, ShardId};

/// Identifies a replica by its shard and replica id.
pub(crate) type ReplicaKey = (ShardId, ReplicaId);

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TraceEvent {
    /// A node starts, for the `life`-th time.
    Starts { node: NodeId, life: u32 },
    /// A node exited without being killed.
    Ends { node: NodeId, why: String },
    /// A node was killed, or lost power.
    Dies { node: NodeId, power: bool },
    /// A replica is the leader, and its log ends at `last`.
    Leads { who: ReplicaKey, term: u64, last: u64 },
    /// A replica serves a lease read.
    TrustsLease { who: ReplicaKey, term: u64 },
    /// A replica appends an entry to its log.
    Appends { who: ReplicaKey, term: u64, index: u64, digest: u64 },
    /// A replica's log is durable up to `index`.
    Synced { who: ReplicaKey, index: u64 },
    /// A replica applies an entry.
    Applies { who: ReplicaKey, term: u64, index: u64, digest: u64 },
    /// A replica installed a snapshot.
    Installs { who: ReplicaKey, index: u64 },
    /// A node used its disk.
    Disk { node: NodeId, what: &'static str, file: String, offset: u64, bytes: u64, ok: bool },
    /// A fault is injected, or undone.
    Fault { what: String },
    /// A client received a response.
    Answered { client: String, what: String },
}

impl TraceEvent {
    /// Returns whether the event is rare enough for the [story](crate::story).
    pub(crate) fn is_notable(&self) -> bool {
        use TraceEvent::{Dies, Ends, Fault, Installs, Leads, Starts};
        matches!(self, Starts { .. } | Ends { .. } | Dies { .. } | Fault { .. })
            || matches!(self, Leads { .. } | Installs { .. })
    }
}

impl fmt::Display for TraceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TraceEvent::Starts { node, life } => write!(f, "node {node} starts, life {life}"),
            TraceEvent::Ends { node, why } => write!(f, "node {node} ends: {why}"),
            TraceEvent::Dies { node, power: true } => write!(f, "node {node} loses power"),
            TraceEvent::Dies { node, power: false } => write!(f, "node {node} is killed"),
            TraceEvent::Leads { who: (shard, replica), term, last } => {
                write!(f, "shard {shard} replica {replica} leads term {term}, log to {last}")
            }
            TraceEvent::TrustsLease { who: (shard, replica), term } => {
                write!(f, "shard {shard} replica {replica} reads by the lease of term {term}")
            }
            TraceEvent::Appends { who: (shard, replica), term, index, digest } => {
                write!(f, "shard {shard} replica {replica} appends {term}.{index} {digest:016x}")
            }
            TraceEvent::Synced { who: (shard, replica), index } => {
                write!(f, "shard {shard} replica {replica} synced {index}")
            }
            TraceEvent::Applies { who: (shard, replica), term, index, digest } => {
                write!(f, "shard {shard} replica {replica} applies {term}.{index} {digest:016x}")
            }
            TraceEvent::Installs { who: (shard, replica), index } => {
                write!(f, "shard {shard} replica {replica} installs {index}")
            }
            TraceEvent::Disk { node, what, file, offset, bytes, ok } => {
                let ok = if *ok { "" } else { " FAILS" };
                write!(f, "disk {node} {what} {file} {offset}+{bytes}{ok}")
            }
            TraceEvent::Fault { what } => write!(f, "fault {what}"),
            TraceEvent::Answered { client, what } => write!(f, "{client}: {what}"),
        }
    }
}
