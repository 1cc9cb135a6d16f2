//! The requests and results of the operations on saved searches.

use crate::database::notifications::Schedule;
use crate::users::saved::SavedSearch;

/// The maximum number of saved searches per user.
pub(crate) const PER_USER_MAX: usize = 100;

/// A request to create or replace a search.
pub(crate) struct SaveRequest {
    pub(crate) saved: SavedSearch,
    pub(crate) is_create_only: bool,
    /// Whether an existing search is replaced in place. Otherwise it is deleted first.
    pub(crate) may_inherit: Box<dyn Fn(&SavedSearch) -> bool + Send + Sync>,
}

/// The result of a [`SaveRequest`].
pub(crate) enum SaveOutcome {
    Stored(Box<SavedSearch>),
    /// The request was create-only, and the name is taken.
    Exists,
    /// The user has reached [`PER_USER_MAX`].
    Full,
}

/// A search with the state of its delivery.
pub(crate) struct UserSearch {
    pub(crate) saved: SavedSearch,
    /// Why its address is suppressed.
    pub(crate) suppression: Option<String>,
    pub(crate) schedule: Schedule,
}
