//! Reads the topic up to its current end.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers, Message as _};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::client::{self, Context};
use super::outage::{is_outage, outlast};
use super::{BrokerError, Properties, REQUEST_TIMEOUT, TopicArgs, call};
use crate::message::REVISION;

/// A read fails if the brokers deliver nothing for this long.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether a reader sees the messages of open and aborted transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    Committed,
    Uncommitted,
}

/// The offsets `first..end` of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) partition: i32,
    pub(crate) first: i64,
    pub(crate) end: i64,
}

/// A consumed message.
pub(crate) struct Record<'a>(BorrowedMessage<'a>);

impl Record<'_> {
    pub(crate) fn partition(&self) -> i32 {
        self.0.partition()
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.0.key().unwrap_or_default()
    }

    pub(crate) fn has_value(&self) -> bool {
        self.0.payload().is_some()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let header = self.0.headers()?.iter().find(|header| header.key == name)?;
        std::str::from_utf8(header.value?).ok()
    }

    /// Returns the listing's revision, or `None` if another producer wrote the message.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.header(REVISION)?.parse().ok()
    }
}

/// Returns the revision of each key's last message, and whether that message has a value. The
/// result holds all keys in memory.
pub async fn last_messages(args: &TopicArgs) -> Result<HashMap<Vec<u8>, (u64, bool)>, BrokerError> {
    let args = args.clone();
    call(move || {
        let reader = Reader::open(&args, Isolation::Committed)?;
        let mut last = HashMap::new();
        reader.read(&reader.spans()?, |record| {
            let revision = record.revision().unwrap_or(0);
            last.insert(record.key().to_vec(), (revision, record.has_value()));
            Ok::<_, BrokerError>(())
        })?;
        Ok(last)
    })
    .await
}

/// A consumer of the topic that belongs to no group. All its methods block.
pub(crate) struct Reader {
    args: TopicArgs,
    consumer: BaseConsumer<Context>,
}

impl Reader {
    pub(crate) fn open(args: &TopicArgs, isolation: Isolation) -> Result<Reader, BrokerError> {
        let mut properties = Properties::load(args)?;
        // The consumer joins no group, but the library requires a name.
        properties.set("group.id", "platbook-verify");
        properties.set("enable.auto.commit", false);
        properties.set("auto.offset.reset", "earliest");
        // A partition can end with a transaction marker, or with a gap left by compaction. Its end
        // is then reported after one empty fetch.
        properties.set("enable.partition.eof", true);
        properties.set("fetch.wait.max.ms", 50);
        let level = match isolation {
            Isolation::Committed => "read_committed",
            Isolation::Uncommitted => "read_uncommitted",
        };
        properties.set("isolation.level", level);
        let consumer = client::create(args, &properties, |own: &BaseConsumer<Context>| {
            own.client().native_client()
        })?;
        Ok(Reader { args: args.clone(), consumer })
    }

    /// Returns the current offsets of all partitions. A topic that does not exist has none.
    pub(crate) fn spans(&self) -> Result<Vec<Span>, BrokerError> {
        outlast(|| self.fetch_spans()).map_err(self.args.failed())
    }

    fn fetch_spans(&self) -> Result<Vec<Span>, KafkaError> {
        let topic = self.args.topic.as_str();
        let metadata = self.consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
        let mut spans = Vec::new();
        for found in metadata.topics() {
            // No other error may look like an empty topic.
            match found.error().map(RDKafkaErrorCode::from) {
                None | Some(RDKafkaErrorCode::UnknownTopicOrPartition) => {}
                Some(code) => return Err(KafkaError::MetadataFetch(code)),
            }
            for partition in found.partitions().iter().map(|partition| partition.id()) {
                let offsets = self.consumer.fetch_watermarks(topic, partition, REQUEST_TIMEOUT);
                let (first, end) = offsets?;
                spans.push(Span { partition, first, end });
            }
        }
        Ok(spans)
    }

    /// Calls `visit` for each message, in order within each partition. Empty spans are fetched too,
    /// so a missing read permission is always reported.
    pub(crate) fn read<E: From<BrokerError>>(
        &self,
        spans: &[Span],
        mut visit: impl FnMut(Record<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        use RDKafkaErrorCode::{GroupAuthorizationFailed, OperationTimedOut};
        self.assign(spans).map_err(self.args.failed())?;
        let mut ends: HashMap<_, _> = spans.iter().map(|span| (span.partition, span.end)).collect();
        let mut deadline = Instant::now() + FETCH_TIMEOUT;
        let mut cause = None;
        while !ends.is_empty() {
            match self.consumer.poll(deadline.saturating_duration_since(Instant::now())) {
                None => {
                    let cause = cause.unwrap_or(OperationTimedOut);
                    return Err(self.args.failed()(KafkaError::MessageConsumption(cause)).into());
                }
                // Fetching from explicit offsets does not need the group.
                Some(Err(KafkaError::MessageConsumption(GroupAuthorizationFailed))) => {
                    // An outage must not pass for a missing permission, which skips the repair.
                    cause.get_or_insert(GroupAuthorizationFailed);
                    continue;
                }
                // The library reconnects, and the broker may not even lead one of the partitions.
                Some(Err(KafkaError::MessageConsumption(code))) if is_outage(code) => {
                    cause = Some(code);
                    continue;
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    ends.remove(&partition);
                }
                Some(Err(error)) => return Err(self.args.failed()(error).into()),
                Some(Ok(message)) => {
                    let Some(end) = ends.get(&message.partition()) else { continue };
                    if message.offset() + 1 >= *end {
                        ends.remove(&message.partition());
                    }
                    visit(Record(message))?;
                }
            }
            deadline = Instant::now() + FETCH_TIMEOUT;
        }
        Ok(())
    }

    fn assign(&self, spans: &[Span]) -> Result<(), KafkaError> {
        let mut assignment = TopicPartitionList::new();
        for span in spans {
            let first = Offset::Offset(span.first);
            assignment.add_partition_offset(&self.args.topic, span.partition, first)?;
        }
        self.consumer.assign(&assignment)
    }
}
