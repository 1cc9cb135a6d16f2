//! The change stream, `GET /v1/changes`, which merges per-shard change logs into one response.
//!
//! # Design
//!
//! Each shard numbers its changes consecutively. A resume token holds a position for each shard
//! ([`reader_position`]). The router stores nothing about a consumer between requests, so a token
//! is valid on every router.
//!
//! [`query`] parses the request, and [`resume`] turns it into starting positions, using [`newest`]
//! to look up sequence numbers. A [`session`] then opens a [`shard_source`] per shard, filters the
//! messages ([`select`]) and writes them as NDJSON, server-sent events or binary records
//! ([`encode`], [`binary`], [`late`]), with a token after each [`interval`].
//!
//! A source can read from any replica. It fails over when its connection breaks or the
//! [`replica_monitor`] detects a stall. Consumers that have caught up wait on a [`shared_tail`], so
//! idle consumers cost the nodes only one stream per shard and router.
//!
//! # Invariants
//!
//! - The changes of a shard are delivered in order. Unrelated shards are not ordered.
//! - After a split, the parent's earlier changes precede those of the child ([`gates`]).
//! - A token never covers an event that has not been written to the response.
//! - Failing over to another replica neither loses nor repeats a change.
//! - Gaps are never silent. Filtered changes are reported as skipped ranges. Changes that are no
//!   longer retained are replaced by current rows or reported as an error.
//! - A position from before a rewind of the disks is refused, even if it has been reached again.

mod binary;
pub(crate) mod encode;
mod gates;
mod interval;
mod late;
pub(crate) mod newest;
pub(crate) mod query;
pub(crate) mod reader_position;
mod replica_monitor;
pub(crate) mod resume;
pub(crate) mod select;
pub(crate) mod session;
pub(crate) mod shard_source;
pub(crate) mod shared_tail;
