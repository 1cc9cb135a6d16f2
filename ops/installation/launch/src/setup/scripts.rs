//! Writes the scripts that operate an installation over SSH.
//!
//! They are the same for every installation, and read its processes from `inventory.sh`. That file
//! is removed while `setup` writes, so that no script acts on the files of an interrupted run.

use std::path::Path;

use anyhow::Result;
use platbook_installation::Service;

use super::site::Site;
use super::{HEADER, state, write};

const INVENTORY: &str = "inventory.sh";
const COMMANDS: [(&str, &str); 5] = [
    ("deploy.sh", include_str!("scripts/deploy.sh")),
    ("restart.sh", include_str!("scripts/restart.sh")),
    ("restore.sh", include_str!("scripts/restore.sh")),
    ("retire.sh", include_str!("scripts/retire.sh")),
    ("run.sh", include_str!("scripts/run.sh")),
];
const LIBRARIES: [(&str, &str); 2] = [
    ("remote.sh", include_str!("scripts/remote.sh")),
    ("host.sh", include_str!("scripts/host.sh")),
];

pub(super) fn disable(out: &Path) -> Result<()> {
    state::remove(&out.join("lib").join(INVENTORY))
}

pub(super) fn write_all(site: &Site, out: &Path) -> Result<()> {
    let lib = out.join("lib");
    COMMANDS.iter().try_for_each(|(name, text)| write(out, name, text, 0o755))?;
    LIBRARIES.iter().try_for_each(|(name, text)| write(&lib, name, text, 0o644))?;
    write(&lib, INVENTORY, &inventory(site), 0o644)
}

/// Returns the script that installs the files of a host.
pub(super) fn installer(site: &Site, services: &str) -> String {
    include_str!("scripts/install.sh")
        .replace("@SERVICES@", services)
        .replace("@RESTORING@", &site.restore.is_some().to_string())
}

/// Hosts and directories need no escaping, because [`Site`] accepts only plain characters in them.
fn inventory(site: &Site) -> String {
    let hosts = site.hosts.keys().map(String::as_str).collect::<Vec<_>>().join(" ");
    let mut processes = String::new();
    for (service, host) in site.processes() {
        let directory = site.irreplaceable_directory(service).unwrap_or_default();
        let line = format!("{service} {host} {} {directory}", site.port(service));
        processes.extend([line.trim_end(), "\n"]);
    }
    let searches = site.text(Service::Alerts, "backup_dir");
    let relayed = site.relayed_sql().map(|address| format!("{}/{}", address.ip(), address.port()));
    format!(
        "{HEADER}hosts='{hosts}'\nrestoring={}\nsearches_backup='{}'\nrelayed_sql='{}'\n\
         # SERVICE HOST PORT [DIRECTORY], in the order of a restart.\nprocesses='\n{processes}'\n",
        site.restore.is_some(),
        // The prefix of a bucket may have any character.
        searches.unwrap_or_default().replace('\'', r"'\''"),
        relayed.unwrap_or_default(),
    )
}
