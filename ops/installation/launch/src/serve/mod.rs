//! `platbook serve`: runs the store and every service on one server, from one [`directory`].
//!
//! The [`settings`] and [`ports`] make a [`server`]. Its [`description`] has the form that
//! `platbook setup` reads, with shares of the [`memory`] budget, and yields the [`generated`] files
//! and certificates. Every server is a child process, which listens on loopback and requires a
//! certificate; only the console has a public port. Other commands reach them by [`discovery`].
//! [`backup`], [`upgrade`] and [`handover`] carry the data to a new disk, release or cluster.
//! The package adds an [`environment`], and may replace the [`programs`] of a running server.

mod backup;
mod description;
mod directory;
pub mod discovery;
mod environment;
mod generated;
mod handover;
mod https;
mod invitation;
pub mod memory;
mod ports;
mod programs;
mod server;
mod settings;
mod summary;
mod trials;
mod upgrade;

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use platbook_program::{output, shutdown};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::backup::restore::{self, RestoreArgs};
use self::directory::Directory;
use self::programs::Programs;
use self::server::{Server, Stage};
pub use self::settings::InvalidSettings;
use self::settings::Settings;
pub use self::upgrade::DERIVED_RETENTION_HOURS;
use crate::probe::{Prober, Target};
use crate::supervisor::Supervisor;

/// Each server exits by itself within ten seconds of the signal.
const STAGE_STOP_MAX: Duration = Duration::from_secs(11);
/// Covers all four stages.
const STOP_MAX: Duration = Duration::from_secs(45);
/// A start fails once a process that it waits for has exited this often. An earlier exit may be due
/// to a killed predecessor that still held its files.
const START_FAILURES_MAX: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

/// Arguments of `platbook serve`.
#[derive(clap::Args, Debug)]
pub struct ServeArgs {
    /// Directory for all data, logs and credentials. The settings are saved there as `serve.toml`,
    /// and apply to later starts
    #[arg(long, value_name = "DIR", env = discovery::VARIABLE, default_value = "platbook-server")]
    data: PathBuf,
    /// Save the settings, create the store and exit, so that systemd can take over
    #[arg(long)]
    prepare: bool,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    restore: RestoreArgs,
}

/// Runs `platbook serve` until a signal arrives. `release` names this build in the data directory.
pub fn run(args: &ServeArgs, config: Option<&Path>, release: &str) -> Result<()> {
    let programs = Programs::find()?;
    match environment::missing(&args.data) {
        Ok(variables) if variables.is_empty() => {}
        // Some of them are flags, which have already been parsed.
        Ok(variables) => return Err(programs.repeat_with(variables)),
        // systemd has read the file as root.
        Err(_) if !args.prepare && std::env::var_os("INVOCATION_ID").is_some() => {}
        Err(error) => tracing::warn!("{error:#}"),
    }
    shutdown::serve_on(STOP_MAX, |stop| async move {
        // The directory stays locked until the last process has stopped.
        let directory = Directory::lock(&args.data).await?;
        let mut supervisor = Supervisor::new(&directory.path().join("logs"));
        // A signal cancels this token too.
        let interrupt = stop.child_token();
        supervisor.start_only_if(is_unchanged(programs.clone(), interrupt.clone()));
        let serving = serve(args, config, release, directory.path(), &mut supervisor);
        let ended = interrupt.run_until_cancelled(Box::pin(serving)).await;
        supervisor.stop(STAGE_STOP_MAX).await;
        if ended.is_none() && stop.run_until_cancelled(programs.settle()).await.is_some() {
            return Err(programs.restart());
        }
        anyhow::ensure!(ended.is_some() || !args.prepare, "interrupted");
        ended.unwrap_or(Ok(()))
    })
}

/// Returns the condition for starting a process. Once it fails, the server is interrupted.
fn is_unchanged(
    programs: Programs,
    interrupt: CancellationToken,
) -> impl Fn(&str) -> bool + Send + Sync {
    move |name| {
        if !interrupt.is_cancelled() && programs.have_changed() {
            tracing::warn!(
                "the programs have changed; restarting the whole server to start {name}"
            );
            interrupt.cancel();
        }
        !interrupt.is_cancelled()
    }
}

async fn serve(
    args: &ServeArgs,
    config: Option<&Path>,
    release: &str,
    dir: &Path,
    supervisor: &mut Supervisor,
) -> Result<()> {
    handover::refuse_adopted(dir)?;
    let flags = restore::prepare(dir, &args.restore, &args.settings).await?;
    let mut server = Server::open(dir, &flags, config, release).await?;
    server.generation = backup::generation(dir)?;
    // This also checks the settings, which must be valid before the history moves.
    generated::write(&server)?;
    if args.prepare {
        trials::console(&server).await?;
    }
    trials::relay(&server).await?;
    if backup::begin(&mut server).await? {
        generated::write(&server)?;
    }
    let server = &server;
    // Settings that were refused above must not replace those of the last start.
    settings::save(dir, &server.file)?;
    upgrade::begin(server, release)?;

    supervisor.start(server.commands(Stage::Node))?;
    wait_for(server, supervisor, "node").await?;
    supervisor.start(server.commands(Stage::Router))?;
    wait_for(server, supervisor, "router").await?;
    supervisor.during(backup::finish(server)).await?;
    if args.prepare {
        return output::line(&summary::prepared(server));
    }

    discovery::register(dir);
    supervisor.start(server.commands(Stage::Services))?;
    supervisor.start(server.commands(Stage::Writers))?;
    wait_for(server, supervisor, "alerts").await?;
    wait_for(server, supervisor, "console").await?;
    output::line(&summary::serving(server))?;

    let mut tasks = pin!(while_serving(server));
    let mut watch = memory::Watch::new(server.settings.memory_mib());
    while supervisor.during(timeout(memory::WATCH_INTERVAL, &mut tasks)).await.is_err() {
        watch.check(supervisor.running());
    }
    Ok(())
}

/// Runs the background tasks forever. They log their errors, which never stop the server.
async fn while_serving(server: &Server) {
    tokio::join!(
        invitation::print(server),
        trials::report_certificate(server),
        upgrade::finish(server),
        // These never end.
        upgrade::keep_expiring_copies(server),
        generated::keep_renewing(server),
    );
}

/// Waits until a process answers. There is no deadline, because a recovery must not be cut short.
async fn wait_for(server: &Server, supervisor: &mut Supervisor, name: &str) -> Result<()> {
    let prober = Prober::new(&server.client()?)?;
    let target = Target::parse(&format!("{name}={}", server.installation.url(name)))?;
    // Members can sign in while alerts catches up, and only the router knows if the store serves.
    let is_early =
        matches!(name, "alerts" | "node") || restore::is_under_way(&server.installation.dir)?;
    let path = if is_early { "/healthz" } else { "/readyz" };
    let mut reported_at = Instant::now();
    loop {
        let reason = match supervisor.during(prober.get(&target, path)).await {
            Ok(response) if response.status().is_success() => return Ok(()),
            Ok(response) => String::from_utf8_lossy(response.body()).trim().to_string(),
            Err(_) => "no response".to_string(),
        };
        supervisor.check("node", START_FAILURES_MAX)?;
        supervisor.check(name, START_FAILURES_MAX)?;
        if reported_at.elapsed() >= REPORT_INTERVAL {
            reported_at = Instant::now();
            tracing::info!(%name, %reason, "waiting for a process");
        }
        sleep(PROBE_INTERVAL).await;
    }
}
