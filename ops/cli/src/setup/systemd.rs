//! Derives the unit of a service from the packaged template, so that both have the same sandbox.

use super::service::Service;
use super::site::Site;

const TEMPLATE: &str = include_str!("platbook@.service");

/// Returns a unit that runs the service as its own user, who cannot read other services' keys.
pub(super) fn unit(site: &Site, service: Service) -> String {
    let mut unit = String::new();
    for line in TEMPLATE.lines().skip_while(|line| *line != "[Unit]") {
        let line = match line.split_once('=').map_or(line, |(key, _)| key) {
            "User" => "User=platbook-%i\nGroup=platbook",
            "Environment" => "Environment=PLATBOOK_CONFIG=/etc/platbook/%i/platbook.toml",
            "StateDirectory" => "StateDirectory=platbook/%i",
            // The console reads the warehouse's tables through the shared group.
            "StateDirectoryMode" if service != Service::Warehouse => "StateDirectoryMode=0700",
            "WorkingDirectory" => {
                for path in site.directories(service) {
                    unit += &format!("ReadWritePaths={path}\n");
                }
                "WorkingDirectory=/var/lib/platbook/%i"
            }
            _ => line,
        };
        unit += &line.replace("%i", service.name());
        unit.push('\n');
    }
    unit
}
