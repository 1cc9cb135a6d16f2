//! Items that other Platbook crates need. They are not a stable API.

pub use crate::check::Findings as ValueFindings;
pub use crate::completeness::{Completeness, Findings, has_fixed_columns};
pub use crate::dating::keep_dates;
pub use crate::other_keys::{KeyScheme, SourceRow};
pub use crate::source::{OnContradiction, collect_findings};
pub use crate::suggest::{Suggestion, for_files as suggestion_for, unused_columns};
pub use crate::unclear_flags::{check_flags_ahead, check_flags_of};
pub use crate::verbatim::{VerbatimArgs, as_listing, as_upsert, is_verbatim};
use crate::{Source, SourceMapping};

/// The rules for replacing a stored listing.
pub mod replacement {
    pub use crate::replacement::*;
}

/// Returns the `id_prefix` of a source, which may be empty, or `None` if it has no mapping.
pub fn id_prefix(source: &Source) -> Option<&str> {
    source.mapping.as_ref().map(|mapping| mapping.id_prefix.as_str())
}

/// Returns whether a source may store its homes a second time, under new keys.
pub fn accepts_other_keys(source: &Source) -> bool {
    let mapped = source.mapping.iter().flat_map(|mapping| &mapping.accepted);
    source.accepted.iter().chain(mapped).any(|check| *check == crate::check::Check::OtherKeys)
}

/// Returns the `id_prefix` of a mapping, which may be empty.
pub fn prefix_of(mapping: &SourceMapping) -> &str {
    &mapping.id_prefix
}
