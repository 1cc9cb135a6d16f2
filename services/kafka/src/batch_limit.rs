//! Keeps batches within the topic's `max.message.bytes`.
//!
//! Despite its name, that setting limits the compressed batch of a partition, and librdkafka does
//! not split a refused one. The limit is learned from refusals, because reading it needs another
//! permission and it can be lowered at any time.

use std::collections::HashMap;

use crate::message::Message;

/// The default `batch.size` of librdkafka.
const LIBRARY_BATCH_BYTES: usize = 1_000_000;

/// The uncompressed bytes that a partition may receive at once. There is no limit at first.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BatchLimit(Option<usize>);

impl BatchLimit {
    /// Halves the limit after the refusal of a batch that had a value of `bytes`, and returns it.
    /// Returns `None` if that message was sent alone, and so is itself too large.
    pub(crate) fn reduce(&mut self, bytes: usize) -> Option<usize> {
        let limit = self.0.unwrap_or(LIBRARY_BATCH_BYTES);
        if bytes >= limit {
            return None;
        }
        self.0 = Some(limit / 2);
        self.0
    }

    /// Returns how many of the first messages can be sent together, which is at least one.
    pub(crate) fn fitting(
        self,
        messages: &[Message],
        partition_of: impl Fn(&[u8]) -> i32,
    ) -> usize {
        let Some(limit) = self.0 else { return messages.len() };
        let mut batches: HashMap<i32, usize> = HashMap::new();
        let overflows = |message: &Message| {
            let bytes = batches.entry(partition_of(&message.key)).or_default();
            let is_first = *bytes == 0;
            *bytes += message.key.len() + message.value.as_ref().map_or(0, Vec::len);
            *bytes > limit && !is_first
        };
        messages.iter().position(overflows).unwrap_or(messages.len())
    }
}
