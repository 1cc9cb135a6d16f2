//! Limits the events between two resume tokens.
//!
//! A member of a consumer group holds all of these events in memory as one batch, so they are
//! limited by their decompressed size as well as by their number.

use platbook_protocol::frame::FrameHead;

/// Maximum number of events between tokens.
const EVENTS_MAX: usize = 1_000;
/// The decompressed size of listings after which a token is due.
const BYTES_MAX: usize = 16 << 20;

/// The events since the last token.
#[derive(Debug, Default)]
pub(super) struct Interval {
    events: usize,
    bytes: usize,
}

impl Interval {
    /// Counts an event. `frame` is its compressed listing, or empty if it has none.
    pub(super) fn add(&mut self, frame: &[u8]) {
        self.events += 1;
        self.bytes += FrameHead::raw_bytes_of(frame);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.events == 0
    }

    /// Returns whether a token is due.
    pub(super) fn is_full(&self) -> bool {
        self.events >= EVENTS_MAX || self.bytes >= BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::frame::Compressor;

    use super::*;

    #[test]
    fn a_token_is_due_after_many_events_or_a_few_large_listings() {
        let large = Compressor::try_new(None).unwrap().compress(&vec![b' '; 1 << 20]).unwrap();
        for (frame, events) in [(&[][..], EVENTS_MAX), (&large, 16)] {
            let mut interval = Interval::default();
            while !interval.is_full() {
                interval.add(frame);
            }
            assert_eq!(interval.events, events);
        }
    }
}
