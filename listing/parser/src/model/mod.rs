//! The part of the listing model that the store shares with its consumers.
//!
//! A [`Mapping`] assigns JSON names to the interpreted [`Field`]s. One pass over a body fills a
//! [`Record`] with the raw JSON of each field, and values are parsed only when they are requested.
//! The router derives its summary from a record, and the `platbook-listing` crate adds visibility,
//! addresses and media to the same record, so the two cannot disagree. `display` recognizes the
//! display flags that have none of the catalog's names.

pub mod absence;
mod date;
mod derived;
pub mod display;
mod field;
pub mod json;
mod layout;
mod mapping;
pub mod names;
mod number;
mod record;
pub mod value;

pub use date::Date;
pub use field::{Access, Field, Kind};
pub use mapping::{Mapping, MappingError};
pub use platbook_protocol::summary::{Frequency, Market, PropertyType, Status};
pub use record::Record;

use super::extract::pointer_tokens;
use super::price::amount_of;
use super::string::{skip_plain, unescape};
use super::{FieldMap, Summary, parse_time};
use platbook_protocol::TimeMs;
