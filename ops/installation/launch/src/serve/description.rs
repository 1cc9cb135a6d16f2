//! Describes the server in the form that `platbook setup` reads, with a table for each service.

use std::collections::BTreeSet;

use platbook_installation::Service;
use toml::{Table, Value};

use super::server::{Process, Server};
use super::{backup, https, memory};
use crate::setup::{HOST, merge, set};

/// Returns the description. It omits the user's keys of the sources, because several may share a
/// service.
pub(super) fn describe(server: &Server) -> Table {
    let mut description = Table::new();
    let tables = &mut description;
    host(server, tables);
    storage(server, tables);
    console(server, tables);
    https::configure(server, tables);
    email(server, tables);
    memory::configure(server, tables);

    // The user's keys come last, and override the defaults above.
    for (key, value) in &server.file {
        if !value.is_table() || key == "fields" {
            set(tables, &["common", key], value.clone());
        }
    }
    for process in server.processes.iter().filter(|one| !one.is_source()) {
        merge(tables, Table::from_iter([(process.name.clone(), process.keys.clone().into())]));
    }
    // The queues share an identity, whose permissions depend on this key.
    let tracks = |one: &Process| one.keys.get("track_history") == Some(&Value::Boolean(true));
    if server.processes.iter().any(|one| one.service == Service::Ingest && tracks(one)) {
        set(tables, &["ingest", "track_history"], true);
    }
    description
}

fn host(server: &Server, tables: &mut Table) {
    let mut services = BTreeSet::new();
    for process in &server.processes {
        let service = process.service.name();
        if services.insert(service) {
            set(tables, &["ports", service], u32::from(server.ports[&process.name]));
        }
    }
    set(tables, &["hosts", HOST, "node"], 1);
    set(tables, &["hosts", HOST, "run"], Vec::from_iter(services));
}

fn storage(server: &Server, tables: &mut Table) {
    for service in ["node", "search", "comps", "alerts"] {
        set(tables, &[service, "data"], server.installation.path(service));
    }
    set(tables, &["warehouse", "to"], server.installation.path("warehouse"));
    if let Some(hours) = server.derived_retention_hours {
        set(tables, &["warehouse", "derived_retention_hours"], hours);
    }
    // The node gets another port if `ports.json` is lost.
    set(tables, &["node", "readdress"], true);
    backup::configure(server, tables);
    if let Some(zone) = server.settings.time_zone.as_deref() {
        set(tables, &["router", "time_zone"], zone);
        set(tables, &["warehouse", "time_zone"], zone);
    }
}

fn console(server: &Server, tables: &mut Table) {
    let settings = &server.settings;
    set(tables, &["console", "operator"], true);
    set(tables, &["console", "public_listen"], settings.listen().to_string());
    set(tables, &["console", "public_url"], settings.public_url());
    set(tables, &["console", "sql_server"], server.installation.address("sql"));
    // Even on loopback the site is private, because a proxy or a tunnel may lead there.
    let mut members = settings.members.clone();
    if members.is_empty() {
        members.push("invited".to_string());
    }
    set(tables, &["console", "members"], members);
    set(tables, &["console", "sign_in"], true);
    if !settings.administrator.is_empty() {
        set(tables, &["console", "administrator"], settings.administrator.clone());
    }
    set(tables, &["sql", "keys"], server.installation.url("console"));
    set(tables, &["console", "cache"], server.installation.path("console"));
    set(tables, &["console", "uploads"], server.installation.path("uploads"));
    set(tables, &["console", "findings"], server.installation.path("findings.json"));
    set(tables, &["console", "monitor"], server.installation.monitors(|_| true));
    let mut sources = server.processes.iter().filter(|one| one.is_source());
    if let Some(photos) = sources.find_map(|source| source.keys.get("photos")) {
        set(tables, &["console", "photos"], photos.clone());
    }
}

fn email(server: &Server, tables: &mut Table) {
    let settings = &server.settings;
    let url = settings.public_url();
    set(tables, &["alerts", "listing_page"], format!("{url}/listing/{{id}}"));
    set(tables, &["alerts", "public_url"], url);
    if let Some(smtp) = settings.smtp.as_deref() {
        set(tables, &["alerts", "smtp"], smtp);
    }
    let default = settings.domain.as_ref().map(|domain| format!("Platbook <platbook@{domain}>"));
    if let Some(from) = settings.from.clone().or(default) {
        set(tables, &["alerts", "from"], from);
    }
}
