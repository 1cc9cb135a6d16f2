//! Stage 1: consumes the change stream, and queues each listing's changes as one transition.
//!
//! The leader's [`sink`] reads all shards until it can divide them among the [`member`]s. Both
//! compare a change with the listing's stored profile, which [`baseline`] creates for existing
//! listings, and merge it into a transition.

pub(crate) mod baseline;
mod buffer;
pub(crate) mod member;
pub(crate) mod sink;
