//! Checks generated files with the code that will read them on the hosts.

use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use platbook_program::run::EXIT_NOT_FOUND;
use platbook_server::{AccessError, Clock, SecurityFlags};
use platbook_tls::{Role, Source};
use tempfile::NamedTempFile;
use toml::Table;

use super::site::Site;
use super::{RESTORE, config, permissions};
use crate::certs::Temporary;

/// Fails if a server would reject the access file or a key of its configuration.
pub(super) fn files(site: &Site) -> Result<()> {
    access(&site.access).context("in [access]")?;
    permissions::check_console(site).context("in [access]")?;
    let mut processes = site.processes();
    processes.dedup_by_key(|(service, _)| *service);
    for (service, host) in processes {
        let flags = member_flags(&site.settings(service))?;
        keys(service.name(), &config::process(site, service, host, ""), &flags)?;
    }
    if let Some(host) = site.restoring_host() {
        // A mistyped time would otherwise be found only after every service has been stopped.
        let at = site.restore.as_ref().and_then(|table| table.get("at")?.as_str());
        let flag = at.map(|at| format!("--at={at}"));
        keys(RESTORE, &config::restore(site, host), flag.as_slice())?;
    }
    Ok(())
}

/// The help checks the values of flags, but not those in a file.
fn member_flags(settings: &Table) -> Result<Vec<String>> {
    let Some(members) = settings.get("members") else { return Ok(Vec::new()) };
    let rules = members.as_array().map_or(std::slice::from_ref(members), Vec::as_slice);
    ensure!(!rules.is_empty(), "`members` is empty; list domains or addresses, or \"invited\"");
    Ok(rules.iter().map(|rule| format!("--members={}", rule.as_str().unwrap_or(""))).collect())
}

fn access(table: &Table) -> Result<()> {
    let file = temporary(table)?;
    let flags = SecurityFlags {
        tls: Some(Source::memory(Temporary::new()?.issue(Role::Router, "check")?)),
        access: Some(file.path().to_owned()),
        ..SecurityFlags::default()
    };
    match flags.open(Clock::system()) {
        Ok(_) => Ok(()),
        Err(AccessError::File { reason, .. }) => Err(anyhow!(reason)),
        Err(error) => Err(error.into()),
    }
}

/// Only a service's own program knows its keys, and it checks them before it prints its help.
pub(super) fn keys(service: &str, table: &Table, flags: &[String]) -> Result<()> {
    let file = temporary(table)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(service).args(flags).arg("--help").env("PLATBOOK_CONFIG", file.path());
    // An inherited value would name our own parent, and the child would exit as an orphan.
    command.env_remove(platbook_program::parent::VARIABLE);
    let output = command.output().with_context(|| format!("checking [{service}]"))?;
    if output.status.code() == Some(EXIT_NOT_FOUND.into()) {
        tracing::warn!(%service, "the service is not installed here; its keys are unchecked");
        return Ok(());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    let prefix = format!("platbook: {}: ", file.path().display());
    ensure!(output.status.success(), "{}", error.trim().trim_start_matches(&prefix));
    Ok(())
}

fn temporary(table: &Table) -> Result<NamedTempFile> {
    let file = NamedTempFile::new()?;
    std::fs::write(file.path(), toml::to_string(table)?)?;
    Ok(file)
}
