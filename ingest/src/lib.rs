//! The ingester, which moves messages from an SQS queue to the router, and a sender of messages.
//!
//! - [`config`] and [`error`] define settings and errors.
//! - [`queue`] is the queue client and the only module that uses the AWS SDK.
//! - [`consume`] is the ingester, with at-least-once delivery.
//! - [`send`] sends files of messages to a queue.
//! - `gap` records the messages that may have expired unread.
//! - [`lines`] reads lines from plain or compressed files.

pub mod config;
pub mod consume;
pub mod error;
mod gap;
pub mod lines;
pub mod queue;
pub mod send;

pub use config::{IngestConfig, QueueConfig, SendConfig};
pub use consume::{Ingester, run};

pub use consume::mapped::translate;
pub use consume::refetch::Objects;
pub use gap::{ComparedCopy, Gap, GapError, close_gaps, dismiss_gap};
