//! The files of `platbook serve`, which is an installation of one host without systemd units.
//!
//! They come from the same generators as those of a cluster. The identities and permissions are
//! therefore the same, and the services keep their consumer groups when the installation grows.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use platbook_installation::Service;
use platbook_tls::Role;
use toml::Table;

use super::config::{self, set};
use super::site::Site;
use super::{check, permissions, session_key, state};
use crate::certs::{Holder, Provisioner, ProvisionerArgs};

/// The name of the only host.
pub(crate) const HOST: &str = "127.0.0.1";

/// A description whose only host is [`HOST`].
pub(crate) struct OneHost(Site);

impl OneHost {
    /// Skips the checks of a user's description: this one names its own addresses and credentials,
    /// and its paths never become words of a script.
    pub(crate) fn new(description: &Table) -> Result<OneHost> {
        Ok(OneHost(description.clone().try_into()?))
    }

    /// Returns the configuration of a process whose certificate is in `tls`.
    pub(crate) fn process(&self, service: Service, tls: &str, access: &str, key: &str) -> Table {
        let mut file = config::process(&self.0, service, HOST, key);
        set(&mut file, &["client", "tls"], tls);
        set(&mut file, &[service.name(), "tls"], tls);
        if service != Service::Ingest {
            set(&mut file, &[service.name(), "access"], access);
        }
        if service == Service::Node { config::with_peers(file, self.0.peers()) } else { file }
    }

    /// Returns the configuration of the administrator, whose certificate is in `tls`.
    pub(crate) fn administrator(&self, tls: &str) -> Table {
        config::administrator(&self.0, tls)
    }

    /// Returns the access file.
    pub(crate) fn access(&self, credentials: &Credentials) -> Table {
        config::access(&self.0, |client| credentials.ca.id_of(Role::Client, client))
    }

    /// Fails if the service's program does not know a key of its configuration.
    pub(crate) fn check(service: Service, file: &Table) -> Result<()> {
        check::keys(service.name(), file, &[])
    }
}

/// The CA and the console's session key.
pub(crate) struct Credentials {
    dir: PathBuf,
    ca: Provisioner,
}

impl Credentials {
    /// Opens or creates the directory. Certificates are judged and issued as of this moment.
    pub(crate) fn open(dir: &Path) -> Result<Credentials> {
        let open = |dir: &Path| Provisioner::open(dir, &ProvisionerArgs::default(), Vec::new());
        if !dir.try_exists()? {
            // An interrupted first start must not leave half a CA.
            let new = dir.with_extension("new");
            state::remove(&new)?;
            open(&new)?;
            session_key(&new.join("session.key"))?;
            std::fs::rename(&new, dir).with_context(|| format!("creating {}", dir.display()))?;
        }
        Ok(Credentials { dir: dir.to_owned(), ca: open(dir)? })
    }

    pub(crate) fn session_key(&self) -> Result<String> {
        session_key(&self.dir.join("session.key"))
    }

    /// Ensures that `dir` has a current certificate for the service.
    pub(crate) fn provide(&mut self, dir: &Path, host: &OneHost, service: Service) -> Result<()> {
        self.ca.provide(dir, &permissions::of_process(&host.0, service, HOST), &[])
    }

    /// Ensures that `dir` has a current certificate for the administrator.
    pub(crate) fn provide_administrator(&mut self, dir: &Path) -> Result<()> {
        self.ca.provide(dir, &Holder::of_role(Role::Operator, "admin"), &[])
    }
}
