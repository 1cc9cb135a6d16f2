//! Router settings, limits and their defaults.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use platbook_parser::{FieldMap, Zone};
use platbook_tls::Source;
use serde::Deserialize;

/// Router settings, read from flags, environment variables and the configuration file. Durations
/// are in milliseconds and sizes in bytes.
#[derive(Args, Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Address to listen on
    #[arg(long, env = "PLATBOOK_ROUTER_LISTEN", default_value_t = default::listen())]
    pub listen: SocketAddr,
    /// Seed storage nodes, as `host:port`; the others are discovered from the shard map
    #[arg(long, env = "PLATBOOK_ROUTER_NODES", value_delimiter = ',', required = true)]
    pub nodes: Vec<String>,
    /// How messages for a listing are ordered; must be the same on all routers and never change
    #[arg(long, env = "PLATBOOK_ORDERING", value_enum, default_value_t = Ordering::Clocked)]
    pub ordering: Ordering,
    /// Time zone for listing timestamps without an offset, such as `America/New_York`. If unset,
    /// they still order updates, but are compared with deletes using a tolerance of half a day
    #[arg(long, env = "PLATBOOK_TIME_ZONE", value_name = "NAME")]
    pub time_zone: Option<Zone>,
    /// Enable TLS and client certificate authentication using `tls.crt`, `tls.key` and `ca.crt` in
    /// this directory. Renewed files are reloaded without a restart
    #[arg(long, env = "PLATBOOK_TLS", value_name = "DIR")]
    pub tls: Option<Source>,
    /// Access file that defines permissions, trusted token issuers and revocations
    #[arg(long, env = "PLATBOOK_ACCESS", value_name = "FILE")]
    pub access: Option<PathBuf>,
    /// Require credentials from local clients as well
    #[arg(long, env = "PLATBOOK_AUTH")]
    pub auth: bool,
    /// Allow remote clients without TLS. With --tls, accept both while a cluster migrates to TLS
    #[arg(long, env = "PLATBOOK_ROUTER_INSECURE")]
    pub insecure: bool,
    /// Requests to record in the audit log in addition to denials, when authentication is enabled
    #[arg(long, env = "PLATBOOK_AUDIT", value_enum, default_value_t = Audit::Changes)]
    pub audit: Audit,
    /// Locations of the required fields within a listing (configuration file only)
    #[arg(skip)]
    pub fields: FieldMap,
    /// Resource limits (configuration file only)
    #[arg(skip)]
    pub limits: Limits,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            listen: default::listen(),
            nodes: Vec::new(),
            ordering: Ordering::Clocked,
            time_zone: None,
            tls: None,
            access: None,
            auth: false,
            insecure: false,
            audit: Audit::Changes,
            fields: FieldMap::default(),
            limits: Limits::default(),
        }
    }
}

/// The requests that the audit log records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum Audit {
    /// Writes and administrative actions.
    #[default]
    Changes,
    /// Reads, writes and administrative actions.
    All,
}

/// How the messages for a listing are ordered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum Ordering {
    /// By the MLS provider's and the queue's timestamps; sequence numbers are rejected.
    #[default]
    Clocked,
    /// By the MLS provider's sequence number, which every message must have.
    Sequenced,
}

/// Router resource limits. Durations are in milliseconds and sizes in bytes.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum number of client connections. Further connections wait in the listen backlog.
    pub connections_max: usize,
    /// Maximum size of the request headers.
    pub header_bytes_max: u32,
    /// Timeout for the first byte after accepting a connection, and then for the complete headers.
    pub header_ms_max: u64,
    /// Time after which an idle connection is closed.
    pub idle_ms_max: u64,
    /// Time after which a response is aborted if the client stops reading.
    pub stalled_reader_ms: u64,
    /// Grace period for in-flight requests during shutdown.
    pub drain_ms_max: u64,
    /// Maximum number of concurrent requests. Further requests receive status 429.
    pub requests_max: usize,
    /// Maximum total size of request bodies in memory. Requests beyond it receive status 429.
    pub request_bytes_in_flight_max: usize,
    /// Maximum size of a request body.
    pub body_bytes_max: usize,
    /// Maximum size of a listing.
    pub listing_bytes_max: usize,
    /// Maximum number of IDs in `GET /v1/listings?ids=`.
    pub ids_max: usize,
    /// Deadline of a request without `X-Deadline-Ms`.
    pub deadline_ms: u64,
    /// Maximum `X-Deadline-Ms`. Larger values are clamped.
    pub deadline_ms_max: u64,
    /// How far a client's `Platbook-Sent` may be ahead of the cluster time.
    pub sent_ahead_ms_max: u64,
    /// How long a request waits for shard queue capacity or body memory before it is rejected as
    /// overloaded.
    pub queue_wait_ms_max: u64,
    /// Capacity of a shard's queue, including a fixed overhead per item.
    pub queue_bytes_max: usize,
    /// Maximum number of messages per batch. A bulk request writes several batches concurrently.
    pub wave_messages_max: usize,
    /// Maximum number of messages in a bulk request.
    pub bulk_lines_max: usize,
    /// Maximum number of concurrent scans of one ZIP. Further scans receive status 429.
    pub scans_per_zip_max: usize,
    /// Maximum number of concurrent scans.
    pub scans_max: usize,
    /// Maximum number of open change streams. Further consumers receive status 429.
    pub followers_max: usize,
    /// Capacity of the ZIP response cache, including responses that are still being collected.
    pub cache_bytes_max: usize,
    /// Maximum number of bytes that are cached for one ZIP response.
    pub cache_entry_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections_max: 10_000,
            header_bytes_max: 32 << 10,
            header_ms_max: 10_000,
            idle_ms_max: 90_000,
            stalled_reader_ms: 30_000,
            drain_ms_max: 8_000,
            requests_max: 4_096,
            request_bytes_in_flight_max: 512 << 20,
            body_bytes_max: 64 << 20,
            listing_bytes_max: 1 << 20,
            ids_max: 100,
            deadline_ms: 10_000,
            deadline_ms_max: 60_000,
            sent_ahead_ms_max: 30_000,
            queue_wait_ms_max: 2_000,
            queue_bytes_max: 16 << 20,
            wave_messages_max: 4_096,
            bulk_lines_max: 100_000,
            scans_per_zip_max: 64,
            scans_max: 512,
            followers_max: 1_024,
            cache_bytes_max: 128 << 20,
            cache_entry_bytes_max: 64 << 20,
        }
    }
}

mod default {
    use std::net::{Ipv4Addr, SocketAddr};

    pub(super) fn listen() -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, 8080))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        config: Config,
    }

    #[test]
    fn nodes_are_a_comma_separated_list() {
        let args = ["router", "--nodes", "127.0.0.1:7001,127.0.0.1:7002"];
        let config = <Cli as clap::Parser>::parse_from(args).config;
        assert_eq!(config.nodes, ["127.0.0.1:7001", "127.0.0.1:7002"]);
        assert_eq!(config.listen, Config::default().listen);
    }

    #[test]
    fn an_unknown_key_is_refused_by_name() {
        let error = serde_json::from_str::<Config>(r#"{"limits":{"speed":1}}"#)
            .expect_err("there is no such limit");
        assert!(error.to_string().contains("speed"), "{error}");
    }
}
