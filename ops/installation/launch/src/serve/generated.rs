//! Writes the directory `run`, and keeps its certificates current.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use toml::{Table, Value};

use super::description::describe;
use super::server::{Process, Server};
use super::settings::InvalidSettings;
use super::{directory, handover};
use crate::setup::{Credentials, OneHost, set};

const HEADER: &str = "# Generated at every start. Change serve.toml instead of this file.\n";
/// A certificate is renewed two months before it expires. Checks are far more frequent, so that
/// the processes also recover soon after the clock has jumped.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Writes the configuration and the certificate of every process and of the administrator.
pub(super) fn write(server: &Server) -> Result<()> {
    let description = describe(server);
    let host = OneHost::new(&description)?;
    let credentials = renew(server)?;
    let session_key = credentials.session_key()?;
    let run = server.installation.dir.join("run");
    for process in &server.processes {
        let file = configuration(server, &host, process, &session_key);
        if !process.keys.is_empty() {
            OneHost::check(process.service, &file).context(InvalidSettings)?;
        }
        write_toml(&run.join(&process.name), "platbook.toml", &file)?;
    }
    write_toml(&run, "access.toml", &host.access(&credentials))?;
    write_toml(&run, "admin.toml", &administrator(server, &host, &description))?;
    write_toml(&run, "handover.toml", &handover::describe(server, description)?)
}

fn write_toml(dir: &Path, name: &str, table: &Table) -> Result<()> {
    directory::write(dir, name, &format!("{HEADER}{}", toml::to_string_pretty(table)?))
}

fn configuration(server: &Server, host: &OneHost, process: &Process, session_key: &str) -> Table {
    let Process { name, service, keys } = process;
    let tls = server.installation.path(&format!("run/{name}"));
    let mut file =
        host.process(*service, &tls, &server.installation.path("run/access.toml"), session_key);
    set(&mut file, &[service.name(), "listen"], server.installation.address(name));
    // The description has this key if any queue does.
    if let Some(Value::Table(ingest)) = file.get_mut("ingest") {
        ingest.remove("track_history");
    }
    set(&mut file, &[service.name()], keys.clone());
    file
}

/// Unlike the administrator of a cluster, this one shares a disk with the services.
fn administrator(server: &Server, host: &OneHost, description: &Table) -> Table {
    let mut file = host.administrator(&server.installation.path("run/admin"));
    set(&mut file, &["client", "monitor"], server.installation.monitors(|_| true));
    set(&mut file, &["search", "search"], server.installation.url("search"));
    set(&mut file, &["console", "alerts"], server.installation.url("alerts"));
    set(&mut file, &["console", "public_url"], server.settings.public_url());
    for (service, path) in [
        ("warehouse", ["warehouse", "at"]),
        ("warehouse", ["sql", "at"]),
        ("backup", ["backup", "from"]),
        ("backup", ["warehouse", "backup"]),
    ] {
        if let Some(location) = description.get(service).and_then(|keys| keys.get("to")) {
            set(&mut file, &path, location.clone());
        }
    }
    file
}

/// Replaces the certificates that are missing, invalid or due. Their holders reload them.
fn renew(server: &Server) -> Result<Credentials> {
    let mut credentials = Credentials::open(&server.installation.dir.join("ca"))?;
    let run = server.installation.dir.join("run");
    let host = OneHost::new(&describe(server))?;
    for process in &server.processes {
        credentials.provide(&run.join(&process.name), &host, process.service)?;
    }
    credentials.provide_administrator(&run.join("admin"))?;
    Ok(credentials)
}

/// Renews the certificates until the future is dropped.
pub(super) async fn keep_renewing(server: &Server) {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        if let Err(error) = renew(server) {
            tracing::error!(error = format!("{error:#}"), "cannot renew the internal certificates");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;

    use toml::Value;

    use super::*;

    /// Returns the own table of each process.
    fn tables(text: &str) -> BTreeMap<String, Value> {
        let server = Server::example(text).unwrap();
        let host = OneHost::new(&describe(&server)).unwrap();
        let table = |process: &Process| {
            let file = configuration(&server, &host, process, "key");
            (process.name.clone(), file[process.service.name()].clone())
        };
        server.processes.iter().map(table).collect()
    }

    #[test]
    fn every_process_requires_credentials_and_stays_in_the_directory() {
        for (name, table) in tables("[serve]\nbackup = '/backup'") {
            assert_eq!(table["auth"].as_bool(), Some(true), "{name}");
            assert!(table["listen"].as_str().unwrap().starts_with("127.0.0.1:"), "{name}");
            let text = table.to_string();
            assert!(!text.contains("/etc/") && !text.contains("/var/"), "{text}");
        }
    }

    #[test]
    fn sources_share_the_budget_but_neither_ports_nor_credentials() {
        let tables = tables(
            "pull.token = 'secret'\n[serve]\npull = 'a'\nqueue = 'b'\n\
             sources = { east.url = 'c', west.queue-url = 'd' }",
        );
        assert_eq!(tables["pull"]["token"].as_str(), Some("secret"));
        assert_eq!(tables["pull-east"].get("token"), None);
        assert_ne!(tables["pull"]["listen"], tables["pull-east"]["listen"]);
        assert_eq!(tables["ingest-west"]["queue_url"].as_str(), Some("d"));
        assert_eq!(tables["ingest-west"]["held_bytes_max"].as_integer(), Some(128 << 20));
        assert!(tables["console"]["monitor"].to_string().contains("ingest-west=https://"));
    }

    #[test]
    fn a_queue_that_tracks_the_history_may_read_and_affects_no_other_queue() {
        let queues = "[serve]\nqueue = 'a'\n[serve.sources.west]\nqueue-url = 'b'\n";
        let tracking = format!("{queues}track-history = true");
        let tables = tables(&tracking);
        assert_eq!(tables["ingest-west"]["track_history"].as_bool(), Some(true));
        assert_eq!(tables["ingest"].get("track_history"), None);
        let described = |text: &str| describe(&Server::example(text).unwrap())["ingest"].clone();
        assert_eq!(described(&tracking).get("track_history"), Some(&Value::Boolean(true)));
        assert_eq!(described(queues).get("track_history"), None);
    }

    #[test]
    fn a_pulled_source_is_named_after_its_table_here_and_in_a_cluster() {
        for (text, process, source) in [
            ("serve.pull = 'a'", "pull", "main"),
            ("pull.url = 'b'", "pull", "main"),
            ("pull = { url = 'b', source = 'own' }", "pull", "own"),
            ("serve.sources.east.url = 'a'", "pull-east", "east"),
        ] {
            assert_eq!(tables(text)[process]["source"].as_str(), Some(source));
            let server = Server::example(text).unwrap();
            let handover = handover::describe(&server, describe(&server)).unwrap();
            assert_eq!(handover["tables"]["pull"]["source"].as_str(), Some(source));
            assert_eq!(handover["pulled"], Value::from(vec![source]));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_server_replaces_only_the_certificates_that_need_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut server = Server::example("").unwrap();
        server.installation.dir = dir.path().to_owned();
        renew(&server).unwrap();
        let path = |name: &str| dir.path().join("run").join(name).join("tls.crt");
        let valid = fs::read(path("node")).unwrap();
        fs::write(path("search"), "").unwrap();
        let renewing = tokio::time::timeout(RENEWAL_INTERVAL * 2, keep_renewing(&server));
        renewing.await.unwrap_err();
        assert_eq!(fs::read(path("node")).unwrap(), valid);
        assert!(fs::read_to_string(path("search")).unwrap().contains("BEGIN CERTIFICATE"));
    }
}
