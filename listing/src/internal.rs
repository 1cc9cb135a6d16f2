//! Items for Platbook's own crates. They may change in any release.

pub use platbook_protocol::internal::{
    ABSENT_SINCE, DisplayFlag, IGNORE_FLAGS, OFF_THE_MARKET, Subject, Verdict, display_flags,
    is_absent,
};

pub use crate::events::needs_storage_time;
pub use crate::history::{History, is_tracked, with_history, without_history};
pub use crate::home::{address_stem, with_partial_address};
pub use crate::media::COPIED_PHOTOS;
pub use crate::price::{SLIP_WAIT_MS, has_ended, is_slip};
pub use crate::provenance::{origin_key, read_with_sources, sources};
pub use crate::sketch::sketch;
pub use crate::visibility::{deciding_flag, permits};
