//! Search criteria shared by the search service, alerts and the console.
//!
//! [`Filter`] parses request parameters, so a query and a saved search accept the same conditions,
//! and matches them against the listing model. It contains the [`Criteria`] that a change-stream
//! summary can be tested against: names, ranges of a [`NumericField`] and areas from [`place`].

pub mod background;
pub mod catalog;
mod criteria;
mod filter;
pub mod fuzz;
mod keys;
mod measure;
mod number;
mod openapi;
pub mod place;
mod plural;
pub mod public;
pub mod strategy;

pub use criteria::{Criteria, Limits, MAY_REPEAT, bad, places, value};
pub use filter::{Filter, PURCHASE_MIN};
pub use keys::{city_key, key, status_key, subtype_key};
pub use measure::{Measure, Range};
pub use number::NumericField;
pub use plural::make_singular;
