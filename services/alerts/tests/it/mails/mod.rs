//! End-to-end tests of the service: email content, subscriptions, delivery and access control.

mod access;
mod accounts;
mod analyst;
mod backup;
mod delivery;
mod feeds;
mod homes;
mod licence;
mod openapi;
mod opportunities;
mod periods;
mod roster;
mod subscriptions;
mod waits;

use crate::service::Backend;

const BACKEND: Backend = Backend::Selected;
