//! A web application for searching, comparing and watching listings, and for monitoring a cluster.
//!
//! [`serve`] starts the process. `files` serves the pages in `web/`, and `api` routes their
//! requests to the store, the search, alerts and comps services, and the warehouse. `auth` signs
//! users in, `shares` issues revocable links, `market` computes ZIP statistics, and `operations`
//! assesses the cluster's health. With `--members`, `members` keeps everyone else out. `gateway`
//! forwards programs' requests, and `platbook-public` adds an optional port for the internet.
//!
//! The console calls those back ends with its own credentials, which allow more than its callers'
//! do. Every handler therefore applies the caller's ZIP limit and the listing's display flags.
//!
//! For live updates, `sink` consumes the change stream once and appends to the in-memory log in
//! `live`, from which `events` feeds each browser. The same stream tells `market` which listings to
//! read again. The console stores nothing, apart from optional files of `market` and `operations`.

mod accounts;
mod api;
mod app;
mod auth;
mod basemap;
mod body_limit;
mod cache;
mod card;
mod contact;
mod entries;
mod events;
mod facets;
mod files;
mod freshness;
mod gaps;
mod gateway;
mod history;
mod home;
mod listings;
mod live;
mod market;
mod members;
mod operations;
mod photos;
mod places;
mod preload;
mod program;
mod rents;
mod reply;
mod report;
mod search;
pub mod serve;
mod service;
mod settings;
mod shares;
mod sink;
mod sql;
mod store;
mod timeline;
mod updated;
mod valuations;
mod warehouse;

pub use program::main;
