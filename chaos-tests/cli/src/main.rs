//! The `platbook-chaos` program, which `platbook chaos` runs. It starts a cluster on loopback,
//! injects faults, and checks the store's guarantees. After a violation it prints the seed, keeps
//! the data, and exits with code 1.

mod certs;
mod changes;
mod disaster;
mod encrypt;
mod failover;
mod grow;
mod redelivery;
mod restart;
mod rewind;
mod rolling;
mod run;
mod upgrade;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::Parser;
use platbook_chaos_tests::links::Links;
use platbook_chaos_tests::{Cluster, Layout, undo};
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::output;
use platbook_program::run::{EXIT_FAILURE, EXIT_NOT_FOUND};
use platbook_program::scratch::Scratch;
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::interruptible;
use platbook_program::sibling::{self, Missing};

/// Maximum number of violations to print. Further ones are only counted.
const PRINTED_MAX: usize = 20;
const EXAMPLES: &str =
    "Examples:\n  platbook chaos failover --kills 5\n  platbook chaos run --for 2m";

/// Inject faults into a cluster and check its guarantees
#[derive(Debug, Parser)]
#[command(name = "platbook-chaos", max_term_width = 100)]
#[command(disable_help_subcommand = true, arg_required_else_help = true)]
#[command(after_help = EXAMPLES)]
struct Cli {
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    logging: LoggingArgs,
    #[command(subcommand)]
    action: ChaosAction,
}

/// The scenario to run.
#[derive(Debug, clap::Subcommand)]
enum ChaosAction {
    /// Kill all nodes during ingestion, then verify every listing
    Restart(restart::RestartArgs),
    /// Kill, pause or isolate leaders under load and measure the failover time
    Failover(failover::FailoverArgs),
    /// Restart the nodes one at a time under load; no request may fail
    Rolling(rolling::RollingArgs),
    /// Add two nodes and remove one under load; no request may fail
    Grow(grow::GrowArgs),
    /// Rotate certificates and CAs under load; no request may fail
    Certs(certs::CertsArgs),
    /// Enable and disable TLS one node at a time under load; no request may fail
    Encrypt(encrypt::EncryptArgs),
    /// Kill a change stream consumer and nodes; no change may be missed or repeated
    Changes(changes::ChangesArgs),
    /// Inject random process, network, disk and clock faults, and check every response
    Run(run::RunArgs),
    /// Upgrade from an earlier release and roll back under load; no request may fail
    Upgrade(upgrade::UpgradeArgs),
    /// Destroy the cluster or its quorum under load, recover, and report the time and the loss
    Disaster(disaster::DisasterArgs),
    #[command(hide = true)]
    Watchdog,
    #[command(hide = true)]
    Consumer(changes::ConsumerArgs),
}

/// Options shared by all scenarios.
#[derive(Debug, clap::Args)]
struct ClusterArgs {
    /// Directory for data and logs; defaults to a temporary one that is kept if a check fails
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Number of storage nodes
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// Number of shards
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=256))]
    shards: u32,
    /// Random seed for faults and their timing
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Minimum interval between a client's writes
    #[arg(long, value_name = "TIME", default_value = "20ms", value_parser = duration)]
    pause: Duration,
}

fn main() {
    let scope = Scope { command: "chaos", ..Scope::default() };
    let work = |invocation: Invocation<Cli>| {
        logging::start(&invocation.cli.logging)?;
        interruptible(act(invocation.cli.action), true)
    };
    let exit_code =
        |error: &anyhow::Error| if error.is::<Missing>() { EXIT_NOT_FOUND } else { EXIT_FAILURE };
    platbook_program::run::run(scope, work, exit_code)
}

/// Returns the program under test.
fn platbook() -> Result<PathBuf, Missing> {
    sibling::find("platbook", "ops/cli")
}

async fn act(action: ChaosAction) -> anyhow::Result<()> {
    match action {
        ChaosAction::Restart(args) => restart::run(args).await,
        ChaosAction::Failover(args) => failover::run(args).await,
        ChaosAction::Rolling(args) => rolling::run(args).await,
        ChaosAction::Grow(args) => grow::run(args).await,
        ChaosAction::Certs(args) => certs::run(args).await,
        ChaosAction::Encrypt(args) => encrypt::run(args).await,
        ChaosAction::Changes(args) => changes::run(args).await,
        ChaosAction::Run(args) => run::run(args).await,
        ChaosAction::Upgrade(args) => upgrade::run(args).await,
        ChaosAction::Disaster(args) => disaster::run(args).await,
        ChaosAction::Consumer(args) => changes::consumer(args).await,
        ChaosAction::Watchdog => {
            undo::watch(std::io::stdin().lock());
            Ok(())
        }
    }
}

impl ClusterArgs {
    fn scratch(&self) -> anyhow::Result<Scratch> {
        Scratch::make("platbook-chaos-", self.data.as_deref())
    }

    async fn start(&self, scratch: &Scratch, feed: Vec<String>) -> anyhow::Result<Cluster> {
        self.start_over(scratch, feed, None).await
    }

    /// Starts a cluster whose processes are connected over `links`.
    async fn start_over(
        &self,
        scratch: &Scratch,
        feed: Vec<String>,
        links: Option<Links>,
    ) -> anyhow::Result<Cluster> {
        Ok(Cluster::start(&self.layout(scratch, feed, links)?).await?)
    }

    /// Builds the cluster's layout and prints a summary of it.
    fn layout(
        &self,
        scratch: &Scratch,
        feed: Vec<String>,
        links: Option<Links>,
    ) -> anyhow::Result<Layout> {
        let (nodes, shards, seed) = (self.nodes, self.shards, self.seed);
        let shown = scratch.describe();
        output::line(&format!(
            "{nodes} nodes, {shards} shards, seed {seed}; data and logs: {shown}"
        ))?;
        Ok(Layout {
            feed,
            links,
            ..Layout::new(platbook()?, scratch.path(), usize::from(nodes), shards)
        })
    }

    /// Returns the report of a successful run. Otherwise keeps the data and reports the seed.
    fn conclude<T>(
        &self,
        scratch: &mut Scratch,
        ended: Result<(T, Vec<String>), platbook_chaos_tests::Error>,
    ) -> anyhow::Result<T> {
        let failed = match ended {
            Ok((report, violations)) if violations.is_empty() => return Ok(report),
            Ok((_, violations)) => {
                for violation in violations.iter().take(PRINTED_MAX) {
                    output::line(&format!("VIOLATION  {violation}"))?;
                }
                anyhow::anyhow!("{} violations", violations.len())
            }
            Err(error) => error.into(),
        };
        scratch.keep();
        let (seed, path) = (self.seed, scratch.path().display());
        Err(failed.context(format!("chaos, seed {seed}; data and logs are kept in {path}")))
    }
}

/// Prints a line of progress. If the output is closed, only the exit code reports the result.
fn progress(line: &str) {
    let _ = output::line(line);
}

/// Parses a duration such as `2s`, `1500ms` or `10m`. A bare number means seconds.
fn duration(text: &str) -> anyhow::Result<Duration> {
    let (number, unit) = match (text.strip_suffix("ms"), text.strip_suffix('m')) {
        (Some(number), _) => (number, 1),
        (None, Some(number)) => (number, 60_000),
        (None, None) => (text.strip_suffix('s').unwrap_or(text), 1_000),
    };
    match number.trim().parse::<u64>() {
        Ok(number) if number > 0 => Ok(Duration::from_millis(number * unit)),
        Ok(_) | Err(_) => bail!("invalid duration `{text}`: use a positive value such as 2s"),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn every_flag_follows_the_flag_conventions() {
        assert_eq!(platbook_program::flags::findings(&Cli::command()), [] as [String; 0]);
        Cli::command().debug_assert();
    }

    #[test]
    fn durations_accept_units_and_must_be_positive() {
        assert_eq!(duration("2s").expect("seconds"), Duration::from_secs(2));
        assert_eq!(duration("3").expect("seconds"), Duration::from_secs(3));
        assert_eq!(duration("10m").expect("minutes"), Duration::from_secs(600));
        assert_eq!(duration("1500ms").expect("milliseconds"), Duration::from_millis(1_500));
        for bad in ["", "0s", "s", "1.5s", "2h", "-1s"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
