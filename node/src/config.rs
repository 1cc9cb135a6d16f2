//! Settings of a storage node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use platbook_protocol::NodeId;
use platbook_protocol::map::Resources;
use platbook_protocol::register::Recreate;
use platbook_server::SecurityFlags;
use platbook_tls::Source;
use serde::{Deserialize, Serialize};

use crate::raft::Timing;
use crate::shard::Rules;

/// Minimum log segment size. A record may fill at most a quarter of a segment, and every node must
/// be able to store any record that the others accept.
pub(crate) const LOG_SEGMENT_BYTES_MIN: u64 = 8 << 20;

/// Default percentage of free disk space below which a node becomes read-only.
pub(crate) const DISK_FREE_PERCENT: u8 = 5;

/// Configuration of a storage node.
#[derive(Clone, Debug, clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct NodeConfig {
    /// Node ID; must be unique in the cluster and stay the same for the life of the data directory
    #[arg(long, env = "PLATBOOK_ID", value_name = "N")]
    pub id: u64,
    /// Data directory
    #[arg(long, env = "PLATBOOK_DATA", value_name = "DIR")]
    pub data: PathBuf,
    /// Address to listen on
    #[arg(long, env = "PLATBOOK_LISTEN", value_name = "ADDR")]
    pub listen: SocketAddr,
    /// Address that peers and routers use to reach this node, if different from --listen
    #[arg(long, env = "PLATBOOK_ADVERTISE", value_name = "ADDR")]
    #[serde(default)]
    pub advertise: Option<String>,
    /// Availability zone of this node; replicas of a shard are placed in different zones
    #[arg(long, env = "PLATBOOK_ZONE", value_name = "Z", default_value = "")]
    #[serde(default)]
    pub zone: String,
    /// All nodes of a new cluster, including this one; used only on first start
    #[arg(long, env = "PLATBOOK_PEERS", value_name = "1=ADDR,2=ADDR", value_delimiter = ',')]
    #[serde(default)]
    pub peers: Vec<Peer>,
    /// Number of shards in a new cluster; used only on first start [default: one per six CPU cores
    /// in the cluster]
    #[arg(long, env = "PLATBOOK_SHARDS", value_name = "N")]
    #[serde(default)]
    pub shards: Option<u32>,
    /// Join an existing cluster with an empty data directory, after disk loss or after the node was
    /// added. Fetches the shard map from the peers; lost replicas are replaced, not restarted
    #[arg(long, env = "PLATBOOK_REJOIN")]
    #[serde(default)]
    pub rejoin: bool,
    /// Join the peers' cluster automatically: add this node if `--peers` does not list it, and
    /// behave like `--rejoin` if its data was lost
    #[arg(long, env = "PLATBOOK_JOIN")]
    #[serde(default)]
    pub join: bool,
    /// After SIGTERM, keep serving for up to this many seconds while other nodes are stopping,
    /// not ready or behind
    #[arg(long, env = "PLATBOOK_STOP_WAIT", value_name = "SECONDS", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u64).range(0..=3_600))]
    #[serde(default)]
    pub stop_wait: u64,
    /// Memory budget of the process, in bytes. The block cache shrinks to stay within it [default:
    /// half of the machine's memory or cgroup limit]
    #[arg(long, env = "PLATBOOK_MEMORY_MAX", value_name = "BYTES")]
    #[serde(default)]
    pub memory_max: Option<u64>,
    /// Bytes of log kept for followers and change consumers
    /// [default: a tenth of the disk, at least 1 GiB, at most a quarter of the disk]
    #[arg(long, env = "PLATBOOK_LOG_BYTES_MAX", value_name = "BYTES")]
    #[serde(default)]
    pub log_bytes_max: Option<u64>,
    /// Hours to retain the log for followers and change consumers; 0 limits it by size only
    #[arg(long, env = "PLATBOOK_LOG_RETENTION_HOURS", value_name = "HOURS", default_value_t = 24)]
    #[serde(default = "defaults::log_retention_hours")]
    pub log_retention_hours: u32,
    /// Hours between scans of the log and tables for corruption; 0 disables scrubbing
    #[arg(long, env = "PLATBOOK_SCRUB_HOURS", value_name = "HOURS", default_value_t = 168)]
    #[serde(default = "defaults::scrub_hours")]
    pub scrub_hours: u32,
    /// Size of a log segment; must be at least 8 MiB and a multiple of 512. It is reduced to 1/32
    /// of a small disk
    #[arg(long, env = "PLATBOOK_LOG_SEGMENT_BYTES", value_name = "BYTES")]
    #[arg(default_value_t = 64 << 20)]
    #[serde(default = "defaults::log_segment_bytes")]
    pub log_segment_bytes: u64,
    /// Raft heartbeat interval, in milliseconds
    #[arg(long, env = "PLATBOOK_HEARTBEAT_MS", value_name = "MS", default_value_t = 75)]
    #[serde(default = "defaults::heartbeat_ms")]
    pub heartbeat_ms: u64,
    /// Minimum Raft election timeout, in milliseconds; the maximum is 1.5 times this value
    #[arg(long, env = "PLATBOOK_ELECTION_MS", value_name = "MS", default_value_t = 500)]
    #[serde(default = "defaults::election_ms")]
    pub election_ms: u64,
    /// Maximum expected skew between the MLS provider's clock and the queue's, in milliseconds
    #[arg(long, env = "PLATBOOK_SKEW_MS", value_name = "MS", default_value_t = 300_000)]
    #[serde(default = "defaults::skew_ms")]
    pub skew_ms: u64,
    /// Which timestamps must be later than a delete for a message to re-create the listing
    #[arg(long, env = "PLATBOOK_RECREATE", value_enum, default_value_t = RecreateRule::BothClocks)]
    #[serde(default)]
    pub recreate: RecreateRule,
    /// Days to retain tombstones of deleted listings
    #[arg(long, env = "PLATBOOK_TOMBSTONE_DAYS", value_name = "DAYS", default_value_t = 60)]
    #[serde(default = "defaults::tombstone_days")]
    pub tombstone_days: u64,
    /// Percentage of free disk space below which the node becomes read-only. With the default
    /// value, the threshold is capped at 5 GiB. Space for log segments and flushes is reserved
    /// regardless, unless the value is 0
    #[arg(long, env = "PLATBOOK_DISK_FREE_MIN", value_name = "PERCENT",
          default_value_t = DISK_FREE_PERCENT)]
    #[serde(default = "defaults::disk_free_percent_min")]
    pub disk_free_percent_min: u8,
    /// Minutes after which the replicas of an unreachable node are rebuilt on other nodes
    #[arg(long, env = "PLATBOOK_AWAY_MINUTES_MAX", value_name = "MINUTES", default_value_t = 30)]
    #[serde(default = "defaults::away_minutes_max")]
    pub away_minutes_max: u32,
    /// Directory containing `tls.crt`, `tls.key` and `ca.crt`, used to encrypt connections and
    /// authenticate clients. Renewed files are reloaded without a restart
    #[arg(long, env = "PLATBOOK_TLS", value_name = "DIR")]
    #[serde(default, skip_serializing)]
    pub tls: Option<Source>,
    /// Access control file that defines permissions, trusted token issuers and revocations
    #[arg(long, env = "PLATBOOK_ACCESS", value_name = "FILE")]
    #[serde(default)]
    pub access: Option<PathBuf>,
    /// Require credentials from local clients too
    #[arg(long, env = "PLATBOOK_AUTH")]
    #[serde(default)]
    pub auth: bool,
    /// Accept remote clients without TLS; with --tls, accept both while a cluster migrates to TLS
    #[arg(long, env = "PLATBOOK_INSECURE")]
    #[serde(default)]
    pub insecure: bool,
}

/// The values of the `recreate` setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum RecreateRule {
    /// Both the MLS provider's timestamp and the queue's must be later than the delete.
    #[default]
    BothClocks,
    /// Only the queue's timestamp must be later; the listing is reported as a suspect.
    QueueTime,
}

/// One entry of `--peers`: `1=127.0.0.1:7001`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Peer {
    /// The peer's node ID.
    pub id: NodeId,
    /// The peer's `host:port`.
    pub address: String,
}

impl std::str::FromStr for Peer {
    type Err = String;

    fn from_str(text: &str) -> Result<Peer, String> {
        let wanted = || format!("`{text}` is not of the form NUMBER=HOST:PORT");
        let (id, address) = text.split_once('=').ok_or_else(wanted)?;
        let id = id.trim().parse().map_err(|_| wanted())?;
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        match port {
            Some(_) => Ok(Peer { id: NodeId(id), address: address.trim().to_string() }),
            None => Err(wanted()),
        }
    }
}

impl TryFrom<String> for Peer {
    type Error = String;

    fn try_from(text: String) -> Result<Peer, String> {
        text.parse()
    }
}

impl From<Peer> for String {
    fn from(peer: Peer) -> String {
        format!("{}={}", peer.id, peer.address)
    }
}

impl NodeConfig {
    /// Returns the node ID.
    pub fn node(&self) -> NodeId {
        NodeId(self.id)
    }

    /// Returns the address at which others reach the node.
    pub fn advertised(&self) -> String {
        self.advertise.clone().unwrap_or_else(|| self.listen.to_string())
    }

    /// Returns how long the node may wait for its turn to stop.
    pub fn stop_wait(&self) -> Duration {
        Duration::from_secs(self.stop_wait)
    }

    /// Returns whether the node must add itself to an existing cluster.
    pub(crate) fn is_to_be_added(&self) -> bool {
        self.join && self.peers.iter().all(|peer| peer.id != self.node())
    }

    pub(crate) fn security(&self) -> SecurityFlags {
        SecurityFlags {
            tls: self.tls.clone(),
            access: self.access.clone(),
            auth: self.auth,
            insecure: self.insecure,
            audit_reads: false,
        }
    }

    pub(crate) fn timing(&self) -> Timing {
        Timing::new(self.heartbeat_ms, self.election_ms)
    }

    /// Returns the resources that this node contributes to a new cluster.
    pub(crate) fn resources(&self) -> Resources {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Resources { cores: u32::try_from(cores).unwrap_or(u32::MAX), shards: self.shards }
    }

    /// Returns the rules that a leader records in each batch.
    pub(crate) fn rules(&self) -> Rules {
        Rules {
            skew_ms: self.skew_ms,
            recreate: match self.recreate {
                RecreateRule::BothClocks => Recreate::BothClocks,
                RecreateRule::QueueTime => Recreate::QueueTime,
            },
            tombstone_retention_ms: self.tombstone_days * 24 * 60 * 60 * 1000,
        }
    }

    /// Returns how long a node may be unreachable before its replicas are rebuilt elsewhere.
    pub(crate) fn away_max(&self) -> Duration {
        Duration::from_secs(u64::from(self.away_minutes_max) * 60)
    }

    /// Returns the interval between scrubs, or `None` if scrubbing is disabled.
    pub(crate) fn scrub_period(&self) -> Option<Duration> {
        match self.scrub_hours {
            0 => None,
            hours => Some(Duration::from_secs(u64::from(hours) * 60 * 60)),
        }
    }

    /// Validates the configuration without touching any data. The error names the invalid setting.
    pub fn check(&self) -> Result<(), String> {
        if self.id == 0 {
            return Err("id is 0, but node IDs start at 1".into());
        }
        if let Some(shards) = self.shards.filter(|shards| !(1..=4096).contains(shards)) {
            return Err(format!("shards is {shards}, but must be between 1 and 4096"));
        }
        if self.heartbeat_ms == 0 || self.heartbeat_ms * 5 > self.election_ms {
            let (heartbeat, election) = (self.heartbeat_ms, self.election_ms);
            return Err(format!(
                "heartbeat-ms is {heartbeat}, but must be at least 1 and at most a fifth of \
                 election-ms ({election})"
            ));
        }
        if self.log_segment_bytes < LOG_SEGMENT_BYTES_MIN {
            return Err(format!(
                "log-segment-bytes is {}, it must be at least {LOG_SEGMENT_BYTES_MIN}: a segment \
                 has to hold the largest proposal four times",
                self.log_segment_bytes
            ));
        }
        let mut ids: Vec<u64> = self.peers.iter().map(|peer| peer.id.0).collect();
        ids.sort_unstable();
        if ids.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err("peers contains a duplicate node ID".into());
        }
        if !self.peers.is_empty() && !ids.contains(&self.id) && !self.join {
            let hint = "add it to --peers, or use --join to join their cluster";
            return Err(format!("peers does not include this node ({}): {hint}", self.id));
        }
        if !self.listen.ip().is_loopback() && !self.insecure && self.tls.is_none() {
            return Err(format!(
                "listen is {}, which is not loopback: use --tls DIR, or --insecure to allow \
                 unauthenticated reads and writes",
                self.listen
            ));
        }
        Ok(())
    }
}

mod defaults {
    pub(super) fn log_retention_hours() -> u32 {
        24
    }
    pub(super) fn scrub_hours() -> u32 {
        168
    }
    pub(super) fn log_segment_bytes() -> u64 {
        64 << 20
    }
    pub(super) fn heartbeat_ms() -> u64 {
        75
    }
    pub(super) fn election_ms() -> u64 {
        500
    }
    pub(super) fn skew_ms() -> u64 {
        300_000
    }
    pub(super) fn tombstone_days() -> u64 {
        60
    }
    pub(super) fn away_minutes_max() -> u32 {
        30
    }
    pub(super) fn disk_free_percent_min() -> u8 {
        super::DISK_FREE_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_small_a_segment_size_is_rejected_by_name() {
        let with = |bytes: u64| -> NodeConfig {
            let config = serde_json::json!({
                "id": 1, "data": "data", "listen": "127.0.0.1:7001", "log-segment-bytes": bytes,
            });
            serde_json::from_value(config).expect("a configuration")
        };
        assert_eq!(with(LOG_SEGMENT_BYTES_MIN).check(), Ok(()));
        let said = with(LOG_SEGMENT_BYTES_MIN - 1).check().expect_err("too small");
        assert!(said.starts_with("log-segment-bytes is 8388607, it must be at least 8388608"));
        let record_max = LOG_SEGMENT_BYTES_MIN as usize / 4;
        assert!(platbook_protocol::op::PROPOSAL_BYTES_MAX + 1024 <= record_max);
    }
}
