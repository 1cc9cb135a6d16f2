//! Backup file names, which carry all the metadata needed to select files for a restore.
//!
//! The format is `SERIES/NUMBER-WRITER-TIME-LINES-KIND.ndjson.zst`, for example
//! `00000001/00000007-1797490000211-1797490048537-512-c.ndjson.zst`. A *series* is a snapshot of
//! all listings followed by every change.

use std::fmt;
use std::str::FromStr;

use platbook_protocol::TimeMs;

const END: &str = ".ndjson.zst";

/// The content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A part of a snapshot that continues in the next file.
    State,
    /// The final part of a snapshot, possibly followed by changes.
    Whole,
    /// Changes.
    Changes,
    /// Current rows that replace changes the store no longer retained.
    Gap,
}

/// The name of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    /// The series number, starting at 1.
    pub(crate) series: u32,
    /// The position within the series, starting at 1.
    pub(crate) number: u32,
    /// The number of the writing process. Newer processes have higher numbers.
    pub(crate) writer: u64,
    /// The series up to this file contains every change acknowledged before this time. It is 0
    /// while the snapshot is incomplete.
    pub(crate) at: TimeMs,
    /// The number of rows, excluding ordering records and the trailer.
    pub(crate) lines: u64,
    /// The content of the file.
    pub(crate) kind: Kind,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Name { series, number, writer, at, lines, kind } = self;
        let kind = match kind {
            Kind::State => 's',
            Kind::Whole => 'w',
            Kind::Changes => 'c',
            Kind::Gap => 'g',
        };
        write!(f, "{series:08}/{number:08}-{writer}-{at}-{lines}-{kind}{END}")
    }
}

/// The string is not a valid backup file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InvalidName;

impl FromStr for Name {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Name, InvalidName> {
        let (series, rest) = text.split_once('/').ok_or(InvalidName)?;
        let parts: Vec<&str> = rest.strip_suffix(END).ok_or(InvalidName)?.split('-').collect();
        let [number, writer, at, lines, kind] = parts[..] else { return Err(InvalidName) };
        let kind = match kind {
            "s" => Kind::State,
            "w" => Kind::Whole,
            "c" => Kind::Changes,
            "g" => Kind::Gap,
            _ => return Err(InvalidName),
        };
        let name = Name {
            series: series.parse().map_err(|_| InvalidName)?,
            number: number.parse().map_err(|_| InvalidName)?,
            writer: writer.parse().map_err(|_| InvalidName)?,
            at: TimeMs(at.parse().map_err(|_| InvalidName)?),
            lines: lines.parse().map_err(|_| InvalidName)?,
            kind,
        };
        // Accept only the canonical form.
        (name.to_string() == text).then_some(name).ok_or(InvalidName)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_sort_in_sequence() {
        let name =
            |number, kind| Name { series: 1, number, writer: 5, at: TimeMs(7), lines: 3, kind };
        let names = [name(9, Kind::State), name(10, Kind::Whole), name(11, Kind::Gap)];
        assert_eq!(names[1].to_string(), "00000001/00000010-5-7-3-w.ndjson.zst");
        for name in names {
            assert_eq!(name.to_string().parse(), Ok(name));
        }
        assert!(names.is_sorted_by_key(ToString::to_string));
        for text in ["", "1/2-1-3-4-c.ndjson.zst", "00000001/00000002-1-3-4-x.ndjson.zst", "README"]
        {
            assert_eq!(text.parse::<Name>(), Err(InvalidName), "{text}");
        }
    }
}
