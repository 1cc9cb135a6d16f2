//! Items for Platbook's own crates. They may change in any release.

pub use platbook_protocol::internal::{DisplayFlag, IGNORE_FLAGS, Subject, Verdict, display_flags};

pub use crate::home::address_stem;
pub use crate::media::COPIED_PHOTOS;
pub use crate::sketch::sketch;
pub use crate::visibility::{deciding_flag, permits};
