//! Full-text, numeric and geographic search over the listings in the store.
//!
//! The index is a disposable copy that is fed by the change stream. It yields only listing IDs; the
//! listings in a response are read from the store, so a response never shows an outdated price.
//!
//! On the write path, `service` runs one `sink` for the live index and a second one during a
//! rebuild. `content` selects the searchable content, and `inventory` decides which indexes to
//! keep. On the read path, `api` parses a `request`, the `planner` combines its filters and its
//! interpreted `query` into a `condition`, and the index in `serving` runs that.
//!
//! `engine` and `catalog` hide the difference between the embedded tantivy `index` and a `remote`
//! one in OpenSearch or Elasticsearch. Both use the same `text` analysis and the same fields. A
//! remote index is shared by many processes, so it has a write path of its own.

mod api;
mod background;
mod catalog;
mod closing;
mod clusters;
mod condition;
mod content;
mod data;
mod document;
mod engine;
mod error;
mod exclusion;
mod fetch;
mod find;
mod flags;
mod fresh;
mod highlight;
mod hits;
mod index;
mod inventory;
mod page;
mod planner;
pub mod program;
mod progress;
mod query;
pub mod rebuild;
mod remote;
mod request;
mod schema;
mod search_command;
pub mod serve;
mod service;
mod serving;
mod sink;
mod suggest;
mod suggestion;
mod text;
mod union;
pub mod verify;
