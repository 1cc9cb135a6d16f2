//! Builds the Lucene regular expressions that select autocomplete terms.

/// The number of typo positions per pattern. A single pattern for all positions would grow
/// quadratically and exceed `index.max_regex_length`, which defaults to 1,000 characters.
const WINDOW: usize = 8;

/// Returns a pattern for the terms that start with `prefix`.
pub(super) fn exact(prefix: &str) -> String {
    format!("{}.*", escape(prefix).concat())
}

/// Returns patterns that together match `prefix` with one character replaced, inserted, removed or
/// swapped with its successor.
pub(super) fn with_one_typo(prefix: &str) -> Vec<String> {
    let letters = escape(prefix);
    let pattern = |start: usize| {
        // Windows overlap by one character to cover a swap at the boundary.
        let end = letters.len().min(start + WINDOW + 1);
        let edits = edits(&letters[start..end]).join("|");
        format!("{}({edits}){}.*", letters[..start].concat(), letters[end..].concat())
    };
    (0..letters.len()).step_by(WINDOW).map(pattern).collect()
}

fn edits(letters: &[String]) -> Vec<String> {
    let mut edits = Vec::new();
    for (position, letter) in letters.iter().enumerate() {
        let before = letters[..position].concat();
        let after = letters[position + 1..].concat();
        edits.push(format!("{before}.?{after}"));
        edits.push(format!("{before}.{letter}{after}"));
        if let Some(next) = letters.get(position + 1) {
            edits.push(format!("{before}{next}{letter}{}", letters[position + 2..].concat()));
        }
    }
    edits
}

/// Returns each character as a literal. ASCII folding can produce punctuation: `⑴` becomes `(1)`.
fn escape(text: &str) -> Vec<String> {
    let literal = |c: char| if c.is_ascii_punctuation() { format!("\\{c}") } else { c.to_string() };
    text.chars().map(literal).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_patterns_of_the_longest_prefix_are_within_the_engines_limit() {
        let patterns = with_one_typo(&"(".repeat(crate::api::PREFIX_BYTES_MAX));
        assert!(patterns.iter().all(|pattern| pattern.len() <= 1_000));
        assert_eq!(exact("(1) a"), r"\(1\) a.*");
    }

    #[test]
    fn the_windows_cover_every_edit() {
        let prefix = "lake washingtn boulevard";
        let mut covered = Vec::new();
        for pattern in with_one_typo(prefix) {
            let parts: Vec<&str> = pattern.trim_end_matches(".*").split(['(', ')']).collect();
            covered.extend(parts[1].split('|').map(|edit| [parts[0], edit, parts[2]].concat()));
        }
        assert!(edits(&escape(prefix)).iter().all(|edit| covered.contains(edit)));
    }
}
