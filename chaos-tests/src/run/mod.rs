//! Injects seeded random faults under load, then heals the cluster and checks every response.
//!
//! [`round`](mod@round) drives the run against a new or existing cluster ([`target`]). The
//! [`injector`] applies and reverts each [`fault`], using [`disks`], [`clocks`] and [`packets`].
//! Besides the clients, the workload includes a [`feed`] and change stream consumers. The results
//! form a [`report`], which [`page`] renders as HTML.

pub mod clocks;
mod clocks_together;
pub mod disks;
pub mod fault;
pub mod feed;
pub(crate) mod follower;
mod half_failures;
mod injection;
pub mod injector;
pub mod packets;
pub mod page;
pub mod report;
pub mod round;
mod starve;
pub mod target;

pub use clocks::Clocks;
pub use disks::Disks;
pub use fault::Fault;
pub use feed::Feed;
pub use packets::Packets;
pub use report::Report;
pub use round::{Plan, run};
pub use target::{ExistingCluster, ManagedCluster, Target};
