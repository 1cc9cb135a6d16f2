//! The permissions of each `client` identity, from the table that the Helm chart also reads.

use std::collections::BTreeMap;

use platbook_installation::Service;
use platbook_tls::Role;

use super::RESTORE;
use super::site::Site;

/// The chart's `files/permissions.json` is a link to this file.
const TABLE: &str = include_str!("permissions.json");

type Permissions = BTreeMap<&'static str, Vec<&'static str>>;

/// Returns the permissions by the name in the certificate.
///
/// Services that no host runs are listed too. Without an entry, the certificate of a service that
/// was removed would gain every permission of the `client` role.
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

/// Returns the role and the name in the certificate of a process. The replicas of a service have
/// their own keys but one identity, which owns their consumer group.
pub(super) fn identity(service: Service, host: &str) -> (Role, &str) {
    match service {
        Service::Node => (Role::Node, host),
        Service::Router => (Role::Router, host),
        _ => (Role::Client, holder(service.name())),
    }
}

/// Returns the name in the certificate of an identity of the table.
pub(super) fn holder(identity: &'static str) -> &'static str {
    match identity {
        "metrics" => "prometheus",
        // An administrator may have issued certificates with these two names, and an entry in the
        // access file would restrict them.
        RESTORE => "setup-restore",
        "sql" => "sql-server",
        other => other,
    }
}
