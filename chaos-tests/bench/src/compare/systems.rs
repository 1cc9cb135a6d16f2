//! A common interface for starting and stopping the compared systems.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context;

use crate::postgres::{Postgres, Wal};
use crate::store::{RouterPlace, Store};
use crate::usage::Servers;

/// A system and its startup parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum System {
    Platbook { shards: u32, router: RouterPlace },
    Postgres { bin: PathBuf },
}

/// A running three-node cluster.
pub(super) enum Running {
    Platbook(Box<Store>, PathBuf),
    Postgres(Postgres),
}

impl System {
    /// Returns the display name.
    pub(super) fn name(&self) -> &'static str {
        match self {
            System::Platbook { .. } => "Platbook",
            System::Postgres { .. } => "PostgreSQL",
        }
    }

    /// Starts the system in the empty directory `dir`.
    pub(super) async fn start(&self, dir: &Path) -> anyhow::Result<Running> {
        let started = match self {
            System::Platbook { shards, router } => {
                let store = Store::start_with(*router, dir, 3, *shards).await?;
                Running::Platbook(Box::new(store), dir.to_owned())
            }
            System::Postgres { bin } => {
                Running::Postgres(Postgres::start(bin, dir, Wal::Replica).await?)
            }
        };
        Ok(started)
    }

    /// Starts the system in the empty directory `dir` with change capture enabled.
    pub(super) async fn start_followed(&self, dir: &Path) -> anyhow::Result<Running> {
        match self {
            System::Postgres { bin } => {
                Ok(Running::Postgres(Postgres::start(bin, dir, Wal::Logical).await?))
            }
            // Platbook always supports change capture.
            System::Platbook { .. } => self.start(dir).await,
        }
    }

    /// Returns the version that the system reports.
    pub(super) async fn version(&self) -> anyhow::Result<String> {
        match self {
            System::Platbook { .. } => Ok(env!("CARGO_PKG_VERSION").to_string()),
            System::Postgres { bin } => first_line(&bin.join("postgres"), "--version").await,
        }
    }
}

async fn first_line(binary: &Path, flag: &str) -> anyhow::Result<String> {
    let output = tokio::process::Command::new(binary).arg(flag).stdin(Stdio::null()).output();
    let output = output.await.with_context(|| format!("running {}", binary.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().unwrap_or_default().trim().to_string())
}

impl Running {
    /// Returns the processes and directories to measure.
    pub(super) fn servers(&self) -> Servers {
        match self {
            Running::Platbook(store, dir) => store.servers(dir),
            Running::Postgres(postgres) => postgres.servers(),
        }
    }

    /// Returns the total number of log syncs.
    pub(super) async fn syncs(&self) -> anyhow::Result<f64> {
        match self {
            Running::Platbook(store, _) => store.syncs().await,
            Running::Postgres(postgres) => postgres.syncs().await,
        }
    }

    /// Stops the cluster.
    pub(super) async fn stop(self) -> anyhow::Result<()> {
        match self {
            Running::Platbook(store, _) => Ok(store.cluster.stop().await?),
            Running::Postgres(postgres) => postgres.stop().await,
        }
    }
}
