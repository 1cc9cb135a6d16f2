//! The commands that are separate executables, which keeps their dependencies out of `platbook`.

use std::path::PathBuf;

use platbook_installation::Service;
use platbook_program::sibling::{self, Missing};

/// A program that is installed beside `platbook`.
#[derive(Clone, Copy, Debug)]
pub struct Sibling {
    /// The file name of the executable.
    pub name: &'static str,
    /// The directory of its package in a checkout.
    package: &'static str,
}

impl Sibling {
    /// Returns the path of the executable.
    pub fn find(self) -> Result<PathBuf, Missing> {
        sibling::find(self.name, self.package)
    }
}

/// Returns the program of a service, or `None` if `platbook` itself contains it.
pub fn of(service: Service) -> Option<Sibling> {
    match service {
        Service::Node | Service::Router | Service::Ingest => None,
        Service::Pull => Some(PULL),
        Service::Search => Some(SEARCH),
        Service::Comps => Some(COMPS),
        Service::Alerts => Some(ALERTS),
        Service::Warehouse => Some(WAREHOUSE),
        Service::Backup => Some(BACKUP),
        Service::Kafka => Some(KAFKA),
        Service::Sql => Some(SQL),
        Service::Console => Some(CONSOLE),
    }
}

/// The program of `platbook alerts`.
pub const ALERTS: Sibling = Sibling { name: "platbook-alerts", package: "services/alerts" };
/// The program of `platbook backup`.
pub const BACKUP: Sibling = Sibling { name: "platbook-backup", package: "services/backup" };
/// The program of `platbook bench`.
pub const BENCH: Sibling = Sibling { name: "platbook-bench", package: "chaos-tests/bench" };
/// The program of `platbook chaos`.
pub const CHAOS: Sibling = Sibling { name: "platbook-chaos", package: "chaos-tests/cli" };
/// The program of `platbook comps`.
pub const COMPS: Sibling = Sibling { name: "platbook-comps", package: "services/comps" };
/// The program of `platbook console`.
pub const CONSOLE: Sibling = Sibling { name: "platbook-console", package: "services/console" };
/// The program of `platbook kafka`.
pub const KAFKA: Sibling = Sibling { name: "platbook-kafka", package: "services/kafka" };
/// The program of `platbook pull`.
pub const PULL: Sibling = Sibling { name: "platbook-pull", package: "ingest/pull" };
/// The program of `platbook restore`.
pub const RESTORE: Sibling = Sibling { name: "platbook-restore", package: "services/backup" };
/// The program of `platbook search`.
pub const SEARCH: Sibling = Sibling { name: "platbook-search", package: "services/search" };
/// The program of `platbook sql`.
pub const SQL: Sibling = Sibling { name: "platbook-sql", package: "services/sql" };
/// The program of `platbook warehouse`.
pub const WAREHOUSE: Sibling =
    Sibling { name: "platbook-warehouse", package: "services/warehouse" };
