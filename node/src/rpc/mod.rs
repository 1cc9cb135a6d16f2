//! Handlers for RPCs from routers and other nodes.
//!
//! [`service`] dispatches requests and encodes responses. [`data`] handles proposals and point
//! reads, [`listings`] reads by ID, and [`scan`] streams a ZIP or a shard. [`follow`] streams
//! changes, using [`rows`] for the initial state and [`trimming`] for retention warnings.
//! [`consumer_groups`], [`control`] and [`placement`] manage consumer groups, the cluster and
//! replica placement. [`backup`] serves backups and restores, and [`repair`] the cluster time
//! and repair commands. [`lookup`] has the point reads for administrators, and [`history`] detects
//! rewinds. [`health`] compares replicas and reports faults, and [`sessions`] ends group sessions
//! that a wrong clock has extended. [`checkpoints`] keeps the progress of feeds, and [`snapshot`]
//! receives a shard from its leader. [`bundle`] runs several calls in one request, and [`relay`]
//! carries a router's connection to another node. [`agreement`] compares rows with registers.

mod agreement;
mod backup;
mod bundle;
mod checkpoints;
mod consumer_groups;
mod control;
mod data;
mod follow;
mod health;
mod history;
mod listings;
mod lookup;
mod ordering;
mod placement;
mod relay;
mod repair;
mod rows;
mod scan;
mod service;
mod sessions;
mod snapshot;
mod trimming;

pub(crate) use service::Service;
