//! The router: the stateless HTTP API in front of the storage nodes.
//!
//! The router depends on the protocol's pure rules but does not link the storage engine or Raft.
//! Its modules, in reading order:
//!
//! 1. [`config`], [`error`] and `metrics` define settings, errors and metrics.
//! 2. [`server`] handles startup and shutdown, `http` routes requests, `app` holds shared state,
//!    `params` parses requests and `problem` maps failures to API errors.
//! 3. `write` and `read` are the data paths, and `dictionaries` caches compression dictionaries.
//! 4. `changes` merges the shards' change streams, and `groups` implements consumer groups.
//! 5. `batch` combines operations from concurrent requests into batched calls to each shard.
//! 6. `nodes` maintains the shard map and connections, finds leaders and retries calls.
//! 7. `rewind` notices that the nodes' disks have returned to an earlier state.

mod app;
mod batch;
mod changes;
pub mod config;
mod dictionaries;
pub mod error;
pub mod fuzz;
mod groups;
mod http;
mod metrics;
mod nodes;
mod params;
mod problem;
mod read;
mod read_priority;
mod rewind;
pub mod server;
mod withheld;
mod write;

pub use config::Config;
pub use error::RouterError;
pub use nodes::LocalNode;
pub use server::Server;
