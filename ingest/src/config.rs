//! Settings, limits and defaults for the ingester and the sender.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::Args;
use platbook_parser::FieldMap;
use platbook_tls::Source;
use serde::Deserialize;

/// The queue to connect to. Credentials and region come from the AWS SDK's default chain.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QueueConfig {
    /// URL of the queue
    #[arg(long, env = "PLATBOOK_QUEUE_URL", required = true)]
    pub queue_url: String,
    /// Queue service endpoint; defaults to AWS, or to the host of a non-AWS queue URL
    #[arg(long, env = "PLATBOOK_ENDPOINT_URL")]
    pub endpoint_url: Option<String>,
    /// Use dummy credentials, for a queue that does not check signatures. This is the default on
    /// loopback when no credentials are configured
    #[arg(long, env = "PLATBOOK_NO_SIGN_REQUEST")]
    pub no_sign_request: bool,
}

/// Settings for `feed send`, read from flags, environment variables and the configuration file.
#[derive(Args, Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SendConfig {
    /// Files with one message per line; `.gz` and `.zst` are decompressed, `-` is standard input
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// The queue
    #[command(flatten)]
    pub queue: QueueConfig,
    /// Messages per second; 0 is unlimited
    #[arg(long, env = "PLATBOOK_SEND_RATE", default_value_t = 0)]
    pub rate: u32,
    /// Number of concurrent requests
    #[arg(long, env = "PLATBOOK_SEND_CONCURRENCY", default_value_t = SendConfig::CONCURRENCY)]
    pub concurrency: usize,
}

impl SendConfig {
    const CONCURRENCY: usize = 16;
}

impl Default for SendConfig {
    fn default() -> SendConfig {
        SendConfig {
            files: Vec::new(),
            queue: QueueConfig::default(),
            rate: 0,
            concurrency: SendConfig::CONCURRENCY,
        }
    }
}

/// Settings for `ingest`, read from flags, environment variables and the configuration file.
#[derive(Args, Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IngestConfig {
    /// Router URL, or a comma-separated list of URLs for failover
    #[arg(long, env = "PLATBOOK_ROUTER", default_value = IngestConfig::ROUTER)]
    pub router: String,
    /// The queue
    #[command(flatten)]
    pub queue: QueueConfig,
    /// Object store endpoint for messages that point to S3; defaults to AWS_ENDPOINT_URL, then AWS
    #[arg(long, env = "AWS_ENDPOINT_URL_S3")]
    pub s3_endpoint_url: Option<String>,
    /// Minimum number of concurrent long polls; up to 256 run while the queue has a backlog
    #[arg(long, env = "PLATBOOK_INGEST_CONSUMERS", default_value_t = IngestConfig::CONSUMERS)]
    pub consumers: usize,
    /// Message attribute that holds the provider's sequence number, if there is one
    #[arg(long, env = "PLATBOOK_INGEST_SEQUENCE_ATTRIBUTE")]
    pub sequence_attribute: Option<String>,
    /// Visibility timeout in seconds; it is extended while a message is being processed
    #[arg(long, env = "PLATBOOK_INGEST_VISIBILITY_SECONDS",
          default_value_t = IngestConfig::VISIBILITY_SECONDS)]
    pub visibility_seconds: u32,
    /// Quarantine a message after it has failed this many times in one ingester
    #[arg(long, env = "PLATBOOK_INGEST_FAILURES_MAX",
          default_value_t = IngestConfig::FAILURES_MAX)]
    pub failures_max: u32,
    /// Maximum bytes of in-flight messages; polling pauses at the limit
    #[arg(long, env = "PLATBOOK_INGEST_HELD_BYTES_MAX",
          default_value_t = IngestConfig::HELD_BYTES_MAX)]
    pub held_bytes_max: u64,
    /// Maximum number of in-flight messages
    #[arg(long, env = "PLATBOOK_INGEST_HELD_MESSAGES_MAX",
          default_value_t = IngestConfig::HELD_MESSAGES_MAX)]
    pub held_messages_max: usize,
    /// Seconds to wait for in-flight messages during shutdown
    #[arg(long, env = "PLATBOOK_INGEST_DRAIN_SECONDS",
          default_value_t = IngestConfig::DRAIN_SECONDS)]
    pub drain_seconds: u32,
    /// Address for health checks and metrics; if the default is taken, a free port is used and
    /// logged
    #[arg(long, env = "PLATBOOK_INGEST_LISTEN", default_value_t = IngestConfig::LISTEN)]
    pub listen: SocketAddr,
    /// Directory with the router's CA (`ca.crt`) and a client certificate (`tls.crt`, `tls.key`)
    #[arg(long, env = "PLATBOOK_TLS", value_name = "DIR")]
    pub tls: Option<Source>,
    /// File with a bearer token for the router; reloaded when it changes
    #[arg(long, env = "PLATBOOK_BEARER_FILE", value_name = "FILE")]
    pub bearer_file: Option<PathBuf>,
    /// Serve health checks and metrics to other machines without TLS
    #[arg(long, env = "PLATBOOK_INGEST_INSECURE")]
    pub insecure: bool,
    /// Locations of the fields within a listing; must match the router's (configuration file only)
    #[arg(skip)]
    pub fields: FieldMap,
}

impl IngestConfig {
    const ROUTER: &'static str = "http://127.0.0.1:8080";
    const CONSUMERS: usize = 16;
    const VISIBILITY_SECONDS: u32 = 60;
    const FAILURES_MAX: u32 = 10;
    const HELD_BYTES_MAX: u64 = 512 << 20;
    const HELD_MESSAGES_MAX: usize = 20_000;
    /// Leaves part of the 10 seconds after `SIGTERM` for returning unfinished messages.
    const DRAIN_SECONDS: u32 = 8;
    pub(crate) const LISTEN: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 8_081);
}

impl Default for IngestConfig {
    fn default() -> IngestConfig {
        IngestConfig {
            router: IngestConfig::ROUTER.to_string(),
            queue: QueueConfig::default(),
            s3_endpoint_url: None,
            consumers: IngestConfig::CONSUMERS,
            sequence_attribute: None,
            visibility_seconds: IngestConfig::VISIBILITY_SECONDS,
            failures_max: IngestConfig::FAILURES_MAX,
            held_bytes_max: IngestConfig::HELD_BYTES_MAX,
            held_messages_max: IngestConfig::HELD_MESSAGES_MAX,
            drain_seconds: IngestConfig::DRAIN_SECONDS,
            listen: IngestConfig::LISTEN,
            tls: None,
            bearer_file: None,
            insecure: false,
            fields: FieldMap::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli<T: Args> {
        #[command(flatten)]
        config: T,
    }

    #[test]
    fn flags_and_defaults_agree() {
        let args = ["ingest", "--queue-url", "http://q/0/l"];
        let parsed = Cli::<IngestConfig>::parse_from(args).config;
        let queue = QueueConfig { queue_url: "http://q/0/l".into(), ..QueueConfig::default() };
        let expected = IngestConfig { queue, ..IngestConfig::default() };
        assert_eq!(format!("{parsed:?}"), format!("{expected:?}"));
        let parsed = Cli::<SendConfig>::parse_from(["send", "a.gz", "--queue-url", "q"]).config;
        assert_eq!(parsed.files, [PathBuf::from("a.gz")]);
        assert_eq!(parsed.concurrency, SendConfig::default().concurrency);
    }

    #[test]
    fn an_unknown_key_is_refused_by_name() {
        let error = serde_json::from_str::<IngestConfig>(r#"{"queue":{"queue_uri":"x"}}"#);
        assert!(error.expect_err("no such key").to_string().contains("queue_uri"));
    }
}
