//! Decides whether the listings that a copy lacks are too many to remove without a confirmation.

use platbook_program::max_deletes::{MaxDeletes, is_allowed};

/// A copy that leaves out whole groups may delete one in this many of the other listings.
const FRAGMENT_PARTS: u64 = 5;

/// The listings that a copy would remove, and the signs that it is incomplete.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Removal {
    pub(crate) count: u64,
    /// The stored listings that the copy covers, including those.
    pub(crate) stored: u64,
    /// The size of a page or file that could be missing unnoticed.
    pub(crate) unverified_part: Option<u64>,
    /// Whether the copy leaves out whole groups of its source's listings.
    pub(crate) has_uncovered: bool,
}

impl Removal {
    /// Returns `Some` if the removal needs a confirmation. The text continues a sentence about its
    /// size, and may be empty.
    pub(crate) fn doubt(&self, limit: Option<MaxDeletes>, is_complete: bool) -> Option<String> {
        let Removal { count, stored, unverified_part, has_uncovered } = *self;
        // Opaque links do not reveal a missing page, but its listings do. A tenth may be new.
        let is_a_page = |size: &u64| *size > 1 && count * 10 >= size * 9;
        let page = unverified_part.filter(is_a_page).filter(|_| limit.is_none() && !is_complete);
        // In a fragment of a copy, groups are absent by chance and would hide how short it is.
        let is_fragment = has_uncovered && count * FRAGMENT_PARTS > stored;
        let is_doubtful = page.is_some() || is_fragment && limit.is_none();
        let hint = page.map(|size| format!(", as if a page or file of {size} were missing"));
        (is_doubtful || !is_allowed(count, stored, limit)).then(|| hint.unwrap_or_default())
    }
}
