//! The typed view of a listing that every service and command shares.
//!
//! The store keeps bodies as providers sent them. [`Listing`] interprets a body in one pass and
//! parses values on demand. It dereferences to [`Record`], which supplies the typed fields and the
//! values that the router also needs, and adds visibility, prices, dates, addresses and media.
//!
//! ```
//! let body = br#"{"list_price":"$2,400","status":"FOR_RENT","full_baths":2,"half_baths":1}"#;
//! let listing = platbook_listing::read(body).into_public().unwrap();
//! assert_eq!(listing.price().unwrap().to_string(), "$2,400/mo");
//! assert_eq!(listing.baths(), Some(2.5));
//! ```
//!
//! A program calls [`configure`] once at startup and then uses [`read`]. [`Listing::new`] takes an
//! explicit mapping and uses no global state. Anything shown to end users must pass through
//! [`Listing::into_public`] or [`Listing::public_json`].

mod address;
mod config;
pub mod events;
mod feature;
mod fees;
pub mod history;
pub mod home;
mod listing;
pub mod media;
pub mod price;
pub mod provenance;
mod public;
pub mod sales;
pub mod sketch;
pub mod spellings;
pub mod states;
pub mod statistics;
#[cfg(test)]
mod tests;
pub mod usps;
pub mod visibility;
pub mod warnings;

pub use address::{Address, without_accents};
pub use config::{configure, mapping, parser, read};
pub use events::TimeOnMarket;
pub use feature::Feature;
pub use home::{HomeIdentity, HomeIndex};
pub use listing::Listing;
pub use platbook_parser::model::absence::{ABSENT_SINCE, OFF_THE_MARKET, is_absent};
pub use platbook_parser::model::display::{DisplayFlag, IGNORE_FLAGS, Subject, Verdict};
pub use platbook_parser::model::value::words;
pub use platbook_parser::model::{
    Access, Date, Field, Frequency, Kind, Mapping, MappingError, Market, PropertyType, Record,
    Status, json, names, value,
};
pub use platbook_parser::unavailable::PUBLIC_MARK;
pub use price::{Price, PriceKind};
pub use visibility::{HiddenReason, Visibility};
