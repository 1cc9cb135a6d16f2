//! Opens a local directory or an S3 prefix as a store of immutable files.
//!
//! The warehouse and backups commit by creating a file that must not exist yet.
//! [`Location::open_or_create`] therefore rejects a bucket that lacks conditional writes.

mod bucket;
mod directory;
mod forgotten;
mod generations;
mod location;
mod mount;
mod outage;
mod partial;
mod photos;
mod transport;
mod upload;

pub use forgotten::{Erasure, ErasureError, Forgotten, check_backup};
pub use generations::{GENERATION_PREFIX, HISTORY, LISTINGS};
pub use location::{Location, LocationError};
pub use mount::Mount;
pub use outage::is_outage;
pub use photos::{image_type, photo_directory};
pub use upload::upload;
