//! The share of the router's request memory that one bulk request uses.
//!
//! A batch is charged for its records after decompression and conversion to JSON, or for the text
//! that they were cut from if that is larger, because they share its buffers.
//!
//! Requests must not wait for each other while they hold memory that only their own progress would
//! release. An uncompressed request therefore starts its batch before it waits, and keeps only its
//! incomplete record. A compressed one cannot give up its decoder, so it waits only once, holding
//! nothing, for a workspace that suffices to finish the request. If no further memory is free, it
//! collects its batches in the workspace and writes them one at a time. Every wait has a timeout.

use platbook_input::Input;
use platbook_parser::MESSAGE_BYTES_MAX;

use super::body::{Reservation, out_of_memory};
use crate::problem::ApiError;
use crate::write::prepare::Record;

/// The most text that the parser buffers for one record, including spare capacity.
const PARSER_BYTES: usize = 2 * MESSAGE_BYTES_MAX;
/// The part of a workspace that holds a batch.
const SPARE_BYTES: usize = MESSAGE_BYTES_MAX;
/// Bookkeeping up to this size does not fail a request when no memory is free. It is no larger than
/// the buffer of the request's connection.
const SLACK_BYTES: usize = 64 << 10;
/// The uncharged part of a table's header, about 1,500 columns, so that an ordinary table waits for
/// memory instead of failing immediately.
const HEADER_FREE_BYTES: usize = 192 << 10;

/// The memory of one or more records.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    text_bytes: usize,
    record_bytes: usize,
}

impl Size {
    fn plus(self, other: Size) -> Size {
        Size {
            text_bytes: self.text_bytes + other.text_bytes,
            record_bytes: self.record_bytes + other.record_bytes,
        }
    }

    fn bytes(self) -> usize {
        self.text_bytes.max(self.record_bytes)
    }
}

/// The reservations of a bulk request, except those of the batches that it has started.
pub(super) struct BulkMemory {
    /// For the batch that is being collected, and for input that has not been parsed yet.
    batch: Reservation,
    batch_size: Size,
    /// For the decoder, the parser and a small batch. Empty unless the input is compressed.
    workspace: Reservation,
    /// For the header of a table.
    header: Reservation,
    /// [`Input::text_bytes`] at the previous record.
    text_bytes: u64,
    /// The size of the whole budget.
    budget_bytes: usize,
}

impl BulkMemory {
    /// Starts with the reservation `empty` from a budget of `budget_bytes`.
    pub(super) fn new(mut empty: Reservation, budget_bytes: usize) -> BulkMemory {
        BulkMemory {
            workspace: empty.split(0),
            header: empty.split(0),
            batch: empty,
            batch_size: Size::default(),
            text_bytes: 0,
            budget_bytes,
        }
    }

    /// Accounts for a chunk that was just pushed to `input`. Returns `false` if the caller must
    /// start its batch and then call [`BulkMemory::add_chunk`].
    pub(super) fn try_add_chunk(&mut self, input: &Input, bytes: usize) -> bool {
        if input.decoder_bytes_max() > 0 {
            // A compressed chunk is consumed before the next one is read.
            return self.has_workspace();
        }
        self.batch.try_grow_to(self.batch.bytes() + bytes)
    }

    /// Like [`BulkMemory::try_add_chunk`], but waits for the memory.
    pub(super) async fn add_chunk(&mut self, input: &Input, bytes: usize) -> Result<(), ApiError> {
        let decoder_bytes = input.decoder_bytes_max();
        if decoder_bytes == 0 {
            return self.batch.grow_to(self.batch.bytes() + bytes).await;
        }
        // The magic bytes may have arrived in several chunks.
        drop(self.batch.split(usize::MAX));
        // A very small budget admits one compressed request at a time, and leaves a quarter for the
        // incomplete records of other requests.
        let bytes_max = (self.budget_bytes / 4 * 3).max(1);
        self.workspace.grow_to((decoder_bytes + PARSER_BYTES + SPARE_BYTES).min(bytes_max)).await
    }

    /// Returns the size of the record that `input` has just returned.
    pub(super) fn measure(&mut self, input: &Input, record: &Record) -> Size {
        let previous = std::mem::replace(&mut self.text_bytes, input.text_bytes());
        // Any more text was discarded, such as blank lines or an oversized record.
        let text_bytes = (self.text_bytes - previous).min(PARSER_BYTES as u64) as usize;
        let content_bytes = match &record.1 {
            Ok(json) => json.len(),
            Err(error) => error.detail().len(),
        };
        Size { text_bytes, record_bytes: size_of::<Record>() + content_bytes }
    }

    /// Adds a record to the batch. Returns `false` if the caller must start its batch and then call
    /// [`BulkMemory::add_record`].
    pub(super) fn try_add_record(&mut self, record: Size) -> bool {
        let size = self.batch_size.plus(record);
        let fits = self.batch.try_grow_to(size.bytes())
            || (self.has_workspace() && size.bytes() <= self.batch.bytes() + SPARE_BYTES);
        if fits {
            self.batch_size = size;
        }
        fits
    }

    /// Adds the first record of a batch, which always fits into a workspace.
    pub(super) async fn add_record(&mut self, record: Size) -> Result<(), ApiError> {
        self.batch_size = self.batch_size.plus(record);
        if self.batch.try_grow_to(self.batch_size.bytes()) || self.has_workspace() {
            return Ok(());
        }
        self.batch.grow_to(self.batch_size.bytes()).await
    }

    /// Returns whether the batch occupies the workspace, so that it must be written completely
    /// before the request continues.
    pub(super) fn is_batch_in_workspace(&self) -> bool {
        self.batch_size.bytes() > self.batch.bytes()
    }

    /// Returns the reservation of the batch, and begins an empty one.
    pub(super) fn take_batch(&mut self) -> Reservation {
        let bytes = std::mem::take(&mut self.batch_size).bytes();
        // Only the incomplete record remains in the parser.
        self.batch.split(bytes.max(self.batch.bytes().saturating_sub(MESSAGE_BYTES_MAX)))
    }

    /// Accounts for the header of a table, which takes far more memory than its text.
    pub(super) fn reserve_header(&mut self, input: &Input) -> Result<(), ApiError> {
        reserve_bookkeeping(
            &mut self.header,
            input.header_bytes().saturating_sub(HEADER_FREE_BYTES),
        )
    }

    fn has_workspace(&self) -> bool {
        self.workspace.bytes() > 0
    }
}

/// Grows a reservation that lasts as long as its request, and therefore must not be waited for.
pub(super) fn reserve_bookkeeping(held: &mut Reservation, bytes: usize) -> Result<(), ApiError> {
    let fits = held.try_grow_to(bytes) || bytes <= held.bytes() + SLACK_BYTES;
    if fits { Ok(()) } else { Err(out_of_memory()) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use platbook_input::Options;
    use tokio::sync::Semaphore;

    use super::*;

    const BUDGET_BYTES: usize = 32 << 20;

    /// Starts a request whose body is one chunk.
    async fn start(budget: &Arc<Semaphore>, body: Vec<u8>) -> (BulkMemory, Input) {
        let mut memory = BulkMemory::new(Reservation::of(budget, Duration::ZERO), BUDGET_BYTES);
        let (mut input, bytes) = (Input::new(Options::default()), body.len());
        input.push(body.into());
        input.end();
        memory.add_chunk(&input, bytes).await.unwrap();
        (memory, input)
    }

    /// Adds records until one does not fit, and returns how many did.
    fn collect(memory: &mut BulkMemory, input: &mut Input) -> usize {
        let records = std::iter::from_fn(|| {
            let record = (1, Ok(input.next().unwrap()?.content.unwrap()));
            Some(memory.measure(input, &record))
        });
        let sizes: Vec<Size> = records.collect();
        sizes.into_iter().take_while(|size| memory.try_add_record(*size)).count()
    }

    /// Returns 30 compressed lines of about 100,000 bytes.
    fn compressed(line: &str) -> Vec<u8> {
        zstd::encode_all(line.repeat(30).as_bytes(), 1).unwrap()
    }

    fn large_line() -> String {
        format!("{{\"ListingKey\":\"{}\"}}\n", "x".repeat(100_000))
    }

    #[tokio::test]
    async fn a_batch_is_charged_for_its_records_or_for_the_text_that_they_keep() {
        let sparse = format!("{{\"ListingKey\":\"a\"}}\n{}\n", " ".repeat(100_000));
        let table = format!("ListingKey,{}\n{}", "x".repeat(100_000), "a,b\n".repeat(30));
        for body in [compressed(&large_line()), compressed(&sparse), table.into_bytes()] {
            let budget = Arc::new(Semaphore::new(BUDGET_BYTES));
            let (mut memory, mut input) = start(&budget, body).await;
            assert_eq!(collect(&mut memory, &mut input), 30);
            assert!(!memory.is_batch_in_workspace());
            let bytes = memory.take_batch().bytes();
            assert!((2_900_000..3_100_000).contains(&bytes), "{bytes}");
        }
    }

    #[tokio::test]
    async fn a_compressed_request_continues_in_its_workspace_when_no_memory_is_free() {
        let budget = Arc::new(Semaphore::new(BUDGET_BYTES));
        let (mut memory, mut input) = start(&budget, compressed(&large_line())).await;
        let _others = budget.try_acquire_many(budget.available_permits() as u32).unwrap();
        assert!(memory.try_add_chunk(&input, 1_000));
        assert_eq!(collect(&mut memory, &mut input), SPARE_BYTES / 100_000);
        assert!(memory.is_batch_in_workspace());
        drop(memory.take_batch());
        memory.add_record(Size { text_bytes: PARSER_BYTES, record_bytes: 1 }).await.unwrap();
    }

    #[tokio::test]
    async fn the_header_of_a_table_is_charged_for_its_columns() {
        let budget = Arc::new(Semaphore::new(1 << 20));
        let table = format!("ListingKey{}Last\na,b\n", ",".repeat(50_000));
        let (mut memory, mut input) = start(&budget, table.into_bytes()).await;
        input.next().unwrap();
        assert!(memory.reserve_header(&input).is_err());
    }
}
