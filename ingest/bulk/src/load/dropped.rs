//! Names the columns that a stored listing loses because the input no longer has them.

use std::collections::HashSet;

use platbook_listing::json;
use platbook_source::replacement::{Columns, Profile, lacking_fields};

/// Returns the names of the fields in order, without annotations, and whether each is blank.
fn cells(body: &[u8]) -> Vec<(String, bool)> {
    let mut cells = Vec::new();
    json::fields(&String::from_utf8_lossy(body), |name, raw| {
        if !name.contains('@') {
            cells.push((name.to_string(), matches!(raw, "null" | "\"\"")));
        }
    });
    cells
}

/// Returns the fields of `stored` that neither `record` nor the other `columns` of its input have.
pub(super) fn dropped_columns(
    id: &str,
    record: &[u8],
    stored: &[u8],
    columns: &Columns,
) -> Vec<String> {
    let mut dropped = lacking_fields(record, stored);
    dropped.retain(|name| !columns.contains(name));
    let blank: HashSet<_> =
        cells(record).into_iter().filter_map(|(name, is_blank)| is_blank.then_some(name)).collect();
    if blank.is_empty() {
        return dropped;
    }
    // A mapping appends `CloseDate` for a `Sold Date`, but nothing for an empty one. The field then
    // goes with the value of the cell, although the input still has the column.
    let cells = cells(stored);
    if cells.iter().any(|(name, was_blank)| !was_blank && blank.contains(name)) {
        let appended = Profile::of_stored(id, stored, columns, true).appended;
        let appended = &cells[cells.len().saturating_sub(appended.into())..];
        dropped.retain(|name| appended.iter().all(|(field, _)| field != name));
    }
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_was_computed_from_an_emptied_cell_is_not_a_dropped_column() {
        let stored = r#"{"Sold Date":"1/4/2027","Roof":"Tile","ListingKey":"a",
            "CloseDate":"2027-01-04"}"#;
        for (cells, expected) in [
            (r#""Sold Date":null,"Roof":"Tile""#, &[][..]),
            (r#""Sold Date":null"#, &["Roof"]),
            (r#""Roof":"Tile""#, &["Sold Date", "CloseDate"]),
        ] {
            let record = format!(r#"{{{cells},"ListingKey":"a"}}"#);
            let dropped =
                dropped_columns("a", record.as_bytes(), stored.as_bytes(), &Columns::default());
            assert_eq!(dropped, expected, "{cells}");
        }
    }
}
