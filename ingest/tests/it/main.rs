//! The integration tests of `platbook-ingest`.

mod credentials;
mod failover;
mod history;
mod hold;
mod ingest;
mod objects;
mod outage;
mod python;
mod refusals;
#[path = "../../../client/tests/it/scripted.rs"]
mod scripted;
mod setup;
