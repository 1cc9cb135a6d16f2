//! Access to the topic. This is the only module that uses the Kafka client library.

mod admin;
mod client;
mod oauth;
mod outage;
mod producer;
mod properties;
mod reader;

use std::path::PathBuf;
use std::time::Duration;

use platbook_server::blocking::blocking;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

pub(crate) use self::admin::check_cleanup_policy;
pub use self::producer::Producer;
pub(crate) use self::properties::Properties;
pub use self::reader::last_messages;
pub(crate) use self::reader::{Isolation, Reader, Record, Span};

/// The timeout of metadata and admin requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The topic and the connection to its brokers.
#[derive(Clone, Debug, clap::Args)]
pub struct TopicArgs {
    /// Bootstrap brokers
    #[arg(long, value_name = "HOST:PORT,...", required = true, env = "PLATBOOK_KAFKA_BROKERS")]
    pub brokers: Option<String>,
    /// Topic name; the bridge creates a compacted topic if it does not exist
    #[arg(long, value_name = "NAME", env = "PLATBOOK_KAFKA_TOPIC", default_value = "listings")]
    pub topic: String,
    /// File with librdkafka properties, one `name=value` per line, such as
    /// security.protocol=SASL_SSL
    #[arg(long, value_name = "FILE", env = "PLATBOOK_KAFKA_PROPERTIES")]
    pub properties: Option<PathBuf>,
}

/// An error in accessing the topic.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    /// The properties file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A line of the properties file is malformed.
    #[error("{}, line {line}: expected `name=value`", path.display())]
    Line {
        /// The file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
    /// librdkafka rejects a property.
    #[error("invalid Kafka properties")]
    Settings(#[source] KafkaError),
    /// A request failed or timed out.
    #[error("cannot access topic {topic}")]
    Topic {
        /// The topic.
        topic: String,
        /// The error of the client library.
        #[source]
        source: KafkaError,
    },
    /// A message exceeds the topic's size limit.
    #[error("{key} has {bytes} bytes, too many for topic {topic}: raise its `max.message.bytes`")]
    TooLarge {
        /// The topic.
        topic: String,
        /// The message key.
        key: String,
        /// The size of the value.
        bytes: usize,
    },
    /// A blocking task was cancelled.
    #[error("interrupted")]
    Interrupted,
}

impl BrokerError {
    /// Whether the error is in the local configuration, so that a retry cannot succeed.
    pub(crate) fn is_configuration(&self) -> bool {
        matches!(self, Self::Read { .. } | Self::Line { .. } | Self::Settings(_))
    }

    /// Whether a transaction failed to start because its coordinator is restarting or moving.
    /// Brokers that are too few for their transaction log never have one, which is a refusal.
    pub(crate) fn is_coordinator_outage(&self) -> bool {
        use RDKafkaErrorCode::{CoordinatorNotAvailable, OperationTimedOut};
        let Self::Topic { source: KafkaError::Transaction(error), .. } = self else { return false };
        outage::is_outage(error.code())
            && !matches!(error.code(), CoordinatorNotAvailable | OperationTimedOut)
    }

    /// Whether this client cannot consume the topic: it lacks the permission or a codec.
    pub(crate) fn is_unreadable(&self) -> bool {
        use RDKafkaErrorCode::{
            GroupAuthorizationFailed, NotImplemented, TopicAuthorizationFailed,
            UnsupportedCompressionType,
        };
        let Self::Topic { source, .. } = self else { return false };
        let codes = [
            GroupAuthorizationFailed,
            TopicAuthorizationFailed,
            NotImplemented,
            UnsupportedCompressionType,
        ];
        source.rdkafka_error_code().is_some_and(|code| codes.contains(&code))
    }
}

impl TopicArgs {
    fn failed(&self) -> impl Fn(KafkaError) -> BrokerError + use<> {
        let topic = self.topic.clone();
        move |source| BrokerError::Topic { topic: topic.clone(), source }
    }
}

/// Runs a blocking call of the client library.
async fn call<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BrokerError> + Send + 'static,
) -> Result<T, BrokerError> {
    blocking(work).await.map_err(|_| BrokerError::Interrupted)?
}
