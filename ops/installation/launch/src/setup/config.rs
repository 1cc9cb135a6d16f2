//! Derives the configuration files and the access file from the description.

use std::net::SocketAddr;

use platbook_installation::Service;
use serde_json::json;
use toml::{Table, Value};

use super::site::{Site, is_bucket};
use super::{RESTORE, permissions};

/// With fewer replicas, each one would hold every market anyway.
const COMPS_GROUP_REPLICAS_MIN: usize = 3;
/// The services that the console calls.
const CONSOLE_BACK_ENDS: [Service; 3] = [Service::Search, Service::Comps, Service::Alerts];

/// Covers the elections of a cluster that has only just formed.
const RESTORE_DEADLINE_MS: i64 = 60_000;

/// Sets the key at `path`, creating the tables that lead to it.
pub(crate) fn set(table: &mut Table, path: &[&str], value: impl Into<Value>) {
    let nest = |inner, key: &&str| Value::Table(Table::from_iter([(key.to_string(), inner)]));
    if let Value::Table(nested) = path.iter().rev().fold(value.into(), nest) {
        merge(table, nested);
    }
}

pub(crate) fn merge(table: &mut Table, overrides: Table) {
    for (key, value) in overrides {
        match (table.get_mut(&key), value) {
            (Some(Value::Table(inner)), Value::Table(more)) => merge(inner, more),
            (_, value) => {
                table.insert(key, value);
            }
        }
    }
}

/// Calls `edit` with every string in a value, at any depth.
pub(crate) fn edit_strings(value: &mut Value, edit: &mut dyn FnMut(&mut String)) {
    match value {
        Value::String(text) => edit(text),
        Value::Array(all) => all.iter_mut().for_each(|value| edit_strings(value, edit)),
        Value::Table(all) => all.iter_mut().for_each(|(_, value)| edit_strings(value, edit)),
        _ => {}
    }
}

/// Returns the configuration of one process. A node also needs [`with_peers`].
pub(super) fn process(site: &Site, service: Service, host: &str, session_key: &str) -> Table {
    let mut own = specific(site, service, host);
    set(&mut own, &["listen"], SocketAddr::new(site.bind(host), site.port(service)).to_string());
    if let Some(address) = site.relayed_sql().filter(|_| service == Service::Sql) {
        set(&mut own, &["listen"], address.to_string());
    }
    set(&mut own, &["tls"], format!("/etc/platbook/{service}"));
    if service != Service::Ingest {
        set(&mut own, &["access"], "/etc/platbook/access.toml");
        set(&mut own, &["auth"], true);
    }
    if !matches!(service, Service::Node | Service::Router | Service::Sql) {
        set(&mut own, &["router"], urls(site, Service::Router, host).join(","));
    }
    if service == Service::Console && site.has_sign_in() {
        set(&mut own, &["session_key"], session_key);
    }
    if service == Service::Sql && site.has_members() {
        set(&mut own, &["keys"], urls(site, Service::Console, host));
    }
    merge(&mut own, site.settings(service));
    // Commands such as `debug bundle` do not read the service's table.
    let routers = own.get("router").filter(|_| service != Service::Node).cloned();
    let routers = routers.unwrap_or_else(|| urls(site, Service::Router, host).join(",").into());
    let mut file = Table::new();
    set(&mut file, &["client", "router"], routers);
    set(&mut file, &["client", "tls"], format!("/etc/platbook/{service}"));
    merge(&mut file, site.common.clone());
    if let (Service::Warehouse, Some(at)) = (service, own.get("at")) {
        set(&mut file, &["sql", "at"], at.clone());
    }
    set(&mut file, &[service.name()], own);
    file
}

/// Completes the configuration of a node. It can form a cluster only if it is among the `peers`.
pub(super) fn with_peers(mut file: Table, peers: Vec<String>) -> Table {
    if !peers.is_empty() {
        set(&mut file, &["node", "peers"], peers);
    }
    file
}

/// Returns the configuration of the restore that runs on `host`.
pub(super) fn restore(site: &Site, host: &str) -> Table {
    let mut own = Table::new();
    // A restore must use a single router.
    set(&mut own, &["router"], urls(site, Service::Router, host).swap_remove(0));
    set(&mut own, &["tls"], format!("/etc/platbook/{RESTORE}"));
    set(&mut own, &["resume"], true);
    set(&mut own, &["deadline_ms"], RESTORE_DEADLINE_MS);
    merge(&mut own, site.restore.clone().unwrap_or_default());
    let mut file = site.common.clone();
    set(&mut file, &[RESTORE], own);
    file
}

fn specific(site: &Site, service: Service, host: &str) -> Table {
    let mut own = Table::new();
    let replicas = site.hosts_of(service);
    if service == Service::Node || CONSOLE_BACK_ENDS.contains(&service) {
        set(&mut own, &["data"], service.state_dir());
    }
    if matches!(service, Service::Ingest | Service::Pull) {
        // The replicas of a service share their location, so one answers for all.
        let first = |keeper| urls(site, keeper, host).into_iter().next();
        let keepers = [Service::Warehouse, Service::Backup];
        let awaited: Vec<_> = keepers.into_iter().filter_map(first).collect();
        if !awaited.is_empty() {
            set(&mut own, &["wait_for"], awaited.join(","));
        }
    }
    match service {
        Service::Node => {
            let machine = &site.hosts[host];
            set(&mut own, &["id"], machine.node.expect("the hosts were checked").get());
            set(&mut own, &["advertise"], site.address(service, host));
            // This also makes a node that has lost its disk rejoin.
            set(&mut own, &["join"], true);
            if let Some(zone) = &machine.zone {
                set(&mut own, &["zone"], zone.as_str());
            }
        }
        Service::Router => {
            let nodes = site.hosts_of(Service::Node).into_iter();
            let nodes: Vec<_> = nodes.map(|node| site.address(Service::Node, node)).collect();
            set(&mut own, &["nodes"], nodes);
        }
        Service::Comps if replicas.len() >= COMPS_GROUP_REPLICAS_MIN => {
            set(&mut own, &["group"], "comps");
            set(&mut own, &["member"], host);
            set(&mut own, &["member_url"], site.url(service, "{member}"));
        }
        Service::Alerts => {
            set(&mut own, &["public_url"], site.url(service, host));
            if let Some(url) = urls(site, Service::Comps, host).first() {
                set(&mut own, &["comps"], url.as_str());
            }
            if let Some(url) = site.text(Service::Console, "public_url") {
                let page = format!("{}/listing/{{id}}", url.trim_end_matches('/'));
                set(&mut own, &["listing_page"], page);
            }
        }
        Service::Warehouse | Service::Backup | Service::Sql => return storage(site, service, host),
        Service::Kafka => {
            let part = replicas.iter().take_while(|other| **other != host).count();
            set(&mut own, &["part"], format!("{part}/{}", replicas.len()));
        }
        Service::Pull => set(&mut own, &["member"], host),
        Service::Console => return console(site, host),
        Service::Ingest | Service::Search | Service::Comps => {}
    }
    own
}

/// Returns the keys of a service that uses the tables or the backup. Subcommands such as `verify`
/// have their own key for the location.
fn storage(site: &Site, service: Service, host: &str) -> Table {
    let mut own = Table::new();
    if service == Service::Backup {
        set(&mut own, &["from"], site.text(service, "to").unwrap_or_default());
        if site.count(service) > 1 {
            set(&mut own, &["group"], "backup");
            set(&mut own, &["member"], host);
        }
    } else {
        set(&mut own, &["at"], site.tables(service, host).expect("the services were checked"));
    }
    if service == Service::Warehouse {
        set(&mut own, &["to"], service.state_dir());
        set(&mut own, &["member"], host);
    }
    own
}

fn console(site: &Site, host: &str) -> Table {
    let mut own = Table::new();
    // The console already monitors the processes that it calls.
    let mut called = urls(site, Service::Router, host);
    for service in CONSOLE_BACK_ENDS {
        let configured = site.text(Service::Console, service.name()).map(str::to_string);
        if let Some(url) = configured.or(urls(site, service, host).into_iter().next()) {
            set(&mut own, &[service.name()], url.as_str());
            called.push(url);
        }
    }
    called.push(site.url(Service::Console, host));
    // The doctor that it runs for its findings needs them all.
    if site.text(Service::Console, "findings").is_some() {
        called.clear();
    }
    let mut monitored = monitors(site, &called);
    monitored.extend(site.relayed_sql().map(|address| format!("sql=postgresql://{address}")));
    set(&mut own, &["monitor"], monitored);
    if let Some(tables) = site.tables(Service::Console, host) {
        set(&mut own, &["warehouse"], tables);
    }
    let is_local = site.hosts[host].run.contains(&Service::Pull);
    let photos = site.text(Service::Pull, "photos");
    if let Some(photos) = photos.filter(|photos| is_bucket(photos) || is_local) {
        set(&mut own, &["photos"], photos);
    }
    own
}

/// Returns the URLs of a service, starting with the replica on the host `near`.
fn urls(site: &Site, service: Service, near: &str) -> Vec<String> {
    let mut hosts = site.hosts_of(service);
    hosts.sort_by_key(|host| *host != near);
    hosts.into_iter().map(|host| site.url(service, host)).collect()
}

/// Returns `NAME=URL` for every process that has metrics, unless its URL is among `except`.
fn monitors(site: &Site, except: &[String]) -> Vec<String> {
    let installation = site.installation();
    installation.monitors(|part| {
        part.service.has_metrics() && !except.contains(&installation.url(&part.name))
    })
}

/// Returns the configuration of the administrator, whose certificate is in `tls`.
pub(super) fn administrator(site: &Site, tls: &str) -> Table {
    let mut file = site.common.clone();
    set(&mut file, &["client", "router"], urls(site, Service::Router, ""));
    set(&mut file, &["client", "tls"], tls);
    let mut monitored = monitors(site, &[]);
    if site.relayed_sql().is_none() {
        monitored.extend(site.installation().monitors(|part| part.service == Service::Sql));
    }
    set(&mut file, &["client", "monitor"], monitored);
    if site.restore.is_some() {
        set(&mut file, &["doctor", "restoring"], true);
    }
    for service in [Service::Comps, Service::Alerts] {
        if let Some(url) = urls(site, service, "").first() {
            set(&mut file, &[service.name(), service.name()], url.as_str());
        }
    }
    let alerts = urls(site, Service::Alerts, "").into_iter().next().filter(|_| site.has_members());
    if let Some((alerts, url)) = alerts.zip(site.text(Service::Console, "public_url")) {
        set(&mut file, &["console", "invite", "alerts"], alerts);
        set(&mut file, &["console", "invite", "public_url"], url);
    }
    for (service, path) in [
        (Service::Warehouse, ["warehouse", "at"]),
        (Service::Warehouse, ["sql", "at"]),
        (Service::Backup, ["backup", "from"]),
    ] {
        if let Some(bucket) = site.text(service, "to").filter(|to| is_bucket(to)) {
            set(&mut file, &path, bucket);
        }
    }
    // `warehouse forget` must fail if it cannot reach the backup, so even a directory is named.
    if let Some(location) = site.text(Service::Backup, "to") {
        set(&mut file, &["warehouse", "backup"], location);
    }
    for key in ["brokers", "topic", "format"] {
        if let Some(value) = site.text(Service::Kafka, key) {
            set(&mut file, &["kafka", key], value);
        }
    }
    file
}

/// Returns the access file. `id_of` maps the name of a client to its SPIFFE ID.
pub(super) fn access(site: &Site, id_of: impl Fn(&str) -> String) -> Table {
    let mut file = Table::new();
    for (name, allow) in permissions::of_site(site) {
        set(&mut file, &["certificates", &id_of(name), "allow"], allow);
    }
    merge(&mut file, site.access.clone());
    file
}

/// Returns a Prometheus configuration, whose paths are relative to its file. JSON is valid YAML.
pub(super) fn prometheus(site: &Site) -> String {
    let processes = site.processes().into_iter().filter(|(service, _)| service.has_metrics());
    let targets: Vec<_> = processes.map(|(service, host)| site.address(service, host)).collect();
    let job = json!({
        "job_name": "platbook",
        "scheme": "https",
        "scrape_interval": "15s",
        "tls_config": {"ca_file": "ca.crt", "cert_file": "tls.crt", "key_file": "tls.key"},
        "static_configs": [{"targets": targets}],
    });
    format!("{:#}\n", json!({"rule_files": ["alarms.yml"], "scrape_configs": [job]}))
}
