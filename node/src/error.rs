//! Errors that prevent a node from starting or force it to stop.

use std::path::PathBuf;

use platbook_engine::error::StoreError;
use platbook_engine::log::LogError;
use platbook_protocol::NodeId;
use platbook_protocol::level::Level;
use platbook_protocol::map::ClusterId;
use platbook_server::AccessError;

/// A fatal node error, displayed to the administrator as one line and never retried.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A setting is invalid.
    #[error("bad configuration: {0}")]
    Config(String),
    /// The certificates or the access file could not be loaded.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The data directory is in use.
    #[error("data directory {} is used by another process", .path.display())]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// The data directory belongs to another node.
    #[error("data directory belongs to node {found}, this is node {own}")]
    OtherNode {
        /// The node ID in the identity file.
        found: NodeId,
        /// The configured node ID.
        own: NodeId,
    },
    /// The identity file is corrupt or was written by a newer release.
    #[error("identity file {} is unusable: {reason}", .path.display())]
    Identity {
        /// The file.
        path: PathBuf,
        /// The reason the file is unusable.
        reason: String,
    },
    /// The identity file exists but the log does not. Starting would lose Raft votes.
    #[error(
        "the log of node {node} is missing but its identity exists; starting would forget votes: \
         restore the directory, or wipe it and replace its replicas"
    )]
    LogGone {
        /// The node.
        node: NodeId,
    },
    /// The disk lost synced data: acknowledged entries are missing, and votes may be too.
    #[error(
        "the log lost entries that this node had acknowledged: its disk lost data reported as \
         synced, or was restored from a snapshot ({what}). If a majority of the nodes is running, \
         wipe the directory and start with --rejoin. Otherwise keep every directory, and follow \
         \"Recovering from the survivors\" in docs/recovery.md"
    )]
    LogLost {
        /// The affected replica and the extent of the loss.
        what: String,
    },
    /// The node's address differs from the one that its peers use.
    #[error(
        "node {node} is registered at {known}, but was started at {own}: set --listen or \
         --advertise to the registered address, or pass --readdress if the cluster has no other \
         node; never run two processes with the same node's data"
    )]
    Moved {
        /// The node.
        node: NodeId,
        /// The address in the shard map.
        known: String,
        /// The configured address.
        own: String,
    },
    /// The data directory is empty, but the cluster already exists.
    #[error(
        "this data directory is empty, but its peer, node {peer}, already belongs to cluster \
         {cluster}: a wiped node needs --rejoin to reuse its ID"
    )]
    Wiped {
        /// The peer that reported the cluster.
        peer: NodeId,
        /// The cluster.
        cluster: ClusterId,
    },
    /// An administrator removed the node from the cluster.
    #[error(
        "node {node} was removed from its cluster, which now holds all its data: delete its data \
         directory; to reuse the machine, add it with a new node ID"
    )]
    Removed {
        /// The node.
        node: NodeId,
    },
    /// A peer rejected this node, for example because their settings conflict.
    #[error("cannot form a cluster with node {peer}: {reason}")]
    Objection {
        /// The peer.
        peer: NodeId,
        /// The reason that the peer gave.
        reason: String,
    },
    /// The cluster is running an earlier release, at a format level that this one does not serve.
    #[error(
        "node {peer} runs an earlier release at format level {level}, which this release does not \
         serve. Either stop all nodes, copy their data, and start them all with this release, or \
         upgrade the cluster to 0.5.0 and finish that upgrade first; see docs/upgrading.md"
    )]
    EarlierRelease {
        /// The peer.
        peer: NodeId,
        /// The level of its cluster.
        level: Level,
    },
    /// The data directory is empty and no peers are configured.
    #[error("data directory is empty and no peers are given")]
    NoPeers,
    /// The node could not listen on its address.
    #[error(transparent)]
    Listen(#[from] platbook_server::ListenError),
    /// A file operation failed.
    #[error("{what} {}: {source}", .path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The log could not be opened or has failed.
    #[error("log: {0}")]
    Log(#[from] LogError),
    /// The store could not be opened or has failed.
    #[error("store: {0}")]
    Store(#[from] StoreError),
    /// The node had to stop itself.
    #[error("node stopped itself: {0}")]
    Poisoned(String),
}
