//! Replica placement decisions, free of I/O.
//!
//! The shard map holds the desired placement. The planner changes the map, and each shard's leader
//! reconciles its Raft membership with it.
//!
//! Reading order:
//! 1. [`change`]: placement changes and their reasons.
//! 2. [`members`]: the steps from a group's current membership to the desired one.
//! 3. [`measures`]: statistics about nodes and shards.
//! 4. [`plan`]: the changes to start now, and a forecast of later ones.
//! 5. [`order`]: administrative commands that add, drain and remove nodes.
//! 6. [`mod@split`]: shard splits.

mod balance;
mod blocked;
mod change;
mod growth;
mod measures;
mod members;
mod model;
mod order;
mod plan;
mod repair;
mod split;

pub use blocked::blocked_repairs;
pub use change::{Change, PlannedChange, Reason, settle};
pub use measures::{Measures, NodeMeasures, Presence, ShardMeasures};
pub use members::{MemberStep, Members, next_step};
pub use order::{OrderError, carry_out};
pub use plan::{due, forecast};
pub use split::{SplitError, next_shard, publish, split};
