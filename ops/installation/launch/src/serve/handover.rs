//! What `platbook setup --adopt` needs from a server, and what it leaves behind.

use std::path::Path;

use anyhow::{Context, Result, anyhow};
use platbook_installation::Service;
use toml::{Table, Value};

use super::server::Server;
use super::settings::InvalidSettings;
use crate::setup::{Handover, set};

/// Keys that `setup` derives from its own hosts, or that only this supervisor can honour.
const OWN_KEYS: [&str; 6] = ["cache", "configuration_plan", "data", "keys", "monitor", "readdress"];

/// Returns the settings that stay valid in a cluster.
pub(super) fn describe(server: &Server, mut tables: Table) -> Result<Table> {
    tables.retain(|name, _| name != "hosts" && name != "ports");
    for keys in tables.iter_mut().filter_map(|(_, keys)| keys.as_table_mut()) {
        keys.retain(|key, _| !OWN_KEYS.contains(&key));
    }
    let services: Vec<_> = server.processes.iter().map(|one| one.service).collect();
    for source in server.processes.iter().filter(|one| one.is_source()) {
        if services.iter().filter(|service| **service == source.service).count() == 1 {
            set(&mut tables, &[source.service.name()], source.keys.clone());
        }
    }
    tables.retain(|_, keys| *keys != Value::Table(Table::new()));
    let pullers = server.processes.iter().filter(|one| one.service == Service::Pull);
    let pulled = pullers.filter_map(|one| one.keys["source"].as_str().map(String::from)).collect();
    let dir = server.installation.dir.clone();
    let generation = server.generation.clone();
    Ok(Table::try_from(Handover { dir, generation, services, pulled, tables })?)
}

/// Fails once the data has begun to move, because a start would create an empty store.
pub(super) fn refuse_adopted(dir: &Path) -> Result<()> {
    if !dir.join("adopted").try_exists()? {
        return Ok(());
    }
    let dir = dir.display();
    Err(anyhow!("a cluster has adopted {dir}; start it with deploy.sh")).context(InvalidSettings)
}
