//! The adapter between the suite and one sink.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::{Expected, Scenario};

/// The guarantee that a sink gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The destination is a copy of the store and must equal it after every scenario.
    Copy,
    /// A copy that belongs to one cluster. If the cluster is replaced, the sink must report the
    /// gap, exit with an error and leave the destination intact.
    CopyOfOneCluster,
    /// The sink reacts to changes and stores its position. It must deliver every change that is not
    /// part of a gap that it reports.
    DurableEvents,
    /// The sink reacts to changes while it runs and stores nothing. To cause a gap, the suite
    /// disconnects it instead of stopping it.
    LiveEvents,
}

/// A temporary failure of the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Requests receive no response.
    Stall,
    /// Requests are slowed down or asked to back off.
    Throttle,
    /// Writes are refused.
    Reject,
}

/// The environment of one test.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The scenario, so that an adapter can start an expensive destination only when necessary.
    pub scenario: Scenario,
    /// An empty directory for the adapter and the sink.
    pub dir: PathBuf,
    /// The URL of the router, for the adapter's own commands, such as `verify`.
    pub router: String,
    /// The `host:port` on which the sink will listen.
    pub address: String,
}

/// The command line of a sink. The suite appends `--router` and `--listen`.
#[derive(Clone, Debug)]
pub struct Launch {
    /// The program.
    pub binary: PathBuf,
    /// The arguments, which should select the shortest commit interval.
    pub args: Vec<String>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
}

/// A sink under test, together with its destination.
#[allow(async_fn_in_trait, reason = "scenarios run on the test's thread")]
pub trait Subject: Sized {
    /// The guarantee to check.
    const KIND: Kind;
    /// Whether the sink's wall clock is shifted together with the store's, by libfaketime, in the
    /// scenario that lets delete markers expire.
    const SHARES_STORE_CLOCK: bool = true;

    /// Creates an empty destination.
    async fn create(setup: &Setup) -> Result<Self>;

    /// Returns the command line. Called before every start.
    fn launch(&self) -> Launch;

    /// Called after every start, once the sink is ready, for example to subscribe to events.
    async fn on_ready(&mut self) -> Result<()> {
        Ok(())
    }

    /// Reads the destination and compares it with `expected`. Retried until it succeeds or times
    /// out. A copy calls [`Expected::ensure_prices`], and a history also checks for duplicates. An
    /// event sink checks that [`Expected::changed`] was delivered.
    async fn check(&mut self, expected: &Expected) -> Result<()>;

    /// Called once at the end of a scenario while the sink is running, for slower checks such as
    /// its `verify` command.
    async fn verify(&mut self, _expected: &Expected) -> Result<()> {
        Ok(())
    }

    /// Starts a failure of the destination, or ends it if `fault` is `None`.
    async fn set_fault(&mut self, fault: Option<Fault>) -> Result<()>;

    /// Saves a copy of the destination while the sink is stopped.
    async fn save(&mut self) -> Result<()>;

    /// Replaces the destination with the saved copy while the sink is stopped.
    async fn roll_back(&mut self) -> Result<()>;
}

/// Replaces the directory `to` with a copy of `from`.
pub fn replace_dir(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to)?;
    }
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status()?;
    ensure!(status.success(), "cannot copy {} to {}", from.display(), to.display());
    Ok(())
}
