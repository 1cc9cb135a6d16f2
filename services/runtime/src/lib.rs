//! The runtime shared by all sinks: services that consume the change stream.
//!
//! A sink stores its position in one of two places:
//!
//! - **With its data.** It implements [`Sink`] and commits the resume token atomically with the
//!   data. [`consume`] runs the loop.
//! - **In a consumer group.** It implements [`GroupSink`] and the client's `Handler`.
//!   [`consume_group`] creates the group, runs the member and tracks its lag.
//!
//! Both loops keep two invariants. A transient error is retried with [`Backoff`] and never skips a
//! change. A change that can no longer be delivered is reported as a [`Gap`], which is logged and
//! counted before the sink continues. If the cluster was replaced, the sink first waits for its
//! restore.
//!
//! Replicas that keep their positions with their data divide the work through a [`Roster`].
//!
//! A [`Monitor`] records lag, errors and gaps, [`listen`] serves them together with the probes, and
//! [`verify`] compares a destination with the store in bounded memory.

mod backoff;
mod cluster;
mod consumer;
mod gap;
mod group;
pub mod listen;
pub mod membership;
mod monitor;
mod remote;
mod restorable;
mod restore;
mod roster;
mod sink;
pub mod verify;

pub use backoff::outlast;
pub use monitor::record_partitions;
pub use restorable::{Restorable, check_pause};

pub use backoff::{Backoff, retry};
pub use cluster::{ClusterIdentity, decode_token};
pub use consumer::{Ended, consume};
pub use gap::{Gap, GapPolicy};
pub use group::{GroupSink, Until, consume_group};
pub use monitor::Monitor;
pub use remote::Remote;
pub use roster::{Assignment, Roster};
pub use sink::{Flow, Progress, Sink, SinkError, StreamOptions};
