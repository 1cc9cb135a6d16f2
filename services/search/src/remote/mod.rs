//! Stores the index in OpenSearch or Elasticsearch, where any number of processes share it.
//!
//! Processes keep no state and never call each other. Each runs an [`observer`], which reads the
//! indexes and their consumer groups once per second and selects the index to serve. An indexer
//! also runs a [`supervisor`], which creates, promotes and deletes indexes, and one group
//! [`member`] for each index that is being updated. There is no leader: every step of a supervisor
//! is idempotent or conditional, so several may take it at the same time.
//!
//! The engine is shared with other applications and cannot commit documents and offsets atomically.
//! Four rules make it a safe destination:
//!
//! - The service writes to or deletes an index only if [`definition`] shows that it created it.
//! - Documents carry external versions, so replayed and late writes are harmless.
//! - A batch is acknowledged only once it is searchable, so the group's [`offsets`] tell every
//!   process how current the index is.
//! - A [`checkpoint`] is stored before each acknowledgement, and identifies the history of the
//!   index. A deleted or restored index is therefore rebuilt instead of resumed.

mod area;
mod auth;
mod bulk;
mod checkpoint;
mod definition;
mod http;
mod indexes;
mod member;
mod observer;
mod offsets;
mod patterns;
mod query;
mod reader;
mod response;
mod suggest;
mod supervisor;
mod writer;

pub(crate) use auth::{ApiKey, Auth, trusting};
pub(crate) use http::{Engine, RemoteError};
pub(crate) use indexes::Indexes;
pub(crate) use observer::Observer;
pub(crate) use reader::Index;
pub(crate) use supervisor::Supervisor;
