//! Finds row boundaries in delimited text and splits rows into cells.

use std::borrow::Cow;

/// The result of scanning a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The row continues in the next chunk.
    More,
    /// The row ends with the line feed at this offset.
    End(usize),
    /// Something other than a separator follows a closing quote here.
    Broken(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// At the beginning of a cell.
    Start,
    Plain,
    /// After the opening quote.
    Opened,
    /// After two quotes at the beginning, which are an empty cell unless text follows.
    Empty,
    /// In a cell such as `""Active""`, which cannot span lines.
    Doubled,
    /// Between the two closing quotes of such a cell.
    DoubledQuote,
    Quoted,
    /// After a quote in a quoted cell, which either closes the cell or starts an escaped quote.
    Quote,
    /// After the closing quote.
    Closed,
}

/// The row scanner's state, which is carried across chunks.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowEnd {
    separator: u8,
    state: State,
}

impl RowEnd {
    pub(super) fn new(separator: u8) -> RowEnd {
        RowEnd { separator, state: State::Start }
    }

    /// Scans the next chunk.
    pub(super) fn advance(&mut self, piece: &[u8]) -> Step {
        let mut at = 0;
        if self.state == State::Start {
            // Most rows have no quote.
            let feed = memchr::memchr2(b'\n', b'"', piece);
            if let Some(feed) = feed.filter(|&feed| piece[feed] == b'\n') {
                return Step::End(feed);
            }
        }
        while at < piece.len() {
            let byte = piece[at];
            self.state = match self.state {
                State::Quoted => match memchr::memchr(b'"', &piece[at..]) {
                    Some(quote) => {
                        at += quote;
                        State::Quote
                    }
                    None => return Step::More,
                },
                State::Opened if byte == b'"' => State::Empty,
                State::Opened => State::Quoted,
                State::Quote | State::Empty if byte == b'"' => State::Quoted,
                State::Doubled if byte == b'"' => State::DoubledQuote,
                State::Doubled if byte != b'\n' => State::Doubled,
                State::DoubledQuote if byte == b'"' => State::Closed,
                State::Doubled | State::DoubledQuote => return Step::Broken(at),
                State::Plain => {
                    match memchr::memchr2(self.separator, b'\n', &piece[at..]) {
                        Some(end) => at += end,
                        None => return Step::More,
                    }
                    if piece[at] == b'\n' {
                        return Step::End(at);
                    }
                    State::Start
                }
                _ if byte == b'\n' => return Step::End(at),
                _ if byte == self.separator => State::Start,
                State::Start if byte == b'"' => State::Opened,
                State::Start if byte == b' ' => State::Start,
                State::Start => State::Plain,
                State::Quote | State::Empty | State::Closed
                    if matches!(byte, b' ' | b'\r' | b'\t') =>
                {
                    State::Closed
                }
                State::Empty => State::Doubled,
                State::Quote | State::Closed => return Step::Broken(at),
            };
            at += 1;
        }
        Step::More
    }

    /// Whether a quote is open, so that the text cannot end here.
    pub(super) fn is_quoted(&self) -> bool {
        matches!(self.state, State::Opened | State::Quoted | State::Doubled | State::DoubledQuote)
    }
}

/// One cell of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cell<'a> {
    /// The content without its quotes. An unquoted cell is trimmed.
    pub(super) text: Cow<'a, str>,
    /// Whether an unquoted cell contains a quote.
    pub(super) has_stray_quote: bool,
}

/// The cells of a whole row without its line feed.
pub(super) fn cells(row: &str, separator: u8) -> impl Iterator<Item = Cell<'_>> {
    let mut rest = Some(row.strip_suffix('\r').unwrap_or(row));
    let mut has_doubled = false;
    std::iter::from_fn(move || {
        let text = rest.take()?;
        let inside = text.trim_start_matches(' ').strip_prefix('"');
        let (cell, behind) = match inside {
            Some(inside) => {
                let doubled = doubled(inside, separator, has_doubled);
                has_doubled |= doubled.is_some();
                doubled.unwrap_or_else(|| quoted(inside))
            }
            None => {
                let end = memchr::memchr(separator, text.as_bytes()).unwrap_or(text.len());
                let (cell, behind) = text.split_at(end);
                let has_stray_quote = cell.contains('"');
                (Cell { text: trim(cell).into(), has_stray_quote }, behind)
            }
        };
        rest = memchr::memchr(separator, behind.as_bytes()).map(|at| &behind[at + 1..]);
        Some(cell)
    })
}

/// `text` without white space around it; most cells have none.
#[inline]
pub(super) fn trim(text: &str) -> &str {
    let is_bare = |byte: Option<&u8>| byte.is_none_or(u8::is_ascii_graphic);
    match is_bare(text.as_bytes().first()) && is_bare(text.as_bytes().last()) {
        true => text,
        false => text.trim(),
    }
}

/// Like [`quoted`], for a cell such as `""Active""`. Four quotes are an escaped quote, unless an
/// earlier cell of the row `has_doubled` quotes.
fn doubled(inside: &str, separator: u8, has_doubled: bool) -> Option<(Cell<'_>, &str)> {
    let inside = inside.strip_prefix('"')?;
    let is_doubled = match inside.as_bytes() {
        [b'"', b'"', rest @ ..] => {
            has_doubled && rest.first().is_none_or(|next| *next == separator)
        }
        [] | [b'"' | b' ' | b'\r' | b'\t', ..] => false,
        [first, ..] => *first != separator,
    };
    let (text, behind) = is_doubled.then_some(inside)?.split_once("\"\"")?;
    Some((Cell { text: text.into(), has_stray_quote: false }, behind))
}

/// Removes the quotes that remain in a cell which was written as `"""Active"""`.
pub(super) fn unquoted(text: &str) -> &str {
    let inside = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inside.filter(|inside| !inside.contains('"')).unwrap_or(text)
}

/// Returns the row inside a row of one cell. A spreadsheet that expects another separator saves
/// each line that way, with its quotes doubled.
pub(super) fn enclosed_row(row: &str, separator: u8, columns: usize) -> Option<Cow<'_, str>> {
    let (Cell { text, .. }, behind) = quoted(row.strip_prefix('"')?);
    let mut end = RowEnd::new(separator);
    let is_row = columns > 1
        && behind.trim().is_empty()
        && end.advance(text.as_bytes()) == Step::More
        && !end.is_quoted()
        && cells(&text, separator).count() == columns;
    is_row.then_some(text)
}

/// Parses a cell after its opening quote, and returns it with the text after the closing quote.
fn quoted(inside: &str) -> (Cell<'_>, &str) {
    let mut text = Cow::Borrowed("");
    let mut rest = inside;
    loop {
        let end = memchr::memchr(b'"', rest.as_bytes()).unwrap_or(rest.len());
        let (part, behind) = rest.split_at(end);
        match &mut text {
            Cow::Borrowed("") => text = Cow::Borrowed(part),
            text => text.to_mut().push_str(part),
        }
        match behind.strip_prefix("\"\"") {
            Some(behind) => {
                text.to_mut().push('"');
                rest = behind;
            }
            None => {
                let behind = behind.strip_prefix('"').unwrap_or(behind);
                return (Cell { text, has_stray_quote: false }, behind);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(row: &str, separator: u8) -> Vec<String> {
        cells(row, separator).map(|cell| cell.text.into_owned()).collect()
    }

    #[test]
    fn cells_are_unquoted_and_otherwise_unchanged() {
        let cases: [(&str, &[&str]); 9] = [
            ("a,b", &["a", "b"]),
            ("a, b ,", &["a", "b", ""]),
            ("\"a,b\",c\r", &["a,b", "c"]),
            ("\"a \"\"b\"\"\",\"\"", &["a \"b\"", ""]),
            ("\"\"\"\",x", &["\"", "x"]),
            ("a, \"b, c\" ,d", &["a", "b, c", "d"]),
            ("6\" pipe,=\"02139\"", &["6\" pipe", "=\"02139\""]),
            ("\"two\nlines\",é", &["two\nlines", "é"]),
            ("", &[""]),
        ];
        for (row, expected) in cases {
            assert_eq!(texts(row, b','), expected, "{row}");
        }
        assert_eq!(texts("a;\"b;c\"", b';'), ["a", "b;c"]);
    }

    #[test]
    fn a_row_ends_where_no_quote_is_open() {
        let cases = [
            ("a,b\nc", Step::End(3)),
            ("a,\"b\nc\"\nd", Step::End(7)),
            ("a,\"b\"\"\n\"\r\nd", Step::End(9)),
            ("6\" a,b\n", Step::End(6)),
            ("a,\"b\" c\n", Step::Broken(6)),
            ("a,\"b", Step::More),
        ];
        for (text, expected) in cases {
            assert_eq!(RowEnd::new(b',').advance(text.as_bytes()), expected, "{text}");
            let mut row = RowEnd::new(b',');
            let steps = text.as_bytes().chunks(1).map(|byte| row.advance(byte));
            let found = steps.enumerate().find(|(_, step)| *step != Step::More);
            let found = found.map_or(Step::More, |(at, step)| match step {
                Step::End(_) => Step::End(at),
                Step::Broken(_) => Step::Broken(at),
                Step::More => Step::More,
            });
            assert_eq!(found, expected, "{text} byte by byte");
        }
    }
}
