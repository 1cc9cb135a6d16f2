//! `platbook comps`: values listings from comparable sales and reports those priced unusually low.
//!
//! The `sink` reduces each change to a `row` in the `database`. The `engine` fits markets daily,
//! and keeps its comparables and flagged listings current in memory. The `api` rereads listings
//! from the store and explains their estimates. Replicas in a `group` divide the markets and
//! forward requests to each other, and the `loader` fetches the rows of the markets that one gains.
//! `backtest` runs the same estimator on files.

mod api;
mod backtest;
mod board;
mod cli;
mod closings;
mod costs;
mod database;
mod engine;
mod files;
mod flag;
mod group;
mod history;
mod loader;
mod origin;
mod price_age;
mod profile;
mod relisting;
mod row;
mod row_format;
mod serve;
mod sink;
mod stated_rent;
mod unbuilt;
mod value;
mod verify;

use clap::{Parser, Subcommand};
use platbook_comps_api as valuation;
use platbook_program::allocator::share_heaps;
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run::{self, EXIT_FAILURE};
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::{self, interruptible};

const EXAMPLES: &str = "Examples:
  platbook comps --router http://127.0.0.1:8080 --data platbook-comps
  platbook comps opportunities --zip 98103 --level strong
  platbook comps opportunities --kind renovation --without-caveat teardown
  platbook comps estimate NWM2201934
  platbook comps estimate NWM2201934 --max-km 1 --set condition=good
  platbook comps backtest sales.csv --plot accuracy.svg";

/// Value listings from comparable sales and find underpriced homes
#[derive(Debug, Parser)]
#[command(name = "platbook-comps", max_term_width = 100, after_help = EXAMPLES)]
#[command(disable_help_subcommand = true)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct Cli {
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    logging: LoggingArgs,
    #[command(flatten)]
    serve: serve::ServeArgs,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the estimate and adjustment grid of a listing
    Estimate(cli::estimate::EstimateArgs),
    /// List underpriced homes or renovation candidates, best lead first
    Opportunities(cli::opportunities::OpportunitiesArgs),
    /// Measure accuracy on files of past sales, without a cluster
    Backtest(backtest::BacktestArgs),
    /// Compare a running service's database with the store
    Verify(cli::verify::VerifyArgs),
}

fn main() {
    run::run(Scope { command: "comps", ..Scope::default() }, act, |_| EXIT_FAILURE);
}

fn act(Invocation { cli, file }: Invocation<Cli>) -> anyhow::Result<()> {
    logging::start(&cli.logging)?;
    platbook_listing::configure(|name| file.table(name))?;
    match cli.action {
        None => {
            share_heaps();
            shutdown::serve(|stop| serve::run(cli.serve, stop))
        }
        Some(Action::Estimate(args)) => interruptible(cli::estimate::run(args), true),
        Some(Action::Opportunities(args)) => interruptible(cli::opportunities::run(args), true),
        Some(Action::Backtest(args)) => backtest::run(&args),
        Some(Action::Verify(args)) => interruptible(cli::verify::run(args), true),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn flags_follow_the_conventions() {
        platbook_program::flags::check(super::Cli::command());
    }
}
