//! Parses, minifies and compresses messages, which is the CPU-bound part of a write. Small inputs
//! are processed inline and larger ones on the CPU pool.

use std::borrow::Cow;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use platbook_parser::forward::{ListingDigest, QueueOrder};
use platbook_parser::{
    Clocks, Listing, ListingError, Order, Parsed, Parser, Prepared, PreparedBody, Warning,
    WarningKind, Zone,
};
use platbook_protocol::frame::{Compressor, Dictionary};
use platbook_protocol::history::calls::DictionaryName;
use platbook_protocol::problem::Code;
use platbook_protocol::register::{Message, Upsert};
use platbook_protocol::vetting::sketch::Sketch;
use platbook_protocol::{ListingId, Revision, TimeMs};
use platbook_server::blocking::{CpuPool, WorkLost};
use platbook_server::panics::catch_panic;

use super::trainer::Trainer;
use crate::config::Ordering;
use crate::dictionaries::Dictionaries;
use crate::metrics::WarningCounts;
use crate::problem::ApiError;
use crate::read_priority::ReadPriority;
use crate::withheld::Withheld;

/// Inputs up to this size are prepared inline, because a thread handoff would cost more.
const INLINE_BYTES_MAX: usize = 32 << 10;
/// Target input size of one job on the CPU pool.
const CHUNK_BYTES: usize = 256 << 10;

/// Prepares messages for writing. Shared by all requests and cheap to clone.
#[derive(Clone)]
pub(crate) struct Preparer {
    worker: Arc<Worker>,
    dictionaries: Arc<Dictionaries>,
    /// Writes have a pool of their own, so that reads never queue behind them.
    cpu: CpuPool,
    priority: ReadPriority,
}

struct Worker {
    parser: Parser,
    trainer: Arc<Trainer>,
    /// A pool of idle compressors. Those with an outdated dictionary are dropped when next taken.
    compressors: Mutex<Vec<(Option<DictionaryName>, Compressor)>>,
    rules: Rules,
}

/// Settings for interpreting and validating messages.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    /// How messages are ordered.
    pub(crate) ordering: Ordering,
    /// The time zone for timestamps without an offset, unless the request specifies one.
    pub(crate) time_zone: Option<Zone>,
    /// How far `sent` may be ahead of the cluster time.
    pub(crate) sent_ahead_ms_max: u64,
    /// Counters for values that could not be interpreted.
    pub(crate) doubts: Arc<WarningCounts>,
    /// The count of listings that an unclear display flag withholds.
    pub(crate) withheld: Arc<Withheld>,
}

/// A record number with the record's JSON message or its read error.
pub(crate) type Record = (u64, Result<Bytes, ApiError>);

/// A message before it is prepared.
#[derive(Debug)]
pub(crate) enum Source {
    /// A JSON message, or its read error.
    Record(Result<Bytes, ApiError>),
    /// A body as the queue delivered it.
    Body(QueueOrder, Bytes),
    /// An upsert without its listing.
    Digest(QueueOrder, ListingDigest),
}

impl Source {
    /// Returns the number of bytes that must be parsed.
    fn bytes(&self) -> usize {
        match self {
            Source::Record(Ok(bytes)) | Source::Body(_, bytes) => bytes.len(),
            Source::Record(Err(_)) | Source::Digest(..) => 0,
        }
    }
}

/// A parsed message and its warnings.
#[derive(Debug)]
pub(crate) struct PreparedMessage {
    /// The message in the form that is written to the store.
    pub(crate) prepared: Prepared,
    /// The listing's JSON, if its compression was deferred.
    pub(crate) uncompressed: Option<Bytes>,
    /// Warnings about values that could not be interpreted.
    pub(crate) warnings: Vec<Warning>,
    pub(crate) sketch: Option<Sketch>,
}

impl PreparedMessage {
    fn without_listing(prepared: Prepared) -> PreparedMessage {
        PreparedMessage { prepared, uncompressed: None, warnings: Vec::new(), sketch: None }
    }
}

/// A record number with the prepared message or the reason for its rejection.
pub(crate) type Outcome = (u64, Result<PreparedMessage, ApiError>);

/// A request's default ordering values, and the current time for validating them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    /// `Platbook-Sent`, or the cluster time.
    pub(crate) sent: TimeMs,
    /// `Platbook-Sequence`.
    pub(crate) sequence: Option<u64>,
    /// The cluster time.
    pub(crate) now: TimeMs,
}

/// When a listing is compressed.
enum Compress<'a> {
    Now(&'a mut Compressor),
    /// Only if its row must be written. The value is the buffer that the listing was parsed from.
    OnDemand(&'a Bytes),
}

impl Preparer {
    /// Creates a preparer that parses with `parser` and enforces `rules`.
    pub(crate) fn new(
        parser: Parser,
        dictionaries: Arc<Dictionaries>,
        trainer: Arc<Trainer>,
        priority: ReadPriority,
        rules: Rules,
    ) -> Preparer {
        let compressors = Mutex::default();
        Preparer {
            worker: Arc::new(Worker { parser, trainer, compressors, rules }),
            dictionaries,
            cpu: CpuPool::new(),
            priority,
        }
    }

    /// Returns the ordering values for a message that has none of its own. Rejects a `sent` that is
    /// too far in the future.
    pub(crate) fn clocks(&self, times: Times) -> Result<Clocks, ApiError> {
        self.worker.clocks(Order::default(), times)
    }

    /// Returns the parser of messages.
    pub(crate) fn parser(&self) -> &Parser {
        &self.worker.parser
    }

    /// Returns the name of the ID field, which identifies an object as a listing.
    pub(crate) fn id_name(&self) -> &str {
        self.worker.parser.id_name()
    }

    /// Whether a record has nothing but the key of a listing.
    pub(crate) fn is_key_only(&self, record: &[u8]) -> bool {
        self.worker.parser.key_only(record).is_some()
    }

    /// Refuses a `sent` that is too far ahead, before a body is read.
    pub(crate) fn check_sent(&self, times: Times) -> Result<(), ApiError> {
        self.worker.check_sent(times.sent, times.now)
    }

    /// Returns whether messages are ordered by the MLS provider's sequence numbers.
    pub(crate) fn is_sequenced(&self) -> bool {
        self.worker.rules.ordering == Ordering::Sequenced
    }

    /// Rejects preconditions under sequenced ordering, where the router would have to invent a
    /// sequence number.
    pub(crate) fn check_condition(&self, if_match: Option<Revision>) -> Result<(), ApiError> {
        match (self.worker.rules.ordering, if_match) {
            (Ordering::Clocked, _) | (Ordering::Sequenced, None) => Ok(()),
            (Ordering::Sequenced, Some(_)) => {
                let detail = "conditional writes are not supported with sequenced ordering";
                Err(ApiError::new(Code::BadHeader, detail))
            }
        }
    }

    /// Prepares the body of a single-listing write to `id`.
    pub(crate) async fn listing(
        &self,
        id: ListingId,
        body: Bytes,
        clocks: Clocks,
        zone: Option<Zone>,
    ) -> Result<PreparedMessage, ApiError> {
        let dictionary = self.dictionaries.newest();
        let small = body.len() <= INLINE_BYTES_MAX;
        let worker = self.worker.clone();
        let work = move || {
            alone(|| {
                let listing = worker.parser.listing(&body, &id).map_err(refused)?;
                worker.with_compressor(dictionary.as_deref(), |compressor| {
                    worker.prepare(listing, clocks, zone.as_ref(), Compress::Now(compressor))
                })?
            })
        };
        if small { work() } else { self.cpu.run(work).await.map_err(lost)? }
    }

    /// Prepares a listing from a backup on the calling thread. `sent` is its send time or its
    /// sequence number, depending on the ordering.
    pub(crate) fn restored(
        &self,
        id: &ListingId,
        body: &[u8],
        sent: TimeMs,
    ) -> Result<(Upsert, PreparedBody, Option<Sketch>), ApiError> {
        let clocks = Clocks { sent, sequence: self.is_sequenced().then_some(sent.0) };
        let PreparedMessage { prepared, sketch, .. } = alone(|| {
            let listing = self.worker.parser.stored_listing(body, id).map_err(refused)?;
            self.worker.with_compressor(self.dictionaries.newest().as_deref(), |compressor| {
                self.worker.prepare(listing, clocks, None, Compress::Now(compressor))
            })?
        })?;
        match (prepared.message, prepared.body) {
            (Message::Upsert(upsert), Some(body)) => Ok((upsert, body, sketch)),
            _ => Err(refused(ListingError::NoListing)),
        }
    }

    /// Compresses listings whose compression was deferred, and returns their frames in order.
    pub(crate) async fn frames(&self, listings: Vec<Bytes>) -> Result<Vec<Vec<u8>>, ApiError> {
        let is_small = listings.iter().map(Bytes::len).sum::<usize>() <= INLINE_BYTES_MAX;
        let (worker, dictionary) = (self.worker.clone(), self.dictionaries.newest());
        let work = move || {
            worker.with_compressor(dictionary.as_deref(), |compressor| {
                let compress = |listing: &Bytes| {
                    let frame = compressor.compress(listing).map_err(|e| refused(e.into()))?;
                    worker.trainer.offer(listing, frame.len());
                    Ok(frame)
                };
                listings.iter().map(compress).collect()
            })?
        };
        if is_small { work() } else { self.cpu.run(work).await.map_err(lost)? }
    }

    /// Prepares `records` and returns their outcomes in the same order. With `is_deferred`, the
    /// listings are left for [`Preparer::frames`] to compress.
    pub(crate) async fn records(
        &self,
        records: Vec<Record>,
        times: Times,
        zone: Option<Zone>,
        is_deferred: bool,
    ) -> Result<Vec<Outcome>, ApiError> {
        let sources = records.into_iter().map(|(number, read)| (number, Source::Record(read)));
        self.sources(sources.collect(), times, zone, is_deferred).await
    }

    /// Like [`Preparer::records`], for messages in any form. A digest yields an upsert that has no
    /// body.
    pub(crate) async fn sources(
        &self,
        records: Vec<(u64, Source)>,
        times: Times,
        zone: Option<Zone>,
        is_deferred: bool,
    ) -> Result<Vec<Outcome>, ApiError> {
        let dictionary = self.dictionaries.newest();
        if records.iter().map(|(_, source)| source.bytes()).sum::<usize>() <= INLINE_BYTES_MAX {
            let (zone, dictionary) = (zone.as_ref(), dictionary.as_deref());
            return Ok(self.worker.records(records, times, zone, dictionary, is_deferred));
        }
        let mut outcomes = Vec::with_capacity(records.len());
        let jobs = chunks(records).into_iter().map(|chunk| {
            let (worker, dictionary) = (self.worker.clone(), dictionary.clone());
            let (cpu, zone) = (self.cpu.clone(), zone.clone());
            let work = move || {
                worker.records(chunk, times, zone.as_ref(), dictionary.as_deref(), is_deferred)
            };
            async move { cpu.run_after(self.priority.yield_to_reads(), work).await }
        });
        for done in futures_util::future::join_all(jobs).await {
            outcomes.extend(done.map_err(lost)?);
        }
        Ok(outcomes)
    }
}

impl Worker {
    fn records(
        &self,
        records: Vec<(u64, Source)>,
        times: Times,
        zone: Option<&Zone>,
        dictionary: Option<&Dictionary>,
        is_deferred: bool,
    ) -> Vec<Outcome> {
        let numbers: Vec<u64> = records.iter().map(|(number, _)| *number).collect();
        let all = |compressor: &mut Compressor| {
            let read = |(number, source): (u64, Source)| {
                let (order, bytes) = match source {
                    Source::Record(Ok(bytes)) => (None, bytes),
                    Source::Record(Err(error)) => return (number, Err(error)),
                    Source::Body(order, bytes) => (Some(order), bytes),
                    Source::Digest(order, digest) => {
                        return (number, self.digest(order, digest, times, zone));
                    }
                };
                let compress = match is_deferred {
                    true => Compress::OnDemand(&bytes),
                    false => Compress::Now(compressor),
                };
                let prepare = || match order {
                    Some(order) => self.body(order, &bytes, times, zone, compress),
                    None => self.message(&bytes, times, zone, compress),
                };
                (number, alone(prepare))
            };
            records.into_iter().map(read).collect()
        };
        self.with_compressor(dictionary, all).unwrap_or_else(|error| {
            let failed = |number| (number, Err(ApiError::new(error.code(), error.detail())));
            numbers.into_iter().map(failed).collect()
        })
    }

    fn message(
        &self,
        bytes: &[u8],
        times: Times,
        zone: Option<&Zone>,
        compress: Compress<'_>,
    ) -> Result<PreparedMessage, ApiError> {
        match self.parser.message(bytes).map_err(refused)? {
            Parsed::Upsert(listing) => {
                let clocks = self.clocks(listing.order, times)?;
                self.prepare(listing, clocks, zone, compress)
            }
            Parsed::Delete { id, order } => {
                let prepared = Prepared::delete(id, self.clocks(order, times)?);
                Ok(PreparedMessage::without_listing(prepared))
            }
            Parsed::Pointer { bucket, key } => {
                let detail = format!("s3://{bucket}/{key}: pointers are followed by `ingest` only");
                Err(ApiError::new(Code::PointerMissing, detail))
            }
        }
    }

    /// Prepares a body that no ingester has read. Anything but a plain upsert needs the ingester,
    /// which has the message's attributes and can follow a pointer.
    fn body(
        &self,
        order: QueueOrder,
        bytes: &[u8],
        times: Times,
        zone: Option<&Zone>,
        compress: Compress<'_>,
    ) -> Result<PreparedMessage, ApiError> {
        let (Parsed::Upsert(listing), None) = self.parser.delivery(bytes).map_err(refused)? else {
            return Err(ApiError::new(Code::NoListing, "only an upsert may be forwarded unread"));
        };
        let clocks = self.clocks(order.into(), times)?;
        self.prepare(listing, clocks, zone, compress)
    }

    fn digest(
        &self,
        order: QueueOrder,
        digest: ListingDigest,
        times: Times,
        zone: Option<&Zone>,
    ) -> Result<PreparedMessage, ApiError> {
        let clocks = self.clocks(order.into(), times)?;
        let prepared = digest.prepare(clocks, zone.or(self.rules.time_zone.as_ref()));
        Ok(PreparedMessage::without_listing(prepared))
    }

    /// Resolves the time zone of the modification time and compresses the listing.
    fn prepare(
        &self,
        mut listing: Listing<'_>,
        clocks: Clocks,
        zone: Option<&Zone>,
        compress: Compress<'_>,
    ) -> Result<PreparedMessage, ApiError> {
        let zone = zone.or(self.rules.time_zone.as_ref());
        listing.modified = listing.modified.map(|time| time.in_zone(zone));
        let mut warnings = std::mem::take(&mut listing.warnings);
        let is_timed =
            listing.order.modified.is_some() || self.rules.ordering == Ordering::Sequenced;
        warnings.retain(|warning| match warning.kind {
            WarningKind::TimeWithoutZone => !is_timed && zone.is_none(),
            WarningKind::UnreadableTime => !is_timed,
            WarningKind::UnknownZip | WarningKind::UnreadablePrice => true,
        });
        warnings.iter().for_each(|warning| self.rules.doubts.note(warning.kind));
        if let Some(column) = listing.withholding_flag.as_deref() {
            self.rules.withheld.note(&listing.id, column, clocks.sent);
        }
        let sketch = listing.sketch;
        let (mut prepared, json) = Prepared::deferred(listing, clocks);
        let uncompressed = match (compress, json) {
            (Compress::Now(compressor), json) => {
                let frame = compressor.compress(&json).map_err(|error| refused(error.into()))?;
                self.trainer.offer(&json, frame.len());
                prepared.body = prepared.body.map(|body| PreparedBody { frame, ..body });
                None
            }
            (Compress::OnDemand(buffer), Cow::Borrowed(json)) => Some(buffer.slice_ref(json)),
            (Compress::OnDemand(_), Cow::Owned(json)) => Some(json.into()),
        };
        Ok(PreparedMessage { prepared, uncompressed, warnings, sketch })
    }

    fn clocks(&self, order: Order, times: Times) -> Result<Clocks, ApiError> {
        let sent = order.sent.unwrap_or(times.sent);
        self.check_sent(sent, times.now)?;
        match (self.rules.ordering, order.sequence.or(times.sequence)) {
            (Ordering::Sequenced, sequence) => Clocks::sequenced(sent, sequence).map_err(refused),
            (Ordering::Clocked, None) => Ok(Clocks::two(sent)),
            // Ignoring the sequence number would order messages differently than the sender
            // expects.
            (Ordering::Clocked, Some(sequence)) => Err(refused(ListingError::BadField {
                field: "/sequence".to_string(),
                found: sequence.to_string(),
                expected: "none, because the cluster uses clocked ordering,",
            })),
        }
    }

    fn check_sent(&self, sent: TimeMs, now: TimeMs) -> Result<(), ApiError> {
        let limit = self.rules.sent_ahead_ms_max;
        if sent.0 <= now.0.saturating_add(limit) {
            return Ok(());
        }
        let ahead = sent.0 - now.0;
        let detail =
            format!("sent is {ahead} ms ahead of the cluster's time; the limit is {limit} ms");
        Err(ApiError::new(Code::SentInFuture, detail))
    }

    fn with_compressor<T>(
        &self,
        dictionary: Option<&Dictionary>,
        work: impl FnOnce(&mut Compressor) -> T,
    ) -> Result<T, ApiError> {
        let rested = self.compressors.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let wanted = dictionary.map(DictionaryName::of);
        let mut compressor = match rested {
            Some((name, compressor)) if name == wanted => compressor,
            // A compressor with an outdated dictionary is dropped here.
            Some(_) | None => Compressor::try_new(dictionary)
                .map_err(|error| ApiError::new(Code::Internal, error.to_string()))?,
        };
        let done = work(&mut compressor);
        self.compressors.lock().unwrap_or_else(PoisonError::into_inner).push((wanted, compressor));
        Ok(done)
    }
}

/// Converts a panic into an error for this message only. Otherwise a poison message would fail its
/// whole batch on every retry.
fn alone<T>(read: impl FnOnce() -> Result<T, ApiError>) -> Result<T, ApiError> {
    catch_panic(read).unwrap_or_else(|| {
        let detail = "internal error while processing the message; see the router's log";
        Err(ApiError::new(Code::Internal, detail))
    })
}

fn lost(error: WorkLost) -> ApiError {
    ApiError::new(Code::Internal, error.to_string())
}

fn refused(error: ListingError) -> ApiError {
    ApiError::new(error.code(), error.detail())
}

/// Splits records into jobs of about `CHUNK_BYTES` each.
fn chunks(records: Vec<(u64, Source)>) -> Vec<Vec<(u64, Source)>> {
    let mut chunks = vec![Vec::new()];
    let mut bytes = 0;
    for record in records {
        if bytes >= CHUNK_BYTES {
            chunks.push(Vec::new());
            bytes = 0;
        }
        bytes += record.1.bytes();
        chunks.last_mut().expect("there is always a last chunk").push(record);
    }
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_fails_only_the_message_that_caused_it() {
        let messages = ["a", "defect", "b"];
        let read = |message: &&str| {
            alone(|| {
                assert_ne!(*message, "defect");
                Ok(())
            })
        };
        let codes: Vec<Option<Code>> =
            messages.iter().map(|message| read(message).err().map(|error| error.code())).collect();
        assert_eq!(codes, [None, Some(Code::Internal), None]);
    }

    #[test]
    fn chunks_keep_every_record_in_order() {
        let record = |number| (number, Source::Record(Ok(Bytes::from(vec![b'x'; 100_000]))));
        let cut = chunks((0..10).map(record).collect());
        assert!(cut.len() > 2);
        let numbers: Vec<u64> = cut.iter().flatten().map(|(number, _)| *number).collect();
        assert_eq!(numbers, (0..10).collect::<Vec<u64>>());
    }
}
