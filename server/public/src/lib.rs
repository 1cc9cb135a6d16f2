//! The one port that a server exposes to the internet.
//!
//! `connection` tells browsers, programs, SQL clients and the certificate authority apart by their
//! first bytes. HTTP goes to the console's routes, and `postgres` relays SQL sessions. The port's
//! `certificates` come from `acme` or from `files`, unless a proxy encrypts the connections.
//!
//! Unlike `--listen`, this port never trusts a client for being local, because that may be a proxy.
//! It accepts none of the cluster's credentials either, so routes that require them are closed.

mod acme;
mod certificates;
mod connection;
mod files;
mod port;
mod postgres;
mod settings;

pub use certificates::Certificates;
pub use port::PublicPort;
pub use settings::PublicArgs;
