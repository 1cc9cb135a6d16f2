//! Counts values that the model cannot interpret.
//!
//! A service calls [`Listing::count_warnings`] once per change that it consumes, and exports
//! [`counts`] as the counter [`METRIC`] with the label `field`.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::visibility::allows;
use crate::{Field, Listing, Verdict};

/// The name of the counter.
pub const METRIC: &str = "platbook_listing_warnings_total";
/// The help text of the counter.
pub const HELP: &str = "Listing values that could not be interpreted, by field.";

static COUNTS: [AtomicU64; Field::ALL.len()] = [const { AtomicU64::new(0) }; Field::ALL.len()];

/// A value that cannot be interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Warning<'a> {
    /// The field.
    pub field: Field,
    /// The JSON text of the value.
    pub found: &'a str,
}

/// Returns this process's nonzero counts by field name. `ListPrice` is always included, so that the
/// metric exists before the first warning.
pub fn counts() -> impl Iterator<Item = (&'static str, u64)> {
    Field::ALL.iter().zip(&COUNTS).filter_map(|(field, count)| {
        let count = count.load(Ordering::Relaxed);
        (count > 0 || *field == Field::ListPrice).then_some((field.name(), count))
    })
}

impl<'a> Listing<'a> {
    /// Returns the values that cannot be interpreted. Blanks and placeholders are not included.
    pub fn warnings(&self) -> impl Iterator<Item = Warning<'a>> {
        let values = Field::ALL.iter().filter_map(|field| Some((*field, self.raw(*field)?)));
        let values = values.filter(|(field, _)| self.is_unreadable(*field));
        let permissions = self.permissions().iter().copied();
        let permissions = permissions.filter(|(field, raw)| allows(*field, raw).is_err());
        let flags = self.display_flags().iter();
        let flags = flags.filter(|flag| flag.is_clear && flag.verdict == Verdict::Unreadable);
        let flags = flags.map(|flag| (flag.subject.permission().0, flag.raw));
        permissions.chain(flags).chain(values).map(|(field, found)| Warning { field, found })
    }

    /// Adds the listing's warnings to [`counts`].
    pub fn count_warnings(&self) {
        for warning in self.warnings() {
            COUNTS[warning.field as usize].fetch_add(1, Ordering::Relaxed);
        }
    }
}
