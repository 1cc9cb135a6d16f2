//! Terminal tables. Columns have fixed widths, so rows can be streamed without buffering.

use serde_json::Value;

/// A table column.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    /// The column heading.
    pub title: &'static str,
    /// The width in characters.
    pub width: usize,
    /// Whether values are right-aligned.
    pub is_number: bool,
}

/// Creates a left-aligned column.
pub const fn text(title: &'static str, width: usize) -> Column {
    Column { title, width, is_number: false }
}

/// Creates a right-aligned column.
pub const fn number(title: &'static str, width: usize) -> Column {
    Column { title, width, is_number: true }
}

/// Formats the header row.
pub fn head(columns: &[Column]) -> String {
    row(columns, columns.iter().map(|column| column.title.to_string()))
}

/// Formats a row, truncating values that exceed their column's width.
pub fn row(columns: &[Column], values: impl IntoIterator<Item = String>) -> String {
    let mut line = String::new();
    for (column, value) in columns.iter().zip(values) {
        let cut = cut(&value, column.width);
        let blank = " ".repeat(column.width.saturating_sub(cut.chars().count()));
        let cell = if column.is_number { blank + &cut } else { cut + &blank };
        line.push_str(&cell);
        line.push_str("  ");
    }
    line.truncate(line.trim_end().len());
    line
}

/// Formats a JSON value as a cell. Strings are unquoted, and null is empty.
pub fn shown(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Formats a value as a cell, which is empty for `None`.
pub fn optional(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Truncates to `width` characters and replaces control characters, so that listing data cannot
/// inject terminal escape sequences.
fn cut(value: &str, width: usize) -> String {
    let clean: String = value.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    if clean.chars().count() <= width {
        return clean;
    }
    let mut cut: String = clean.chars().take(width.saturating_sub(1)).collect();
    cut.push('\u{2026}');
    cut
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_aligned_cut_and_cleaned() {
        let columns = [text("ID", 4), number("N", 3), text("NAME", 5)];
        let line = |values: [&str; 3]| row(&columns, values.map(str::to_string));
        assert_eq!(head(&columns), "ID      N  NAME");
        assert_eq!(line(["a", "1", "b"]), "a       1  b");
        assert_eq!(line(["abcde", "12", "x\u{1b}[2J"]), "abc\u{2026}   12  x [2J");
    }
}
