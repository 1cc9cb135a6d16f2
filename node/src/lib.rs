//! The storage node, which hosts shard replicas, replicates them with Raft and serves router RPCs.
//!
//! Reading order:
//! 1. [`config`], [`error`]: settings and fatal errors.
//! 2. `run`, `node`: the lifecycle, from opening the data directory to draining.
//! 3. `identity`, `cluster_view`, `system`: directory ownership, peer addresses, cluster formation
//!    and shard map updates.
//! 4. `raft`, `peer`: the openraft integration and its transport.
//! 5. `shard`, `replicas`, `fenced_replicas`: serving one shard, and starting, stopping and
//!    rebuilding local replicas.
//! 6. `rpc`, `client`, `server`: RPC handlers, outgoing RPCs and the listener.
//! 7. `health`, `clocks`, `memory`, `space`, `scrub`: monitoring of clocks, memory, disk space and
//!    corruption. `comparison`, `leadership`, `reclaim`: replicas that differ, leaders that cannot
//!    serve, and the space of deleted listings.
//! 8. `catch_up`, `stopping`: lag, readiness and room for snapshots, and coordinated shutdown.
//! 9. `rejections`: rate-limited logging of rejected requests.
//! 10. `environment`, `observer`, `tuning`: hooks for tests and simulation.
//! 11. [`recovery`], `fencing`: replacing a cluster that lost its quorum.
//! 12. `lost_history`, `dictionaries`: protection against disks that return to an earlier state.
//! 13. `contents`: finding and replacing replicas that have silently lost data.
//!
//! The public HTTP API, JSON parsing and queue ingestion belong to other crates.

mod catch_up;
mod census;
mod client;
mod clocks;
mod cluster_view;
mod comparison;
pub mod config;
mod contents;
mod dictionaries;
mod environment;
pub mod error;
mod fenced_replicas;
mod fencing;
pub mod fuzz;
mod health;
mod identity;
mod leadership;
mod lost_history;
mod memory;
mod metrics;
mod node;
mod observer;
mod peer;
mod raft;
mod reclaim;
pub mod recovery;
mod rejections;
mod replicas;
mod retention;
mod rpc;
mod run;
mod scrub;
mod server;
mod shard;
mod space;
mod stopping;
mod system;
mod tuning;

pub use config::NodeConfig;
pub use environment::{Environment, Simulated};
pub use error::NodeError;
pub use observer::RaftObserver;
pub use platbook_engine::store::Compaction;
pub use retention::default_log_bytes;
pub use run::run;
pub use tuning::Tuning;
