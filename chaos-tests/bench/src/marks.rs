//! Replaces generated sections of the manual, which are delimited by marker comments.

use std::path::Path;

use anyhow::Context;

/// Replaces the text between `<!-- bench NAME: begin -->` and the matching `end` with `part`.
pub(super) fn replace(page: &Path, name: &str, part: &str) -> anyhow::Result<()> {
    let old = std::fs::read_to_string(page).with_context(|| page.display().to_string())?;
    let new = between(&old, name, part);
    let new = new.with_context(|| format!("{} has no `bench {name}` markers", page.display()))?;
    std::fs::write(page, new).with_context(|| page.display().to_string())
}

/// Returns `page` with `part` between the markers, or `None` if either marker is missing.
fn between(page: &str, name: &str, part: &str) -> Option<String> {
    let mark = |end: &str| format!("<!-- bench {name}: {end} -->");
    let (begin, end) = (mark("begin"), mark("end"));
    let (before, rest) = page.split_once(&begin)?;
    let (_, after) = rest.split_once(&end)?;
    Some(format!("{before}{begin}\n\n{part}\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_section_is_replaced() {
        let page = "a\n<!-- bench x: begin -->\nold\n<!-- bench x: end -->\nb\n";
        let new = between(page, "x", "new").expect("both markers are present");
        assert_eq!(new, "a\n<!-- bench x: begin -->\n\nnew\n<!-- bench x: end -->\nb\n");
        assert_eq!(between(&new, "x", "new"), Some(new.clone()), "replacement is idempotent");
        assert_eq!(between(page, "y", "new"), None);
    }
}
