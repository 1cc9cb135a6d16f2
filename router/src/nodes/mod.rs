//! Communication with the storage nodes.
//!
//! 1. [`link`] maintains HTTP/2 connections to a node, one each for calls, scans and changes.
//!    [`relay`] leads them through another node while the direct path is broken.
//! 2. [`call`] performs one RPC and reports whether a failed request may have taken effect.
//! 3. [`cluster_view`] caches the shard map, leader hints and links.
//! 4. [`map_watcher`] keeps that view current, and [`clock_watcher`] the cluster time.
//! 5. [`leader`] routes calls to shard leaders and retries them, and [`bundle`] combines them.
//! 6. [`split`] reroutes calls whose shard has just been split.
//! 7. [`upgrade`] raises the cluster's format level once all nodes run the new release, and
//!    [`repair`] proposes repair commands.

pub(crate) mod agreement;
mod bundle;
pub(crate) mod call;
pub(crate) mod clock_watcher;
pub(crate) mod cluster_view;
pub(crate) mod leader;
pub(crate) mod link;
pub(crate) mod lookup;
pub(crate) mod map_watcher;
mod relay;
pub(crate) mod repair;
pub(crate) mod split;
pub(crate) mod upgrade;

pub(crate) use cluster_view::ClusterView;
pub use cluster_view::LocalNode;
pub(crate) use leader::{Leaders, PossibleEffect};
