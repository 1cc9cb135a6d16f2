//! Recognizes the rows that a person adds to a sheet, and that describe no listing.

use super::columns::normalise;
use super::row::cells;

const SUMMARIES: &str = "\
    total totals grandtotal subtotal sum count average averages avg mean median min minimum max \
    maximum";
/// The units that are assumed anyway, and descriptions of formats.
const USUAL_UNITS: &str = "\
    $ usd us$ dollars sqft sf ft2 ft² squarefeet $/sqft $/sf % # count number text id date days \
    year years y/n mm/dd/yyyy yyyy-mm-dd yyyy deg degrees";
const OTHER_UNITS: &str =
    "m2 m² sqm acres ac ha hectares $000 $000s $k thousands $/mo $/month $/yr $/year dd/mm/yyyy";
/// The words with which a remark about the sheet begins.
const NOTES: &str = "note notes nb n.b. source sources disclaimer comment comments legend";
/// A first cell with this many words is a sentence.
const SENTENCE_WORDS_MIN: usize = 4;
/// A longer cell is neither a label nor a unit.
const LABEL_BYTES_MAX: usize = 24;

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
    figures(row, separator).or_else(|| is_note(row, separator, width).then_some(Annotation::Note))
}

/// Returns whether a row has only text, in a few cells. Nearly every listing has a key or a number
/// in one of its first cells.
fn is_note(row: &str, separator: u8, width: usize) -> bool {
    let mut texts = Vec::new();
    for cell in cells(row, separator) {
        let text = cell.text.trim();
        let letters = text.chars().filter(|sign| sign.is_alphabetic()).count();
        let is_value = text.contains(char::is_numeric) && (letters < 3 || !text.contains(' '));
        if is_value {
            return false;
        }
        texts.extend((!text.is_empty()).then(|| text.to_string()));
        if texts.len() * 2 > width.max(1) {
            return false;
        }
    }
    let Some(first) = texts.first() else { return false };
    let word = first.split([' ', ':']).next().unwrap_or_default().to_lowercase();
    let is_marked = first.starts_with(['*', '©']) || is_in(NOTES, &word);
    let words = first.split_whitespace().count();
    if texts.len() == 1 {
        // One word may be a key, and a street address may be all that is known of a home.
        return is_marked || words > 1 && !first.starts_with(char::is_numeric);
    }
    is_marked || words >= SENTENCE_WORDS_MIN && !first.contains(char::is_numeric)
}

/// Recognizes summaries and units. Nearly every listing is told apart by its first cell.
fn figures(row: &str, separator: u8) -> Option<Annotation> {
    let mut filled = cells(row, separator).filter(|cell| !cell.text.trim().is_empty());
    let first = filled.next()?;
    let label = first.text.trim();
    // Digits end a label such as `Total (12)`, or are part of a unit such as `m2`.
    let is_id = label.bytes().filter(u8::is_ascii_digit).count() > 3;
    if label.len() > LABEL_BYTES_MAX || is_id {
        return None;
    }
    let mut rest = filled.map(|cell| cell.text.trim().to_string()).peekable();
    let word = normalise(label.split([':', '(']).next().unwrap_or_default());
    let is_unit = |unit: &str| is_in(USUAL_UNITS, unit) || is_in(OTHER_UNITS, unit);
    if is_unit(&unit(label)) && rest.peek().is_some_and(|cell| is_unit(&unit(cell))) {
        let units: Vec<_> = [unit(label)].into_iter().chain(rest.map(|cell| unit(&cell))).collect();
        let other = units.iter().find(|unit| is_in(OTHER_UNITS, unit)).cloned();
        return units.iter().all(|unit| is_unit(unit)).then_some(Annotation::Units(other));
    }
    // A town can be called Max, but its homes have an address, a status or a type.
    let is_summary = is_in(SUMMARIES, &word)
        && cells(row, separator).any(|cell| cell.text.trim().is_empty())
        && rest.all(|cell| !cell.contains(char::is_alphabetic));
    is_summary.then(|| Annotation::Summary(label.to_string()))
}
