//! Items that other Platbook crates need. They are not part of the public API.

pub mod durable {
    //! Replaces files durably.

    pub use crate::durable::{PRIVATE, SHARED, publish, replace, sync_parent, write_draft};
}

pub use crate::last_error::LastError;
pub use crate::panics::{catch_panic, contained, is_contained};
pub use crate::relay::{RELAY_PATH, RELAY_TO_HEADER, frames_of, write_body};

/// Names this build. Packages set it to their commit.
pub const BUILD: &str = match option_env!("PLATBOOK_BUILD") {
    Some(build) => build,
    None if cfg!(debug_assertions) => "development",
    None => "release",
};
