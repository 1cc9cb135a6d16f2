//! Derives the unit of a service from the packaged template, so that both have the same sandbox.

use std::net::SocketAddr;

use platbook_installation::Service;

use super::site::Site;

const TEMPLATE: &str = include_str!("platbook@.service");
/// Only the warehouse and the readers of its tables belong to this group.
const TABLES_GROUP: &str = "platbook-warehouse";

/// Returns a unit that runs the service as its own user, who cannot read other services' keys.
pub(super) fn unit(site: &Site, service: Service, host: &str) -> String {
    let tables = site.local_tables(service, host);
    let written = site.directories(service);
    let public = site.text(service, "public_listen").and_then(|it| it.parse::<SocketAddr>().ok());
    let mut unit = String::new();
    for line in TEMPLATE.lines().skip_while(|line| *line != "[Unit]") {
        let own = line.replace("%i", service.name());
        let lines = match line.split_once('=').map_or(line, |(key, _)| key) {
            // Without its mount, a service would find an empty directory and start anew in it.
            "After" => {
                let paths = written.iter().copied().chain(tables.as_deref());
                let mounts: String =
                    paths.map(|path| format!("\nRequiresMountsFor={path}")).collect();
                own + mounts.as_str()
            }
            "User" => format!("User=platbook-{service}\n{}", groups(service, tables.is_some())),
            "Environment" => {
                format!("Environment=PLATBOOK_CONFIG=/etc/platbook/{service}/platbook.toml")
            }
            "ExecStart" if service == Service::Sql => own + " serve",
            "CapabilityBoundingSet" if public.is_some_and(|address| address.port() < 1024) => {
                own + "CAP_NET_BIND_SERVICE\nAmbientCapabilities=CAP_NET_BIND_SERVICE"
            }
            "StateDirectory" => format!("StateDirectory=platbook/{service}"),
            "StateDirectoryMode" if service != Service::Warehouse => {
                "StateDirectoryMode=0700".to_string()
            }
            "WorkingDirectory" => {
                let paths: String =
                    written.iter().map(|path| format!("ReadWritePaths={path}\n")).collect();
                format!("{paths}WorkingDirectory={}", service.state_dir())
            }
            _ => own,
        };
        unit.extend([lines.as_str(), "\n"]);
    }
    unit
}

fn groups(service: Service, reads_tables: bool) -> String {
    if service == Service::Warehouse {
        format!("Group={TABLES_GROUP}\nSupplementaryGroups=platbook")
    } else if reads_tables {
        format!("Group=platbook\nSupplementaryGroups={TABLES_GROUP}")
    } else {
        "Group=platbook".to_string()
    }
}
