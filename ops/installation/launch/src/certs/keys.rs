//! Certificates for every process of a local cluster, with the rotation steps used by chaos tests.

use std::path::{Path, PathBuf};

use platbook_tls::Role;

use super::authority::Authority;
use super::{Holder, LEAF_DAYS, Scope, files, leaf, now};

/// A tmpfs that keeps keys off the disk. The system temporary directory is the fallback.
const MEMORY: &str = "/dev/shm";

/// A temporary directory with a subdirectory per process (`node-1`, `router` and so on), removed on
/// drop.
pub struct Keys {
    dir: tempfile::TempDir,
    nodes: usize,
    /// The trusted CAs, oldest first. The last one signs new certificates.
    authorities: Vec<Authority>,
}

impl Keys {
    /// Issues certificates for `nodes` nodes, a router, an ingester and an administrator.
    pub fn new(nodes: usize) -> anyhow::Result<Keys> {
        let mut builder = tempfile::Builder::new();
        let builder = builder.prefix("platbook-keys-");
        let dir = builder.tempdir_in(MEMORY).or_else(|_| builder.tempdir())?;
        let authorities = vec![Authority::new("platbook", now())?];
        let made = Keys { dir, nodes, authorities };
        made.issue()?;
        Ok(made)
    }

    /// Returns the parent of the per-process directories.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the path of the CA bundle for clients.
    pub fn authority(&self) -> PathBuf {
        self.path().join("operator").join("ca.crt")
    }

    /// Returns the number of trusted CAs.
    pub fn trusted(&self) -> usize {
        self.authorities.len()
    }

    /// Creates a CA and adds it to every trust bundle.
    pub fn add_authority(&mut self) -> anyhow::Result<()> {
        self.authorities.push(Authority::new("platbook", now())?);
        for (_, dir) in self.processes() {
            files::replace(&self.path().join(dir), &[("ca.crt", self.bundle().as_bytes(), 0o644)])?;
        }
        Ok(())
    }

    /// Reissues every certificate from the newest CA.
    pub fn issue(&self) -> anyhow::Result<()> {
        let newest = self.authorities.last().expect("there is always at least one CA");
        for (role, name) in self.processes() {
            let holder = if role == Role::Client {
                Holder::client(&name, Scope::of_names(["read", "ingest", "follow"]))
            } else {
                Holder::of_role(role, &name)
            };
            let mut pem = leaf::issue(newest, &holder, &[], (now(), LEAF_DAYS))?;
            pem.authorities = self.bundle().into_bytes();
            files::save(&self.path().join(&name), &pem)?;
        }
        Ok(())
    }

    /// Removes all but the newest CA from every trust bundle.
    pub fn drop_old_authorities(&mut self) -> anyhow::Result<()> {
        self.authorities.drain(..self.authorities.len() - 1);
        for (_, dir) in self.processes() {
            files::replace(&self.path().join(dir), &[("ca.crt", self.bundle().as_bytes(), 0o644)])?;
        }
        Ok(())
    }

    fn bundle(&self) -> String {
        self.authorities.iter().map(|authority| authority.bundle.as_str()).collect()
    }

    fn processes(&self) -> Vec<(Role, String)> {
        let nodes = (1..=self.nodes).map(|id| (Role::Node, format!("node-{id}")));
        let others =
            [(Role::Router, "router"), (Role::Client, "ingest"), (Role::Operator, "operator")];
        nodes.chain(others.map(|(role, name)| (role, name.to_string()))).collect()
    }
}
