//! An idempotent or transactional producer for the topic.

use std::time::Duration;

use futures_util::future::join_all;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer as _};

use super::client::{self, Context};
use super::{BrokerError, Properties, REQUEST_TIMEOUT, TopicArgs, admin, call};
use crate::layout::Part;
use crate::message::Message;

/// How long a message may wait for the brokers before its batch is retried.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the coordinator, which first aborts the predecessor's transaction.
const FENCE_TIMEOUT: Duration = Duration::from_secs(15);
/// Fits the largest listing with its envelope. The topic's own limit applies after compression.
const MESSAGE_BYTES_MAX: u32 = 4 << 20;
/// How often, and at which interval, to look for a topic that has just been created.
const CREATION_POLLS: usize = 40;
const CREATION_POLL_INTERVAL: Duration = Duration::from_millis(250);

type Client = FutureProducer<Context>;

/// Sends messages to the topic. The brokers discard duplicates caused by the client's retries.
#[derive(Clone)]
pub struct Producer {
    args: TopicArgs,
    client: Client,
}

impl Producer {
    /// Connects, and creates the topic if it does not exist.
    pub async fn open(args: &TopicArgs) -> Result<Producer, BrokerError> {
        let producer = Producer::connect(args, None).await?;
        producer.ensure_topic(None).await?;
        Ok(producer)
    }

    /// Creates a producer. With a `part` it is transactional, and [`Producer::fence`] comes next.
    pub(crate) async fn connect(
        args: &TopicArgs,
        part: Option<Part>,
    ) -> Result<Producer, BrokerError> {
        let args = args.clone();
        call(move || {
            let mut properties = Properties::load(&args)?;
            properties.set("enable.idempotence", true);
            properties.set("message.timeout.ms", SEND_TIMEOUT.as_millis());
            properties.set("message.max.bytes", MESSAGE_BYTES_MAX);
            if properties.get("compression.codec").is_none() {
                properties.set_default("compression.type", "lz4");
            }
            if let Some(part) = part {
                let id = format!("{}-{}", properties.transaction_prefix, part.label());
                properties.set("transactional.id", id);
                // librdkafka rejects a transaction timeout below either of these.
                let socket = properties.get("socket.timeout.ms").and_then(|ms| ms.parse().ok());
                let timeout_ms = SEND_TIMEOUT.as_millis().max(socket.unwrap_or(0));
                properties.set("transaction.timeout.ms", timeout_ms);
            }
            let client =
                client::create(&args, &properties, |own: &Client| own.client().native_client())?;
            Ok(Producer { args, client })
        })
        .await
    }

    /// Returns the number of partitions. A missing topic is created with `partitions`.
    pub(crate) async fn ensure_topic(&self, partitions: Option<i32>) -> Result<i32, BrokerError> {
        if let Some(count) = self.partition_count().await? {
            return Ok(count);
        }
        admin::create_topic(&self.args, partitions).await?;
        for _ in 0..CREATION_POLLS {
            if let Some(count) = self.partition_count().await? {
                return Ok(count);
            }
            tokio::time::sleep(CREATION_POLL_INTERVAL).await;
        }
        Err(self.args.failed()(KafkaError::MetadataFetch(RDKafkaErrorCode::UnknownTopic)))
    }

    /// Returns `None` if the brokers respond, but do not have the topic.
    pub(crate) async fn partition_count(&self) -> Result<Option<i32>, BrokerError> {
        let name = self.args.topic.clone();
        self.run(move |client| {
            let metadata = client.client().fetch_metadata(Some(&name), REQUEST_TIMEOUT)?;
            let mut topics = metadata.topics().iter();
            let topic = topics.find(|topic| topic.name() == name && topic.error().is_none());
            let count = topic.and_then(|topic| i32::try_from(topic.partitions().len()).ok());
            Ok(count.filter(|count| *count > 0))
        })
        .await
    }

    /// Makes the brokers reject all earlier producers of this part.
    pub(crate) async fn fence(&self) -> Result<(), BrokerError> {
        self.run(|client| client.init_transactions(FENCE_TIMEOUT)).await
    }

    pub(crate) async fn begin(&self) -> Result<(), BrokerError> {
        self.run(|client| client.begin_transaction()).await
    }

    pub(crate) async fn commit(&self) -> Result<(), BrokerError> {
        self.run(|client| client.commit_transaction(SEND_TIMEOUT)).await
    }

    pub(crate) async fn abort(&self) -> Result<(), BrokerError> {
        self.run(|client| client.abort_transaction(REQUEST_TIMEOUT)).await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Client) -> KafkaResult<T> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let Producer { args, client } = self.clone();
        call(move || work(&client).map_err(args.failed())).await
    }

    /// Sends the messages in order, and returns once the brokers have acknowledged all of them.
    pub async fn send(&self, messages: &[Message]) -> Result<(), BrokerError> {
        self.append(messages, |_| None).await.map(drop)
    }

    /// Like [`Producer::send`], but `partition_of` may choose the partition for a key. Returns the
    /// partition and offset of each message.
    pub(crate) async fn append(
        &self,
        messages: &[Message],
        partition_of: impl Fn(&[u8]) -> Option<i32>,
    ) -> Result<Vec<(i32, i64)>, BrokerError> {
        let deliveries = messages.iter().map(|message| {
            let mut headers = OwnedHeaders::new_with_capacity(message.headers.len());
            for (key, value) in &message.headers {
                headers = headers.insert(Header { key, value: Some(value) });
            }
            let mut record = FutureRecord::to(&self.args.topic).key(&message.key).headers(headers);
            record.payload = message.value.as_ref();
            record.partition = partition_of(&message.key);
            async move {
                match self.client.send(record, SEND_TIMEOUT).await {
                    Ok(delivery) => Ok((delivery.partition, delivery.offset)),
                    Err((error, _)) => Err(self.send_error(message, error)),
                }
            }
        });
        let mut results = join_all(deliveries.collect::<Vec<_>>()).await;
        // A refused batch also fails the rest of its transaction, with errors that hide the cause.
        if let Some(cause) =
            results.iter().position(|one| matches!(one, Err(BrokerError::TooLarge { .. })))
        {
            results.swap(0, cause);
        }
        results.into_iter().collect()
    }

    fn send_error(&self, message: &Message, error: KafkaError) -> BrokerError {
        use RDKafkaErrorCode::{MessageBatchTooLarge, MessageSizeTooLarge};
        match error.rdkafka_error_code() {
            Some(MessageSizeTooLarge | MessageBatchTooLarge) => BrokerError::TooLarge {
                topic: self.args.topic.clone(),
                key: String::from_utf8_lossy(&message.key).into_owned(),
                bytes: message.value.as_ref().map_or(0, Vec::len),
            },
            _ => self.args.failed()(error),
        }
    }

    /// Returns the reason if this producer has failed permanently and must be replaced.
    pub fn fatal(&self) -> Option<String> {
        self.client.client().fatal_error().map(|(_, reason)| reason)
    }

    /// Whether a later producer of the same part, or a transaction timeout, has fenced this one.
    pub(crate) fn is_fenced(&self) -> bool {
        use RDKafkaErrorCode::{Fenced, InvalidProducerEpoch, ProducerFenced};
        let error = self.client.client().fatal_error();
        matches!(error, Some((Fenced | InvalidProducerEpoch | ProducerFenced, _)))
    }
}
