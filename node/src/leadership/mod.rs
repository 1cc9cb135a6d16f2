//! Moves leadership to the replicas that can serve.
//!
//! Raft replaces only a leader that falls silent. These modules find the leaders that still send
//! heartbeats, but keep their callers waiting:
//!
//! - [`slow_disk`]: the log takes long to sync, or hangs.
//! - [`stalls`]: committed entries are not applied. [`wait`] has the decisions.
//! - [`starvation`]: the process gets too little CPU time.
//!
//! [`spread`] returns leadership to the preferred replicas; [`hold`] delays that after a fault.

mod hold;
pub(crate) mod slow_disk;
pub(crate) mod spread;
pub(crate) mod stalls;
pub(crate) mod starvation;
mod wait;
