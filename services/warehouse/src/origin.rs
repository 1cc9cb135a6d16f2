//! The columns `effective_at` and `origin`, which describe the message that caused a row.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use platbook_protocol::late::Origin;
use platbook_protocol::{TimeMs, codec};

/// The first byte of an encoded origin.
const FORMAT: u8 = 1;
/// The origin of a row with which the first snapshot of a replacing cluster contradicts the tables.
/// It is the format number 128 alone, so earlier releases read it as no origin.
pub(crate) const RESTORED: &str = "gA";
/// The format of the origin of an archived row, which has only the provider's sequence number.
const SEQUENCE_FORMAT: u8 = 129;
/// A message that claims to be older than three years has a wrong send time, such as a number of
/// seconds. Believing it would create statistics for every day since 1970.
const DELAY_MS_MAX: u64 = 1_096 * 24 * 60 * 60 * 1_000;

/// Returns the time at which a message enters the history.
pub(crate) fn effective_at(sent: TimeMs, arrived: TimeMs) -> TimeMs {
    if arrived.0.saturating_sub(sent.0) > DELAY_MS_MAX { arrived } else { sent.min(arrived) }
}

pub(crate) fn encode(origin: Origin) -> String {
    STANDARD_NO_PAD.encode(codec::encode(&(FORMAT, origin)))
}

/// Returns `None` for an unknown format. The row then keeps its place in the history.
pub(crate) fn decode(text: &str) -> Option<Origin> {
    let (format, origin): (u8, Origin) = codec::decode(&STANDARD_NO_PAD.decode(text).ok()?).ok()?;
    (format == FORMAT).then_some(origin)
}

pub(crate) fn encode_sequence(sequence: u64) -> String {
    STANDARD_NO_PAD.encode(codec::encode(&(SEQUENCE_FORMAT, sequence)))
}

pub(crate) fn decode_sequence(text: &str) -> Option<u64> {
    let (format, sequence): (u8, u64) = codec::decode(&STANDARD_NO_PAD.decode(text).ok()?).ok()?;
    (format == SEQUENCE_FORMAT).then_some(sequence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_of_a_restored_row_is_stable_and_names_no_message() {
        assert_eq!((RESTORED, decode(RESTORED)), (&*STANDARD_NO_PAD.encode([128]), None));
    }

    #[test]
    fn the_origin_of_an_archived_row_is_stable_and_names_no_message() {
        let text = STANDARD_NO_PAD.encode([1, 129, 7]);
        assert_eq!(encode_sequence(7), text);
        assert_eq!((decode_sequence(&text), decode(&text)), (Some(7), None));
        assert_eq!(decode_sequence(RESTORED), None);
        let stored = include_str!("../tests/stored/origin-129.txt");
        assert_eq!(decode_sequence(stored.trim_end()), Some(1));
    }

    #[test]
    fn a_send_time_in_the_future_or_in_1970_is_replaced_by_the_arrival() {
        let now = 1_800_000_000_000;
        for (sent, expected) in [(now - 5, now - 5), (now + 5, now), (now / 1_000, now)] {
            assert_eq!(effective_at(TimeMs(sent), TimeMs(now)), TimeMs(expected));
        }
    }
}
