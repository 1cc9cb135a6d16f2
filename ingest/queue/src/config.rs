//! The settings of the queue server, and their defaults.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::Args;
use serde::Deserialize;

/// Settings for `feed serve`, read from flags, environment variables and the configuration file.
#[derive(Args, Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServeConfig {
    /// Address to listen on
    #[arg(long, env = "PLATBOOK_FEED_LISTEN", default_value_t = ServeConfig::LISTEN)]
    pub listen: SocketAddr,
    /// Allow a non-loopback address, although the queue does not support TLS
    #[arg(long, env = "PLATBOOK_FEED_INSECURE")]
    pub insecure: bool,
    /// Queues to create at startup
    #[arg(long = "queue", env = "PLATBOOK_FEED_QUEUES", value_delimiter = ',',
          default_value = ServeConfig::QUEUE)]
    pub queues: Vec<String>,
    /// Store messages durably in this directory instead of in memory
    #[arg(long, env = "PLATBOOK_FEED_DATA")]
    pub data: Option<PathBuf>,
    /// Append every accepted message to this NDJSON file
    #[arg(long, env = "PLATBOOK_FEED_JOURNAL")]
    pub journal: Option<PathBuf>,
    /// Maximum bytes of messages to keep in memory without --data
    #[arg(long, env = "PLATBOOK_FEED_MEMORY_BYTES_MAX",
          default_value_t = ServeConfig::MEMORY_BYTES_MAX)]
    pub memory_bytes_max: usize,
    /// Maximum number of in-flight messages; at the limit, long polls return nothing
    #[arg(long, env = "PLATBOOK_FEED_IN_FLIGHT_MAX",
          default_value_t = ServeConfig::IN_FLIGHT_MAX)]
    pub in_flight_max: usize,
    /// Random seed for injected faults
    #[arg(long, env = "PLATBOOK_FEED_SEED", default_value_t = 0)]
    pub seed: u64,
    /// Reorder deliveries within a window of this many messages
    #[arg(long, env = "PLATBOOK_FEED_SHUFFLE", default_value_t = 0)]
    pub shuffle: u32,
    /// Probability that a message is delivered twice
    #[arg(long, env = "PLATBOOK_FEED_DUPLICATE", default_value_t = 0.0)]
    pub duplicate: f64,
    /// Probability that a deleted message is delivered again
    #[arg(long, env = "PLATBOOK_FEED_RESURRECT", default_value_t = 0.0)]
    pub resurrect: f64,
    /// Probability that a delivery is counted but lost
    #[arg(long, env = "PLATBOOK_FEED_GHOST", default_value_t = 0.0)]
    pub ghost: f64,
    /// Probability that an entry of a batch delete fails
    #[arg(long, env = "PLATBOOK_FEED_FAIL_DELETE", default_value_t = 0.0)]
    pub fail_delete: f64,
}

impl ServeConfig {
    const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9_324);
    const QUEUE: &'static str = "listings";
    const MEMORY_BYTES_MAX: usize = 1 << 30;
    const IN_FLIGHT_MAX: usize = 120_000;
}

impl Default for ServeConfig {
    fn default() -> ServeConfig {
        ServeConfig {
            listen: ServeConfig::LISTEN,
            insecure: false,
            queues: vec![ServeConfig::QUEUE.to_string()],
            data: None,
            journal: None,
            memory_bytes_max: ServeConfig::MEMORY_BYTES_MAX,
            in_flight_max: ServeConfig::IN_FLIGHT_MAX,
            seed: 0,
            shuffle: 0,
            duplicate: 0.0,
            resurrect: 0.0,
            ghost: 0.0,
            fail_delete: 0.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        config: ServeConfig,
    }

    #[test]
    fn flags_and_defaults_agree() {
        let parsed = Cli::parse_from(["serve"]).config;
        assert_eq!(format!("{parsed:?}"), format!("{:?}", ServeConfig::default()));
    }
}
