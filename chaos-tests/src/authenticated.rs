//! A test fixture: one node with an embedded router that requires credentials.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::beside::{program, ready};
use crate::cluster::free_addresses;
use crate::{Error, Process, Program};

/// The permissions of the client certificates.
const CLIENTS: &str = "read,write,follow";

/// A store with two shards. Its directory holds the operator certificate `admin` and the client
/// certificates `service` and `other`.
#[derive(Debug)]
pub struct AuthenticatedStore {
    /// The address of the router, which also accepts bearer tokens without TLS.
    pub router_address: String,
    dir: PathBuf,
    _node: Option<Process>,
}

impl AuthenticatedStore {
    /// Issues the certificates in `dir` and starts the store.
    ///
    /// # Panics
    ///
    /// Panics if a certificate cannot be issued.
    pub async fn start(dir: &Path) -> Result<AuthenticatedStore, Error> {
        let addresses = free_addresses(2)?;
        let (listen, router_address) = (&addresses[0], addresses[1].clone());
        let store = AuthenticatedStore { router_address, dir: dir.to_owned(), _node: None };
        store.certs("init ca");
        store.certs("issue node 1 --ca ca --out node");
        store.certs("issue operator admin --ca ca --out admin");
        for name in ["service", "other"] {
            store.certs(&format!("issue client {name} --allow {CLIENTS} --ca ca --out {name}"));
        }
        let flags = format!(
            "node --id 1 --shards 2 --auth --listen {listen} --peers 1={listen} --router {}",
            store.router_address
        );
        let mut args: Vec<_> = flags.split(' ').map(Into::into).collect();
        args.extend(["--data".into(), dir.join("data").into()]);
        args.extend(["--tls".into(), dir.join("node").into()]);
        let (name, binary, logs) = ("node".to_string(), program("platbook"), dir.join("logs"));
        let node = Process::start(Program { name, binary, args, env: Vec::new(), logs })?;
        ready(&store.router_address).await?;
        Ok(AuthenticatedStore { _node: Some(node), ..store })
    }

    /// Runs `platbook certs` in the store's directory and returns its output.
    ///
    /// # Panics
    ///
    /// Panics if the command fails.
    pub fn certs(&self, line: &str) -> String {
        let mut command = Command::new(program("platbook"));
        command.arg("certs").args(line.split(' '));
        self.output(command).unwrap_or_else(|error| panic!("certs {line}: {error}"))
    }

    /// Returns the environment that connects a command with the named certificate.
    pub fn env(&self, certificate: &str) -> Vec<(String, String)> {
        let tls = self.dir.join(certificate).display().to_string();
        let router = format!("https://{}", self.router_address);
        vec![("PLATBOOK_ROUTER".into(), router), ("PLATBOOK_TLS".into(), tls)]
    }

    /// Runs `platbook` with the named certificate, and returns its standard output.
    ///
    /// # Errors
    ///
    /// Returns the standard error of a command that fails.
    pub fn run(&self, certificate: &str, line: &str) -> Result<String, String> {
        let mut command = Command::new(program("platbook"));
        command.args(line.split(' ')).envs(self.env(certificate));
        self.output(command)
    }

    fn output(&self, mut command: Command) -> Result<String, String> {
        let output = command.current_dir(&self.dir).stdin(Stdio::null()).output();
        let output = output.map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}
