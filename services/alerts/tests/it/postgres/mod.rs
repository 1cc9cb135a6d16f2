//! End-to-end tests on PostgreSQL: replicas, migration, and the modules of `mails` that cover the
//! stored data. `make test-postgres` also runs all other tests of the service on PostgreSQL.
#![allow(clippy::duplicate_mod, reason = "the same tests run on both back ends")]

#[path = "../mails/accounts.rs"]
mod accounts;
#[path = "../mails/analyst.rs"]
mod analyst;
#[path = "../mails/backup.rs"]
mod backup;
mod benchmark;
mod costs;
mod database;
mod digests;
#[path = "../mails/feeds.rs"]
mod feeds;
mod group;
#[path = "../mails/homes.rs"]
mod homes;
#[path = "../mails/licence.rs"]
mod licence;
mod production;
mod replicas;
mod rewind;
#[path = "../mails/roster.rs"]
mod roster;
mod slips;
#[path = "../mails/subscriptions.rs"]
mod subscriptions;
mod upgrade;
#[path = "../mails/waits.rs"]
mod waits;

use crate::service::Backend;

const BACKEND: Backend = Backend::Postgres;
