//! A single-writer workload that detects stale reads and lost writes.
//!
//! Each client owns its listings ([`shard_keys`]) and checks every read against a model of its
//! writes. [`record`] collects the outcomes, and [`running`] manages the clients and the final
//! check.

mod client;
mod listing_model;
pub mod record;
pub mod running;
pub mod shard_keys;

pub use record::{Outcome, Tally};
pub use running::Load;
pub use shard_keys::ShardKeys;
