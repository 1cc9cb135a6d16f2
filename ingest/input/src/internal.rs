//! Items that other Platbook crates need. They are not a stable API.

pub use crate::json::Page;
pub use crate::table::portal::{portal_id, portal_id_columns};
use crate::{Input, Layout};

/// Returns the API pages that a [`crate::Reader`] has seen so far.
pub fn pages(input: &Input) -> &[Page] {
    input.pages()
}

/// Returns whether a table's last row lacks both cells and a line ending, as if it was cut off.
pub fn ends_inside_row(input: &Input) -> bool {
    input.ends_inside_row()
}

/// Returns the names in a table's header, or none for other formats.
pub fn column_names(input: &Input) -> Vec<&str> {
    input.column_names()
}

/// Sets whether GeoJSON features become flat records with `Latitude` and `Longitude`.
pub fn read_features(layout: &mut Layout, is_enabled: bool) {
    layout.reads_features = is_enabled;
}

/// Returns whether the input has columns, as a delimited table and a RETS response do.
pub fn has_columns(input: &Input) -> bool {
    input.has_columns()
}
