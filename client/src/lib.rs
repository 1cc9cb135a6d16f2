//! An asynchronous, typed client for Platbook.
//!
//! ```no_run
//! # async fn f() -> Result<(), Box<dyn std::error::Error>> {
//! let client = platbook_client::Client::new("http://127.0.0.1:8080")?;
//! let mut listings = client.zip("98103").min_price(500_000).stream().await?;
//! while let Some(listing) = listings.try_next().await? {
//!     println!("{}", listing.json::<serde_json::Value>()?["ListPrice"]);
//! }
//! client.delete("7129300520").await?; // an error is either `NotDone` or `Unknown`
//! # Ok(()) }
//! ```
//!
//! # Modules
//!
//! - [`client`] has the main operations, configured through [`builder`] or [`config`].
//! - [`error`] and [`problem`] describe failures, including the three outcomes of a write.
//! - [`listing`] and [`zip`] cover reads; [`mod@write`], [`bulk`] and [`post`] cover writes.
//! - [`changes`] streams changes from a resume [`token`], and [`group`] adds consumer groups.
//! - [`admin`] has the administrative operations, and [`status`] their responses.
//!
//! Internally, `transport` handles connections and retries, and `limits` defines the limits.

#![deny(missing_docs)]

pub mod admin;
pub mod answer;
mod backup;
pub mod builder;
pub mod bulk;
pub mod changes;
mod checkpoints;
pub mod client;
mod clock;
pub mod config;
pub mod error;
mod explain;
pub mod group;
#[doc(hidden)]
pub mod internal;
mod limits;
mod lines;
pub mod listing;
pub mod post;
pub mod problem;
mod single_write;
pub mod token;
mod transport;
pub mod write;
pub mod zip;

pub use builder::ClientBuilder;
pub use bulk::{Bulk, BulkReport, Message};
pub use changes::{Change, Changes, Event};
pub use client::Client;
#[cfg(feature = "clap")]
pub use config::{ClientConfig, ClientFlags};
pub use error::{ArgumentError, AttemptError, Error, UnknownOutcome, WriteError};
pub use listing::{LazyListing, Listing, Versioned};
pub use platbook_protocol::{ListingId, Revision, Seq, ShardId, TimeMs, Zip, status};
pub use problem::Problem;
pub use token::Token;
pub use write::{Outcome, Write, Written};
pub use zip::{ZipListings, ZipQuery};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
