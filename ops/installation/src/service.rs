//! The kinds of process in an installation, with their ports.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A command that runs as a server. A restart follows this order, so callers come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "each variant is the name of its command")]
pub enum Service {
    Node,
    Router,
    Ingest,
    Pull,
    Search,
    Comps,
    Alerts,
    Warehouse,
    Backup,
    Kafka,
    Sql,
    Console,
}

impl Service {
    /// The parent of the directories that systemd creates.
    pub const STATE_ROOT: &str = "/var/lib/platbook";
    /// Every service, in the order of a restart.
    pub const ALL: [Service; 12] = [
        Service::Node,
        Service::Router,
        Service::Ingest,
        Service::Pull,
        Service::Search,
        Service::Comps,
        Service::Alerts,
        Service::Warehouse,
        Service::Backup,
        Service::Kafka,
        Service::Sql,
        Service::Console,
    ];

    /// Returns the name of its command, and of its table in a configuration file.
    pub fn name(self) -> &'static str {
        match self {
            Service::Node => "node",
            Service::Router => "router",
            Service::Ingest => "ingest",
            Service::Pull => "pull",
            Service::Search => "search",
            Service::Comps => "comps",
            Service::Alerts => "alerts",
            Service::Warehouse => "warehouse",
            Service::Backup => "backup",
            Service::Kafka => "kafka",
            Service::Sql => "sql",
            Service::Console => "console",
        }
    }

    /// Returns the port of the packaged configuration.
    pub fn default_port(self) -> u16 {
        match self {
            Service::Sql => 5433,
            Service::Node => 7001,
            Service::Router => 8080,
            Service::Search => 8081,
            Service::Alerts => 8082,
            Service::Console => 8083,
            Service::Warehouse => 8084,
            Service::Backup => 8085,
            Service::Kafka => 8086,
            Service::Ingest => 8087,
            Service::Comps => 8088,
            Service::Pull => 8089,
        }
    }

    /// Returns whether the service has HTTP probes and metrics.
    pub fn has_metrics(self) -> bool {
        self != Service::Sql
    }

    /// Returns whether the service is used through the files that it writes.
    pub(crate) fn has_location(self) -> bool {
        matches!(self, Service::Warehouse | Service::Backup)
    }

    /// Returns the directory that systemd creates for the service.
    pub fn state_dir(self) -> String {
        format!("{}/{self}", Service::STATE_ROOT)
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
