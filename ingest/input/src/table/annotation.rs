//! Recognizes the rows that a person adds to a sheet, and that describe no listing.

use super::columns::normalise;
use super::row::{Cell, cells};

const SUMMARIES: &str = "\
    total totals grandtotal subtotal sum count average averages avg mean median min minimum max \
    maximum";
/// The units that are assumed anyway, and descriptions of formats.
const USUAL_UNITS: &str = "\
    $ usd us$ dollars sqft sf ft2 ft² squarefeet $/sqft $/sf % # count number text id date days \
    year years y/n mm/dd/yyyy yyyy-mm-dd yyyy deg degrees unit units unit: units: rooms code";
const OTHER_UNITS: &str =
    "m2 m² sqm acres ac ha hectares $000 $000s $k thousands $/mo $/month $/yr $/year dd/mm/yyyy";
/// The words with which a remark about the sheet begins.
const NOTES: &str = "\
    note notes nb n.b. source sources disclaimer comment comments legend updated exported \
    generated printed prepared";
/// The words that may follow a number in a summary.
const FIGURE_WORDS: &str = "k m usd sqft sf days homes listings properties records rows sales";
/// One word alone is a heading if it has this many letters, and its table this many columns.
const HEADING_MIN: usize = 4;
/// A first cell with this many words is a sentence.
const SENTENCE_WORDS_MIN: usize = 4;
/// A longer cell is not the label of a summary.
const LABEL_BYTES_MAX: usize = 40;

/// A row that is not a listing.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Annotation {
    /// Figures about other rows, with their label.
    Summary(String),
    /// A remark or the heading of a section.
    Note,
    /// The units of the columns, with the first one that a mapping has to state.
    Units(Option<String>),
}

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|entry| entry == word)
}

fn unit(cell: &str) -> String {
    normalise(cell.trim_matches(['(', ')', '[', ']']).trim_start_matches("in ")).replace('.', "")
}

/// Classifies a row of a table with `width` columns.
pub(super) fn of(row: &str, separator: u8, width: usize) -> Option<Annotation> {
    let filled = || cells(row, separator).filter(|cell| !cell.text.trim().is_empty());
    let first = filled().next()?;
    let label = first.text.trim();
    // Nearly every listing is told apart by its first cell, which is a key.
    if !label.contains(' ') && label.bytes().filter(u8::is_ascii_digit).count() > 3 {
        return None;
    }
    // A town can be called Max, but its homes have an address, a status or a type.
    let is_summary = is_summary_label(label)
        && cells(row, separator).any(|cell| cell.text.trim().is_empty())
        && filled().skip(1).all(|cell| is_figure(&cell.text));
    if is_summary {
        return Some(Annotation::Summary(label.to_string()));
    }
    units(filled()).or_else(|| is_note(filled(), width).then_some(Annotation::Note))
}

/// Recognizes labels such as `Total (12)`, `Average price` and `98103 Total`.
fn is_summary_label(label: &str) -> bool {
    if label.len() > LABEL_BYTES_MAX {
        return false;
    }
    let name = label.split([':', '(']).next().unwrap_or_default().trim().to_lowercase();
    let is_summary = |word: &str| is_in(SUMMARIES, word.trim_end_matches('.'));
    let Some((first, rest)) = name.split_once(' ') else { return is_summary(&name) };
    let last = rest.rsplit(' ').next().unwrap_or(rest);
    let has_digits = name.contains(char::is_numeric);
    // Max Meadows is a town.
    let is_place = is_in("min max", first) && last != "price";
    is_summary(first) && !has_digits && !is_place
        || is_summary(last) && (!has_digits || last == rest)
}

/// Returns whether a cell is a number, perhaps with a word such as `homes` or `K`.
fn is_figure(cell: &str) -> bool {
    let word = &cell[cell.find(char::is_alphabetic).unwrap_or(cell.len())..];
    word.is_empty() || word.len() < cell.len() && is_in(FIGURE_WORDS, &unit(word))
}

/// Recognizes a row that has no numbers, and in which at least half of the cells are units.
fn units<'a>(filled: impl Iterator<Item = Cell<'a>>) -> Option<Annotation> {
    let (mut known, mut unknown, mut other) = (0, 0, None);
    for cell in filled {
        let unit = unit(cell.text.trim());
        if is_in(USUAL_UNITS, &unit) {
            known += 1;
            continue;
        }
        if is_in(OTHER_UNITS, &unit) {
            known += 1;
        } else if unit.contains(char::is_numeric) {
            return None;
        } else {
            unknown += 1;
        }
        // An unknown unit must not be skipped in silence either.
        other.get_or_insert(unit);
    }
    (known >= unknown.max(2)).then_some(Annotation::Units(other))
}

/// Returns whether a row has only text, or a labelled value, in a few cells.
fn is_note<'a>(filled: impl Iterator<Item = Cell<'a>>, width: usize) -> bool {
    let is_label = |text: &str| {
        let word = text.split([' ', ':']).next().unwrap_or_default();
        text.ends_with(':') || NOTES.split(' ').any(|note| note.eq_ignore_ascii_case(word))
    };
    let mut texts: Vec<String> = Vec::new();
    for cell in filled {
        let text = cell.text.trim();
        let letters = text.chars().filter(|sign| sign.is_alphabetic()).count();
        let is_value = text.contains(char::is_numeric) && (letters < 3 || !text.contains(' '));
        if is_value && !texts.first().is_some_and(|first| is_label(first)) {
            return false;
        }
        texts.push(text.to_string());
        if texts.len() * 2 > width.max(1) {
            return false;
        }
    }
    let Some(first) = texts.first() else { return false };
    let is_marked = first.starts_with(['*', '©']) || is_label(first);
    let words = first.split_whitespace().count();
    if texts.len() == 1 {
        // A short word may be a key, and a street address may be all that is known of a home.
        let is_heading = width >= HEADING_MIN
            && first.len() >= HEADING_MIN
            && first.chars().all(char::is_alphabetic);
        return is_marked || is_heading || words > 1 && !first.starts_with(char::is_numeric);
    }
    is_marked || words >= SENTENCE_WORDS_MIN && !first.contains(char::is_numeric)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_that_a_person_has_added_is_told_from_a_sparse_listing() {
        let kind = |row| match of(row, b',', 6) {
            None => "listing".to_string(),
            Some(Annotation::Summary(_)) => "summary".to_string(),
            Some(Annotation::Note) => "note".to_string(),
            Some(Annotation::Units(other)) => other.unwrap_or("units".to_string()),
        };
        for (row, expected) in [
            ("Total (12),,,450000,,", "summary"),
            ("Grand Total,,,450000,,", "summary"),
            ("Average list price,,,$450K,1800 sq ft,", "summary"),
            ("Max price,,,450000,,", "summary"),
            (",98103 Average,,450000,1800,3", "summary"),
            ("Kent Total,12 homes,,450000,,", "summary"),
            ("Updated:,2027-01-05,,,,", "note"),
            ("Exported,1/5/2027,,,,", "note"),
            ("Seattle,,,,,", "note"),
            ("Prices as of 1/5/2027,,,,,", "note"),
            ("Units,,,USD,sq ft,", "units"),
            (",,,(USD),m2,", "m2"),
            (",,,USD,sq yd,years", "sqyd"),
            ("A7,,,,,", "listing"),
            ("Max,12 Elm St,,450000,,", "listing"),
            ("Max Meadows,24360,,450000,,", "listing"),
            ("12 Via Max,98103,,450000,,", "listing"),
            ("abc,SF,AC,450000,,", "listing"),
            ("TOTAL 7,98103,,450000,,", "listing"),
        ] {
            assert_eq!(kind(row), expected, "{row}");
        }
    }
}
