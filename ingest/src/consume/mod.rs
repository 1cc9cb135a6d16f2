//! The ingester, which moves messages from the queue to the router.
//!
//! A message is deleted from the queue only after it has been durably written or quarantined. A
//! crash therefore causes only redelivery, which is harmless because writes are idempotent.
//!
//! ```text
//! pollers --(Pending)--> poster --(Settled)--> acker
//!    |                      |
//!    +-----(Refused)--------+---> quarantiner --(Settled)--> acker
//! ```
//!
//! Each arrow is a bounded channel, and every message in flight counts against the
//! [`memory_budget`]. If the router is slow or unreachable, polling stops and the backlog stays in
//! the queue. Messages that cannot be applied yet wait in [`retries`] and then re-enter the
//! pipeline.
//!
//! - [`ingester`] starts and drains the stages: [`poller`], [`mod@pointer`] (bodies stored in S3),
//!   [`poster`], [`quarantiner`] and [`acker`].
//! - [`form`] decides who parses a body, [`message`] parses it here, and [`verdict`] classifies the
//!   router's responses. [`history`] adds observed price cuts to a body, if that is enabled.
//! - [`in_flight`] tracks receipt handles, [`visibility`] extends their timeouts, and [`applied`]
//!   remembers recently applied objects.
//! - [`horizon`] notices messages that may have expired, and [`refusals`] missing permissions.
//!   [`refetch`] follows the pointers of quarantined messages.
//! - [`stats`] and [`status`] provide metrics and health checks, and [`sampler`] feeds the watch.

mod acker;
mod applied;
mod form;
pub mod fuzz;
mod history;
mod horizon;
mod in_flight;
mod ingester;
pub(crate) mod mapped;
mod memory_budget;
mod message;
mod pointer;
mod poller;
mod poster;
mod quarantiner;
pub(crate) mod refetch;
mod refusals;
mod retries;
mod sampler;
mod stats;
mod status;
mod verdict;
mod visibility;

pub use ingester::{Ingester, run};
