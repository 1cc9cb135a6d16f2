//! Lets client commands find a running `platbook dev` or demo.
//!
//! Each keeps a configuration file for its clients in the user's state directory, and locks it. The
//! kernel releases the lock, so the file of a killed process is never taken for a running one.

use std::fs::{self, File, TryLockError};
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use platbook_installation::{Installation, Service};
use tempfile::NamedTempFile;
use tokio::net::TcpSocket;
use toml::Table;

use crate::setup::set;

const PREFIX: &str = "local-";
/// The services that a command calls at a default address, with the table and key that replace it.
const CALLED: [(Service, [&str; 2]); 4] = [
    (Service::Router, ["client", "router"]),
    (Service::Search, ["search", "search"]),
    (Service::Comps, ["comps", "comps"]),
    (Service::Alerts, ["alerts", "alerts"]),
];

/// Returns the directory in which the installations of this user are recorded.
pub(crate) fn state_dir() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    Some(state.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?.join("platbook"))
}

/// The record of this process's installation. Dropping it removes the record.
#[derive(Default)]
pub(crate) struct Announcement {
    path: Option<PathBuf>,
    /// Every version stays locked, because another process may just have opened an earlier one.
    locks: Vec<File>,
}

impl Announcement {
    /// Records `installation`, or replaces its record. A failure is only logged.
    pub(crate) fn publish(&mut self, installation: &Installation) {
        let dir = state_dir().context("there is no home directory");
        if let Err(error) = dir.and_then(|dir| self.publish_in(&dir, installation)) {
            tracing::warn!(%error, "other commands will need the addresses of this installation");
        }
    }

    fn publish_in(&mut self, dir: &Path, installation: &Installation) -> Result<()> {
        fs::create_dir_all(dir)?;
        for stale in records(dir).filter(|path| !is_locked(path)) {
            // Another start may have removed it just now.
            let _ = fs::remove_file(stale);
        }
        // The file gets its name last, so that nobody sees it incomplete or unlocked.
        let mut draft = NamedTempFile::new_in(dir)?;
        draft.write_all(toml::to_string(&client_configuration(installation)?)?.as_bytes())?;
        draft.as_file().lock()?;
        let name = || dir.join(format!("{PREFIX}{:016x}.toml", rand::random::<u64>()));
        self.locks.push(draft.persist(self.path.get_or_insert_with(name))?);
        Ok(())
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            // A file that remains is unlocked, and the next start removes it.
            let _ = fs::remove_file(path);
        }
    }
}

fn client_configuration(installation: &Installation) -> Result<Table> {
    let mut installation = installation.clone();
    // Commands run in other directories.
    installation.dir = std::path::absolute(&installation.dir)?;
    let mut file = Table::new();
    let monitors = installation.monitors(|part| part.service != Service::Router);
    set(&mut file, &["client", "monitor"], monitors);
    if installation.queue.is_some() {
        set(&mut file, &["feed", "send", "queue_url"], installation.queue_url());
    }
    let others = [
        (Service::Alerts, ["console", "alerts"]),
        (Service::Console, ["console", "public_url"]),
        (Service::Warehouse, ["warehouse", "warehouse"]),
        (Service::Warehouse, ["sql", "warehouse"]),
        (Service::Backup, ["backup", "from"]),
        (Service::Backup, ["warehouse", "backup"]),
    ];
    for (service, key) in CALLED.into_iter().chain(others) {
        if let Some(place) = installation.place(service) {
            set(&mut file, &key, place);
        }
    }
    Ok(file)
}

/// A running installation.
#[derive(Debug)]
pub(crate) struct Found {
    /// The configuration file for its clients.
    pub(crate) config: PathBuf,
    /// The URL of its router.
    pub(crate) router: String,
}

/// Returns the running installations that a command may use instead of the default addresses.
pub(crate) fn find() -> Vec<Found> {
    state_dir().map(|dir| find_in(&dir, has_listener)).unwrap_or_default()
}

/// Whatever listens at a default address is what the command has been told to expect, so an
/// installation qualifies only if every such listener is its own.
fn find_in(dir: &Path, has_listener: impl Fn(SocketAddr) -> bool) -> Vec<Found> {
    let read = |config: PathBuf| {
        let file: Table = fs::read_to_string(&config).ok()?.parse().ok()?;
        let url = |[table, key]: [&str; 2]| file.get(table)?.get(key)?.as_str();
        let is_displaced = CALLED.into_iter().any(|(service, key)| {
            let default = SocketAddr::from((Ipv4Addr::LOCALHOST, service.default_port()));
            url(key) != Some(&format!("http://{default}")) && has_listener(default)
        });
        let router = url(["client", "router"]).filter(|_| !is_displaced)?.to_string();
        Some(Found { config, router })
    };
    records(dir).filter(|path| is_locked(path)).filter_map(read).collect()
}

/// Binds without listening. That sends nothing, and cannot keep a server from starting.
fn has_listener(address: SocketAddr) -> bool {
    let bind = |socket: TcpSocket| socket.set_reuseaddr(true).and_then(|()| socket.bind(address));
    TcpSocket::new_v4().and_then(bind).is_err()
}

fn records(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let is_record = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().starts_with(PREFIX);
    entries.filter(is_record).map(|entry| entry.path())
}

/// Returns whether a running process holds the lock of the file.
pub(crate) fn is_locked(path: &Path) -> bool {
    let file = File::open(path);
    file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn announce(dir: &Path, port: u16) -> Announcement {
        let servers = [format!("127.0.0.1:{port}"), "q:1".to_string(), "i:1".to_string()];
        let mut announcement = Announcement::default();
        announcement.publish_in(dir, &Installation::local(dir, Vec::new(), servers)).unwrap();
        announcement
    }

    fn routers(dir: &Path, listening: &[u16]) -> Vec<String> {
        let found = find_in(dir, |address| listening.contains(&address.port()));
        found.into_iter().map(|found| found.router).collect()
    }

    #[test]
    fn an_installation_is_not_found_while_another_has_a_default_address() {
        let dir = tempfile::tempdir().unwrap();
        let _moved = announce(dir.path(), 9_000);
        assert_eq!(routers(dir.path(), &[]), ["http://127.0.0.1:9000"]);
        for port in [8_080, 8_081, 8_082, 8_088] {
            assert!(routers(dir.path(), &[port]).is_empty(), "{port}");
        }
        let _usual = announce(dir.path(), 8_080);
        assert_eq!(routers(dir.path(), &[8_080]), ["http://127.0.0.1:8080"]);
    }

    #[test]
    fn the_record_of_a_killed_process_is_ignored_and_then_removed() {
        let dir = tempfile::tempdir().unwrap();
        // A kill closes the file, and runs no destructor.
        announce(dir.path(), 9_000).path.take();
        assert_eq!(records(dir.path()).count(), 1);
        assert!(routers(dir.path(), &[]).is_empty());
        drop(announce(dir.path(), 9_100));
        assert_eq!(records(dir.path()).count(), 0);
    }

    #[test]
    fn a_listener_is_detected_only_while_it_is_open() {
        let listener =
            std::net::TcpListener::bind(&platbook_installation::free_addresses(1).unwrap()[0])
                .unwrap();
        let address = listener.local_addr().unwrap();
        assert!(has_listener(address));
        drop(listener);
        assert!(!has_listener(address));
    }
}
