//! Deletes the keys and settings of processes that are no longer described.
//!
//! Only generated files are deleted. Certificates move to `retired`, because revoking one needs it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use platbook_installation::Service;

use super::site::Site;
use super::state::{TAKEOVER, entries, remove};
use super::{MEMBER_FILE, RESTORE};

pub(super) fn removed_processes(site: &Site, out: &Path) -> Result<()> {
    for name in entries(&out.join("hosts"))? {
        let dir = out.join("hosts").join(&name);
        // A link could be another name for the files of a described host.
        if !dir.symlink_metadata()?.is_dir() {
            continue;
        }
        let host = site.hosts.get(&name);
        for service in Service::ALL {
            if host.is_none_or(|host| !host.run.contains(&service)) {
                identity(out, &name, service.name())?;
                remove(&dir.join(format!("platbook-{service}.service")))?;
            }
        }
        if site.restoring_host() != Some(name.as_str()) {
            identity(out, &name, RESTORE)?;
        }
        if host.is_none() {
            remove_generated(&dir, &["access.toml", "install.sh", TAKEOVER])?;
        }
    }
    Ok(())
}

fn identity(out: &Path, host: &str, name: &str) -> Result<()> {
    let dir = out.join("hosts").join(host).join(name);
    let certificate = dir.join("tls.crt");
    if certificate.exists() {
        let retired = out.join("retired").join(host);
        fs::create_dir_all(&retired)
            .and_then(|()| fs::rename(&certificate, retired.join(format!("{name}.crt"))))
            .with_context(|| format!("cannot move {}", certificate.display()))?;
    }
    remove_generated(&dir, &["tls.key", "ca.crt", "platbook.toml", MEMBER_FILE])
}

/// Removes the files, and their directory unless it holds others.
fn remove_generated(dir: &Path, names: &[&str]) -> Result<()> {
    names.iter().try_for_each(|name| remove(&dir.join(name)))?;
    if entries(dir)?.is_empty() { remove(dir) } else { Ok(()) }
}
