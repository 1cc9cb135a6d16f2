//! CSV cells that spreadsheets do not evaluate.

/// Quotes text where necessary, and prefixes `'` if it could be taken for a formula.
pub fn text(text: &str) -> String {
    let clean = text.replace(char::is_control, " ");
    let is_formula = clean.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    let cell = if is_formula { format!("'{clean}") } else { clean };
    if cell.contains([',', ';', '"']) { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell }
}

#[cfg(test)]
mod tests {
    #[test]
    fn text_stays_in_one_cell_and_is_not_a_formula() {
        let cells = ["a-1", "=1+1", "\t@x", "a,\"b\"\n=c"].map(super::text);
        assert_eq!(cells, ["a-1", "'=1+1", "' @x", "\"a,\"\"b\"\" =c\""]);
    }
}
