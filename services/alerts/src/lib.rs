//! Email alerts for saved searches.
//!
//! The service is one pipeline of four stages, connected by durable queues:
//!
//! 1. `stream` consumes the change stream and coalesces each listing's changes into a transition.
//! 2. `matching` creates a notification for every saved search that a transition affects.
//! 3. `render` waits until a search is due and under no `hold`, and queues its matches as a draft.
//! 4. [`deliver`] decides when each email goes and what it shows, and hands it to the relay.
//!
//! A slow relay therefore never holds back the change stream. Delivery is at least once: if the
//! outcome of an attempt is unknown, the email is sent again with the same `Message-ID`.
//!
//! The stages share the pure `model`, and exchange the values in `database` through the interface
//! in `backend`. Behind it is an `embedded` file for one process, or `postgres` for replicas that
//! each take a share of every stage. Tasks that exist once run on the `leader`, which also writes
//! each [`backup`] of what `users` have stored. Their work follows their `homes` across listings.
//! [`serve`] starts all tasks and the HTTP `api`.

mod api;
mod app;
mod backend;
pub mod backup;
mod comps;
mod database;
pub mod deliver;
mod embedded;
mod hold;
mod homes;
mod leader;
mod matching;
pub mod migrate;
mod model;
mod postgres;
mod program;
mod render;
pub mod serve;
mod strategy;
mod stream;
mod users;

pub use program::main;
