//! Finds the header of a table that has no known ID column: the first full row of names.

use std::borrow::Cow;

use super::header::{HEAD_BYTES_MAX, HEAD_LINES_MAX, Header, Opening, SEPARATORS};
use super::row::{RowEnd, Step, cells};
use crate::error::ShapeError;
use crate::foreign;

/// Returns `None` if the text is not such a table. `is_whole` is true if the input has ended.
pub(super) fn open(text: &[u8], is_whole: bool) -> Result<Option<Opening>, ShapeError> {
    if !is_whole && text.len() <= HEAD_BYTES_MAX {
        return Ok(Some(Opening::Unknown));
    }
    let text = &text[..text.len().min(HEAD_BYTES_MAX)];
    if foreign::name(text).is_some() {
        return Ok(None);
    }
    // The real separator occurs in most rows, whereas another may be frequent in a few remarks.
    let candidates =
        SEPARATORS.into_iter().rev().map(|separator| (separator, rows(text, separator)));
    let mut best: Option<(Header, usize)> = None;
    for (separator, (rows, ends)) in candidates {
        if let Some((header, at)) = keyless_header(&rows, separator)?
            && best.as_ref().is_none_or(|(best, end)| is_better((&header, ends[at]), (best, *end)))
        {
            best = Some((header, ends[at]));
        }
    }
    if best.iter().flat_map(|(header, _)| &header.columns).any(|one| one.name.contains('\u{fffd}'))
    {
        return Err(foreign::HEADER_NOT_UTF_8);
    }
    Ok(best.map(|(header, end)| Opening::Table(header, end)))
}

/// Compares two headers with their offsets. A data row can look like a header under the wrong
/// separator, so the earlier one wins unless it is as narrow as a title.
fn is_better(new: (&Header, usize), old: (&Header, usize)) -> bool {
    let rank = |(header, end): (&Header, usize)| {
        (header.columns.len().min(4), std::cmp::Reverse(end), header.columns.len())
    };
    rank(new) > rank(old)
}

/// Returns the first rows and the offset at which each ends.
fn rows(text: &[u8], separator: u8) -> (Vec<Cow<'_, str>>, Vec<usize>) {
    let mut start = 0;
    let next = || {
        let rest = text.get(start..).filter(|rest| !rest.is_empty())?;
        let length = match RowEnd::new(separator).advance(rest) {
            Step::End(at) => at + 1,
            Step::More | Step::Broken(_) => {
                memchr::memchr(b'\n', rest).map_or(rest.len(), |at| at + 1)
            }
        };
        start += length;
        Some((String::from_utf8_lossy(&rest[..length]), start))
    };
    std::iter::from_fn(next).take(HEAD_LINES_MAX).unzip()
}

/// Returns the header among the first rows of a table, and its index.
pub(crate) fn keyless_header(
    rows: &[impl AsRef<str>],
    separator: u8,
) -> Result<Option<(Header, usize)>, ShapeError> {
    let row = |at: usize| rows[at].as_ref().trim_end_matches('\n');
    let filled = |at| cells(row(at), separator).filter(|cell| !cell.text.trim().is_empty());
    let counts: Vec<usize> = (0..rows.len()).map(|at| filled(at).count()).collect();
    let widest = counts.iter().copied().max().unwrap_or(0);
    // A title or a row of group labels above the header fills few cells.
    let Some(at) = counts.iter().position(|count| *count >= 2 && count * 3 >= widest * 2) else {
        return Ok(None);
    };
    let is_value =
        |text: &str| text.contains(char::is_numeric) && !text.contains(char::is_alphabetic);
    // Taking a data row for the header would lose it. Single columns can be named after a year.
    if filled(at).filter(|cell| is_value(&cell.text)).count() * 10 > counts[at] {
        return Ok(None);
    }
    Ok(Header::parse(row(at), separator, "")?.map(|header| (header, at)))
}
