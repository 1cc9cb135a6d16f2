//! Runs commands of the `platbook` program with the console's own connection and configuration.

use std::ffi::OsString;
use std::path::Path;
use std::process::Stdio;

use platbook_client::ClientFlags;
use platbook_program::{parent, sibling};
use tokio::process::Command;

/// What precedes the error with which a command ends.
pub(super) const ERROR_PREFIX: &str = "platbook: ";

#[derive(Clone, Default)]
pub(super) struct Launcher {
    env: Vec<(&'static str, OsString)>,
}

impl Launcher {
    pub(super) fn new(client: &ClientFlags, config: Option<&Path>) -> Launcher {
        let mut env = client.env();
        env.extend(config.map(|file| ("PLATBOOK_CONFIG", file.into())));
        Launcher { env }
    }

    /// Prepares a command that prints JSON, and cannot outlive its handle or the console.
    pub(super) fn command(&self, name: &str) -> anyhow::Result<Command> {
        let mut command = Command::new(sibling::find("platbook", "ops/cli")?);
        command.args([name, "--output=ndjson", "--log=error"]).envs(self.env.clone());
        command.env(parent::VARIABLE, std::process::id().to_string()).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(command)
    }
}
