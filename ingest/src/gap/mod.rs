//! Finds the messages that a queue may have dropped before any ingester had handled them.
//!
//! SQS deletes a message silently when it reaches the queue's retention. The ingesters of a queue
//! therefore share a *horizon*: the send time before which they know of no unfinished message. When
//! the horizon is older than the retention, the messages in between may be lost, which is a *gap*.
//!
//! A gap ends only through [`close_gaps`] or [`dismiss_gap`], and never because reading has
//! resumed. Where the evidence is incomplete, a gap is reported rather than missed.
//!
//! [`record`] makes the decisions, and [`stored`] keeps them in a checkpoint of the store.

pub(crate) mod record;
pub(crate) mod stored;

pub use record::Gap;
pub use stored::{ComparedCopy, GapError, close_gaps, dismiss_gap};
