//! Converts raw JSON from a user or a queue to the store's representation, in a single pass.
//!
//! Reading order:
//! 1. [`mod@minify`], `scan`, `string`: JSON validation and minification.
//! 2. [`extract`], `plan`: field extraction, with parsers in `postal`, `price`, `time` and `zone`.
//! 3. [`model`]: the meaning of fields, from which a listing's [`Summary`] is derived.
//! 4. [`digest`]: the content hash of an upsert.
//! 5. [`message`], `envelope`, [`prepared`]: queue message formats and the form sent to the store.
//! 6. [`members`]: field lookup by name, for columnar sinks.
//! 7. [`ListingError`], [`Warning`]: rejections and non-fatal problems.
//! 8. [`forward`]: the ingester's batches of parsed messages.

pub mod bookkeeping;
mod calendar;
pub mod digest;
mod envelope;
mod error;
pub mod extract;
pub mod forward;
pub mod members;
pub mod message;
pub mod minify;
pub mod model;
pub mod operation;
pub mod outline;
mod plan;
mod postal;
pub mod prepared;
mod price;
mod resource;
mod scan;
mod string;
mod subject;
mod time;
pub mod unavailable;
mod warning;
mod zone;

pub use envelope::Notification;
pub use error::ListingError;
pub use extract::{FieldMap, FieldMapError};
pub use message::{Listing, Parsed, Parser, without_mark};
pub use minify::{JsonError, JsonProblem, minify};
pub use platbook_protocol::LISTING_BYTES_MAX;
pub use platbook_protocol::summary::Summary;
pub use prepared::{Clocks, Order, Prepared, PreparedBody};
pub use price::parse_price;
pub use subject::listing_of;
pub use time::{WrittenTime, parse_time, read_time};
pub use warning::{Warning, WarningKind};
pub use zone::{BadZone, Zone};

/// Maximum queue message size in bytes, which allows for a listing and its envelope.
pub const MESSAGE_BYTES_MAX: usize = LISTING_BYTES_MAX + (64 << 10);
/// Maximum nesting depth of a listing. For example, `[[]]` has depth 2.
pub const DEPTH_MAX: usize = 128;
