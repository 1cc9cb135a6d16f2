//! Email alerts for saved searches.
//!
//! The service is a pipeline of three tasks, connected by durable queues in one `database`, which
//! is either an embedded file (`state`) or PostgreSQL (`postgres`):
//!
//! 1. `sink` consumes the change stream and coalesces each listing's changes into a `transition`.
//!    `evaluate` creates a `notification` for every saved search that it affects (`matching`).
//! 2. `enqueue` waits until a search is due (`schedule`), checks its listings again (`select`) and
//!    renders its email (`compose`).
//! 3. `send` hands the outbox to the relay ([`deliver`]) and applies the `retry` policy.
//!
//! A slow relay therefore never holds back the change stream. Delivery is at least once: if the
//! outcome of an attempt is unknown, the email is sent again with the same `Message-ID`.
//!
//! Three more tasks support the pipeline: `baseline` stores the `profile` of existing listings,
//! `opportunity` adds notifications from the comps service, and [`backup`] copies the user data.
//! These and the first step run only on the `leader`; all replicas share the other two steps.
//! [`serve`] starts all tasks and the HTTP `api`, which also stores the console's accounts.

mod address;
mod api;
mod app;
pub mod backup;
mod baseline;
mod bounce;
mod card;
mod compose;
mod comps;
mod database;
pub mod deliver;
mod enqueue;
mod entry;
mod evaluate;
mod keywords;
mod leader;
mod matching;
mod metrics;
pub mod migrate;
mod notification;
mod opportunity;
mod pacer;
mod postgres;
mod profile;
mod recent_homes;
mod refinements;
mod rejection;
mod remote;
mod retry;
mod saved;
mod schedule;
mod select;
mod send;
pub mod serve;
mod ses;
mod sink;
mod state;
mod throttle;
mod transition;
