//! Turns the directory of `platbook serve` into the first host of an ordinary installation.
//!
//! The server's settings are added to the description, and its CA becomes the site's. The data
//! moves when `deploy.sh` first reaches the host. Afterwards nothing refers to the directory.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use platbook_installation::Service;
use platbook_program::output;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::config::{edit_strings, merge, set};
use super::site::{Site, is_bucket};
use crate::certs::files;

/// The ID of a server's node.
pub(super) const NODE: NonZeroU32 = NonZeroU32::MIN;
/// The console's private port, if the public one has its usual number.
const SPARE_CONSOLE_PORT: u32 = 8093;

/// The file `run/handover.toml`, which the server writes at each start.
#[derive(Serialize, Deserialize)]
pub(crate) struct Handover {
    pub(crate) dir: PathBuf,
    /// The directory or prefix of the backup's parts.
    pub(crate) generation: Option<String>,
    /// One entry for each process.
    pub(crate) services: Vec<Service>,
    /// The names of the pulled sources.
    #[serde(default)]
    pub(crate) pulled: Vec<String>,
    pub(crate) tables: Table,
}

pub(super) struct Adoption {
    /// The directory on this machine.
    dir: PathBuf,
    server: Handover,
    /// The paths in the directory that a service's settings name, apart from its own data.
    named: BTreeSet<(Service, PathBuf)>,
}

impl Adoption {
    pub(super) fn read(dir: &Path) -> Result<Adoption> {
        let text = files::read(&dir.join("run/handover.toml"));
        let text = text.context("--adopt needs a server's data directory, and access to it")?;
        let server = toml::from_str(&text).ok().context("restart the server with this release")?;
        let mut adoption = Adoption { dir: dir.to_owned(), server, named: BTreeSet::new() };
        Service::ALL.into_iter().for_each(|service| adoption.relocate(service));
        Ok(adoption)
    }

    /// Points the service's paths to its own directory, because it will have its own user.
    fn relocate(&mut self, service: Service) {
        let Some(Value::Table(keys)) = self.server.tables.get_mut(service.name()) else { return };
        // The name of a source is no path, even if a file has the same name.
        for (key, value) in keys.iter_mut().filter(|(key, _)| *key != "source") {
            edit_strings(value, &mut |text| {
                let scheme = if text.starts_with("maildir:") { "maildir:" } else { "" };
                let path = Path::new(&text[scheme.len()..]);
                let is_photos = key == "photos" && !is_bucket(text);
                let is_path = path.is_absolute() || is_photos || self.dir.join(path).is_file();
                let path = self.server.dir.join(path);
                let inner = path.strip_prefix(&self.server.dir).ok().filter(|_| is_path);
                let Some(inner) = inner.filter(|inner| inner.iter().all(|it| it != "..")) else {
                    if path.is_file() {
                        tracing::warn!("let the user platbook-{service} read {}", path.display());
                        *text = path.display().to_string();
                    }
                    return;
                };
                let moved = if is_photos {
                    // The console reads them too, and cannot enter the directory of `pull`.
                    self.named.insert((Service::Pull, inner.to_owned()));
                    Path::new("/var/lib/platbook/photos").to_owned()
                } else if let Ok(own) = inner.strip_prefix(service.name()) {
                    Path::new(&service.state_dir()).join(own)
                } else {
                    self.named.insert((service, inner.to_owned()));
                    Path::new(&service.state_dir()).join(inner)
                };
                *text = format!("{scheme}{}", moved.display().to_string().trim_end_matches('/'));
            });
        }
    }

    /// Returns the description with the server's settings. Its own keys take precedence.
    pub(super) fn complete(&self, text: &str) -> Result<String> {
        let own: Table = text.parse()?;
        self.check_hosts(&toml::from_str(text)?)?;
        for source in [Service::Ingest, Service::Pull] {
            if self.server.services.iter().filter(|service| **service == source).count() > 1 {
                let limit = format!("the server has several sources of the kind [{source}]");
                ensure!(own.contains_key(source.name()), "{limit}; describe one in that table");
                output::line(&format!("Warning: {limit}; only the described one will run."))?;
            }
        }
        check_source_name(&self.server.pulled, &own)?;
        let mut tables = self.server.tables.clone();
        let public = tables.get("console").and_then(|keys| keys.get("public_listen")?.as_str());
        if public.is_some_and(|it| it.ends_with(&format!(":{}", Service::Console.default_port()))) {
            set(&mut tables, &["ports", "console"], SPARE_CONSOLE_PORT);
        }
        // Appending keeps the comments, but TOML cannot continue a table.
        if tables.keys().all(|name| !own.contains_key(name)) {
            return Ok(format!("{}\n\n{}", text.trim_end(), toml::to_string(&tables)?));
        }
        merge(&mut tables, own);
        Ok(toml::to_string(&tables)?)
    }

    fn check_hosts(&self, site: &Site) -> Result<()> {
        let name = site.host_of_node(NODE).context("give the server's host `node = 1`")?;
        let needed = self.server.services.iter().filter(|service| **service != Service::Node);
        let missing = needed.filter(|service| !site.hosts[name].run.contains(service));
        let missing = Vec::from_iter(missing.map(|it| it.name()).collect::<BTreeSet<_>>());
        ensure!(
            missing.is_empty(),
            "add {missing:?} to `run` of {name}; retire.sh can move services once they are adopted"
        );
        for service in &self.server.services {
            let keys = site.settings(*service);
            if let Some(key) = ["data", "database", "to"].iter().find(|it| keys.contains_key(**it))
            {
                let inherited = self.server.tables.get(service.name()).and_then(|it| it.get(key));
                ensure!(
                    keys.get(*key) == inherited,
                    "remove `{key}` from [{service}], which would start without the server's data"
                );
            }
        }
        Ok(())
    }

    /// Copies the CA and the session key, so that certificates and sessions stay valid.
    pub(super) fn import_credentials(&self, out: &Path) -> Result<()> {
        for (name, mode) in [("ca.key", 0o600), ("ca.crt", 0o644), ("session.key", 0o600)] {
            let text = files::read(&self.dir.join("ca").join(name))?;
            let present = files::read(&out.join("ca").join(name));
            ensure!(
                present.ok().is_none_or(|present| present == text),
                "{} belongs to another installation; choose a new --out",
                out.display()
            );
            super::write(&out.join("ca"), name, &text, mode)?;
        }
        Ok(())
    }

    /// Returns the script that moves the data on the server's host.
    pub(super) fn script(&self) -> String {
        let quote = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
        let quote_path = |path: &Path| quote(&path.display().to_string());
        let mut named = String::new();
        for (service, path) in &self.named {
            let is_photos = *service == Service::Pull && self.dir.join(path).is_dir();
            let action = if is_photos { "move_photos" } else { "copy_named" };
            named += &format!("    {action} {service} {}\n", quote_path(path));
        }
        let generation = self.server.generation.as_deref().filter(|it| !is_bucket(it));
        include_str!("scripts/adopt.sh")
            .replace("\"@SERVER@\"", &quote_path(&self.server.dir))
            .replace("\"@GENERATION@\"", &quote(generation.unwrap_or_default()))
            .replace("    # @NAMED@\n", &named)
    }
}

/// Fails if the description would pull under a new name, which abandons the stored listings.
fn check_source_name(pulled: &[String], description: &Table) -> Result<()> {
    let is_kept = match description.get("pull").and_then(|keys| keys.get("source")?.as_str()) {
        Some(name) => pulled.is_empty() || pulled.iter().any(|known| known == name),
        None => pulled.len() <= 1,
    };
    ensure!(is_kept, "set `source` in [pull] to its name on the server, one of {pulled:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_adopted_source_must_keep_its_name() {
        let pulled = ["main", "east"].map(String::from);
        for (count, text, is_accepted) in [
            (0, "pull.source = 'new'", true),
            (1, "pull.url = 'a'", true),
            (1, "pull.source = 'new'", false),
            (2, "pull.url = 'a'", false),
            (2, "pull.source = 'east'", true),
        ] {
            let result = check_source_name(&pulled[..count], &text.parse().unwrap());
            assert_eq!(result.is_ok(), is_accepted, "{count}: {text}");
        }
    }
}
