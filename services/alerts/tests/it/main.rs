//! The integration tests of `platbook-alerts`.

mod conformance;
mod kills;
mod mails;
mod oracle;
mod postgres;
mod service;
