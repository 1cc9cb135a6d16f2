//! The command line of `platbook-alerts`.
//!
//! It is part of the library, because a program that awaited the commands itself would compile
//! much of the library again.

use clap::{Parser, Subcommand};
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run::{self, EXIT_FAILURE};
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown;

use crate::backup::{self, BackupArgs, RestoreArgs};
use crate::deliver::probe::{ProbeArgs, probe};
use crate::migrate::{self, MigrateArgs};
use crate::serve::{self, ServeArgs};

/// Send email alerts for saved searches
#[derive(Debug, Parser)]
#[command(name = "platbook-alerts", max_term_width = 100)]
#[command(disable_help_subcommand = true, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    logging: LoggingArgs,
    #[command(flatten)]
    serve: ServeArgs,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Back up the saved searches and accounts of a running service
    Backup(BackupArgs),
    /// Restore saved searches and accounts into a new data directory or PostgreSQL database
    Restore(RestoreArgs),
    /// Move the data directory of a stopped service to PostgreSQL
    Migrate(MigrateArgs),
    /// Check that the email relay accepts the login and the sender, without sending anything
    Probe(ProbeArgs),
}

/// Runs the program and exits.
pub fn main() {
    let scope = Scope { command: "alerts", ..Scope::default() };
    run::run(scope, start, |_| EXIT_FAILURE);
}

fn start(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    let Cli { logging, serve: args, action, .. } = invocation.cli;
    logging::start(&logging)?;
    platbook_listing::configure(|name| invocation.file.table(name))?;
    match action {
        None => shutdown::serve(|stop| serve::run(args, stop)),
        Some(Action::Backup(args)) => shutdown::interruptible(backup::backup(args), true),
        Some(Action::Restore(args)) => shutdown::interruptible(backup::restore(args), true),
        Some(Action::Probe(args)) => shutdown::interruptible(probe(args), true),
        Some(Action::Migrate(args)) => shutdown::interruptible(migrate::migrate(args), true),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use platbook_program::flags;

    use super::Cli;

    #[test]
    fn the_service_can_be_spawned_on_a_multithreaded_runtime() {
        fn assert_send<A, B, F: Send + 'static>(_: fn(A, B) -> F) {}
        assert_send(crate::serve::run);
    }

    #[test]
    fn flags_follow_the_conventions() {
        flags::check(Cli::command());
    }
}
