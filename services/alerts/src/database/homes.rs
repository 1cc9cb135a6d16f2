//! The progress of the pass that looks up the homes that users have worked on.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The metadata key of the [`Sweep`].
pub(crate) const SWEEP: &str = "homes_sweep";
/// A page ends with the user at whom it reaches this many entries or favourites.
pub(crate) const PAGE_ROWS: usize = 1_000;

/// Field names are part of the stored format.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Sweep {
    /// The last user that the running pass has handled.
    pub(crate) after: String,
    /// When the latest pass ended, or 0 while one is running.
    pub(crate) finished: u64,
}

/// The listings that some consecutive users have worked on.
#[derive(Debug)]
pub(crate) struct WorkPage {
    pub(crate) listings: BTreeSet<String>,
    /// `None` on the last page.
    pub(crate) last_user: Option<String>,
}
