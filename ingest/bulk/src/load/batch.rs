//! The messages of one request.

use bytes::{Bytes, BytesMut};
use platbook_client::answer::Rejection;
use platbook_parser::{Listing, Order, Parsed, Parser};
use platbook_protocol::TimeMs;

use crate::input::Place;

/// Messages that are sent together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    /// One newline-terminated line per message.
    pub(crate) lines: Vec<Bytes>,
    /// The input location of each message.
    pub(crate) places: Vec<Place>,
    /// Records that are not sent, with the reason.
    pub(crate) unsent: Vec<(Place, Rejection)>,
}

/// Builds an upsert that supersedes any version modified before `at`. Returns `None` if the record
/// is not a listing.
pub(crate) fn winning(parser: &Parser, record: &[u8], at: TimeMs) -> Option<Bytes> {
    let Ok(Parsed::Upsert(listing)) = parser.message(record) else { return None };
    Some(upsert(&listing, Some(at), None))
}

/// Builds an upsert that was modified at `wins_at` or later, and sent at `sent` unless it has its
/// own send time.
pub(super) fn upsert(
    listing: &Listing<'_>,
    wins_at: Option<TimeMs>,
    sent: Option<TimeMs>,
) -> Bytes {
    let Order { modified, sequence, .. } = listing.order;
    let own = modified.or(listing.modified.map(|time| time.at));
    let modified = if wins_at.is_some() { own.max(wins_at) } else { modified };
    let fields = [
        modified.map(|time| format!("\"modified\":{time},")),
        listing.order.sent.or(sent).map(|time| format!("\"sent\":{time},")),
        sequence.map(|number| format!("\"sequence\":{number},")),
    ];
    let fields: String = fields.into_iter().flatten().collect();
    let head = format!("{{\"op\":\"upsert\",{fields}\"listing\":");
    [head.as_bytes(), &listing.body, b"}"].concat().into()
}

pub(super) fn rejection(code: &str, detail: String) -> Rejection {
    Rejection { line: 0, code: code.to_string(), detail }
}

impl Batch {
    /// Appends a message, which must not contain a line feed.
    pub(crate) fn push(&mut self, place: Place, message: &[u8]) {
        let mut line = BytesMut::with_capacity(message.len() + 1);
        line.extend_from_slice(message);
        line.extend_from_slice(b"\n");
        self.lines.push(line.freeze());
        self.places.push(place);
    }

    /// Returns the number of records, including those rejected locally.
    pub(super) fn count(&self) -> usize {
        self.lines.len() + self.unsent.len()
    }

    /// Concatenates the messages into a request body.
    pub(super) fn body(&self) -> Bytes {
        let mut body = BytesMut::with_capacity(self.lines.iter().map(Bytes::len).sum());
        self.lines.iter().for_each(|line| body.extend_from_slice(line));
        body.freeze()
    }

    /// Returns a batch with only the given lines, numbered from 1.
    pub(super) fn only(&self, numbers: &[u64]) -> Batch {
        let chosen = || numbers.iter().filter_map(|number| usize::try_from(*number).ok());
        let index = |number: usize| number.checked_sub(1);
        let lines = chosen().filter_map(|n| self.lines.get(index(n)?).cloned()).collect();
        let places = chosen().filter_map(|n| self.places.get(index(n)?).copied()).collect();
        Batch { lines, places, unsent: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selected_lines_keep_their_locations() {
        let mut batch = Batch::default();
        for (place, line) in [((0, 4), "a"), ((0, 6), "b"), ((1, 1), "c")] {
            batch.push(place, line.as_bytes());
        }
        let chosen = batch.only(&[3, 1, 9, 0]);
        assert_eq!(chosen.places, [(1, 1), (0, 4)]);
        assert_eq!(chosen.body(), "c\na\n");
    }

    #[test]
    fn copy_wins_raises_the_modification_time_to_the_load_time() {
        let parser = Parser::default();
        let message = |record: &str| winning(&parser, record.as_bytes(), TimeMs(1 << 41));
        let old = r#"{"ListingKey":"a","ListPrice":1,"ModificationTimestamp":"2024-05-06"}"#;
        let expected = format!(r#"{{"op":"upsert","modified":{},"listing":{old}}}"#, 1_u64 << 41);
        assert_eq!(message(old).unwrap(), expected);
        let later = r#"{"ListingKey":"a","ListPrice":1,"ModificationTimestamp":"2224-05-06Z"}"#;
        assert!(
            message(&later.replace('Z', "T00:00Z"))
                .unwrap()
                .starts_with(b"{\"op\":\"upsert\",\"modified\":8")
        );
        assert_eq!(message(r#"{"op":"delete","id":"a"}"#), None);
    }
}
