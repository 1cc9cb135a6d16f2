//! Opens a local directory or an S3 prefix as a store of immutable files.
//!
//! The warehouse and backups commit by creating a file that must not exist yet.
//! [`Location::open_or_create`] therefore rejects a bucket that lacks conditional writes.

mod bucket;
mod forgotten;
mod location;
mod mount;
mod outage;
mod photos;
mod transport;
mod upload;

pub use location::{Location, LocationError};

#[doc(hidden)]
pub mod internal {
    pub use crate::forgotten::{Erasure, ErasureError, Forgotten, check_backup};
    pub use crate::mount::Mount;
    pub use crate::outage::is_outage;
    pub use crate::photos::{image_type, photo_directory};
    pub use crate::upload::upload;
}
