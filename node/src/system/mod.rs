//! Cluster management: formation, shard map updates, replica placement, splits and upgrades.

pub(crate) mod formation;
pub(crate) mod map_changes;
pub(crate) mod map_watcher;
pub(crate) mod members;
pub(crate) mod planner;
pub(crate) mod readdress;
pub(crate) mod replace;
pub(crate) mod rewinds;
pub(crate) mod splits;
mod staggered;
pub(crate) mod survey;
pub(crate) mod upgrade;
