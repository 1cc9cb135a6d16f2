//! The kinds of process in an installation, with their ports.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A command that runs as a server. A restart follows this order, so callers come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Service {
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
    pub(crate) const ALL: [Service; 12] = [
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

    pub(crate) fn name(self) -> &'static str {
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
    pub(crate) fn default_port(self) -> u16 {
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
    pub(super) fn has_metrics(self) -> bool {
        self != Service::Sql
    }

    /// Returns the directory that systemd creates for the service.
    pub(super) fn state_dir(self) -> String {
        format!("/var/lib/platbook/{self}")
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
