//! Combines operations from concurrent requests into batched calls to each shard.
//!
//! A request hands its items to a [`batcher`] as a [`submission`], which also collects the results.
//! There is one batcher task per shard for each of the [`kinds`] of item: proposals, lookups by ID
//! and row reads. While its calls are in flight, it accumulates the next batch in a [`fair_queue`],
//! which serves requests round-robin. The [`concurrency_limiter`] bounds the small calls across all
//! shards.
//!
//! [`shards`] owns the batchers, and [`zip_hints`] caches the ZIP of recently seen listings.

pub(crate) mod batcher;
pub(crate) mod concurrency_limiter;
pub(crate) mod fair_queue;
pub(crate) mod kinds;
pub(crate) mod shards;
pub(crate) mod submission;
pub(crate) mod zip_hints;

pub(crate) use fair_queue::RequestNumber;
pub(crate) use kinds::{LOST, ProposalOutcome};
pub(crate) use shards::Shards;
