//! The periods of the digests that are matched when they are due.
//!
//! A *stamp* is a number that orders the events in the histories and the ends of the periods.

use serde::{Deserialize, Serialize};

/// The number of listings in a page of histories.
pub(crate) const PAGE_LISTINGS: usize = 200;

/// The stamps of the events that a digest covers: those after `since`, up to and including `until`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) since: i64,
    pub(crate) until: i64,
}

impl Period {
    /// `until` is present once the search has stopped being an active digest.
    pub(crate) fn new(since: i64, until: Option<i64>) -> Period {
        Period { since, until: until.unwrap_or(i64::MAX) }
    }
}

/// The next email of a digest. Field names are part of the stored format.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Digest {
    pub(crate) due: u64,
    pub(crate) since: i64,
    /// The start of the period in Unix seconds.
    pub(crate) since_time: i64,
    pub(crate) until: Option<i64>,
}

/// What follows a rendered period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sequel {
    /// The search is no longer an active digest, and this was its last period.
    Ended,
    Next {
        due: u64,
        since: i64,
    },
}
