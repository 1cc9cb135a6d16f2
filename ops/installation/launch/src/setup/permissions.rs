//! The permissions of each `client` identity, from the table that the Helm chart also reads.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use platbook_installation::Service;
use platbook_tls::Role;

use super::RESTORE;
use super::site::Site;
use crate::certs::{Holder, Scope};

/// The chart's `files/permissions.json` is a link to this file.
const TABLE: &str = include_str!("permissions.json");

type Permissions = BTreeMap<&'static str, Vec<&'static str>>;

/// Returns the permissions by the name in the certificate.
///
/// Services that no host runs are listed too. Without an entry, a certificate from an earlier
/// release could read, write and follow.
pub(super) fn of_site(site: &Site) -> Permissions {
    let mut all: Permissions = serde_json::from_str(TABLE).expect("a test parses the table");
    if site.restore.is_none() {
        all.insert(RESTORE, Vec::new());
    }
    let console = all.entry(Service::Console.name()).or_default();
    let has_alerts = site.count(Service::Alerts) > 0
        || site.text(Service::Console, "alerts").is_some()
        || site.common.contains_key("alerts");
    if has_alerts && site.count(Service::Console) > 0 {
        console.push("users");
    }
    if site.has_members() {
        // The console writes on behalf of the keys for loading.
        console.push("ingest");
    }
    if site.is_enabled(Service::Console, "operator") {
        console.push("operate");
    }
    if site.is_enabled(Service::Ingest, "track_history") {
        all.entry(Service::Ingest.name()).or_default().push("read");
    }
    all.into_iter().map(|(identity, allow)| (holder(identity), allow)).collect()
}

/// Fails if the description's own entry for the console relies on `write` to reach the accounts.
pub(super) fn check_console(site: &Site) -> Result<()> {
    let name = Service::Console.name();
    let needs_users = of_site(site)[name].contains(&"users");
    let entries = site.access.get("certificates").and_then(toml::Value::as_table);
    for (id, entry) in entries.into_iter().flatten() {
        let allow = entry.get("allow").and_then(toml::Value::as_array);
        let has = |name: &str| allow.is_some_and(|all| all.contains(&name.into()));
        let is_console = id.ends_with(&format!("/platbook/client/{name}"));
        ensure!(
            !(is_console && needs_users && has("write")) || has("users"),
            "add \"users\" to `allow` of {id}: the console needs it, and `write` lacks it"
        );
    }
    Ok(())
}

/// Returns the holder of a process's certificate. The replicas of a service have their own keys
/// but one identity, which owns their consumer group.
pub(super) fn of_process<'a>(site: &Site, service: Service, host: &'a str) -> Holder<'a> {
    match service {
        Service::Node => Holder::of_role(Role::Node, host),
        Service::Router => Holder::of_role(Role::Router, host),
        _ => client(site, service.name()),
    }
}

/// Returns the holder of the certificate of an identity of the table.
pub(super) fn client(site: &Site, identity: &'static str) -> Holder<'static> {
    let name = holder(identity);
    Holder::client(name, Scope::of_names(of_site(site).remove(name).unwrap_or_default()))
}

/// Returns the name in the certificate of an identity of the table.
fn holder(identity: &'static str) -> &'static str {
    match identity {
        "metrics" => "prometheus",
        // An administrator may have issued certificates with these two names, and an entry in the
        // access file would restrict them.
        RESTORE => "setup-restore",
        "sql" => "sql-server",
        other => other,
    }
}
