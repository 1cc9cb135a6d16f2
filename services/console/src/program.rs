//! The command line of `platbook-console`.
//!
//! It is part of the library, because a program that awaited the commands itself would compile
//! much of the library again.

use clap::{Parser, Subcommand};
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run::{self, EXIT_FAILURE};
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown;

use crate::members::invite::{InviteArgs, invite};
use crate::serve::{self, ServeArgs};

/// Serve a web application for searching listings and monitoring the cluster
#[derive(Debug, Parser)]
#[command(name = "platbook-console", max_term_width = 100)]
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
    /// Print a one-time link that makes its holder an administrator of a console with --members
    Invite(Box<InviteArgs>),
    /// Check the settings and the certificate, without serving
    #[command(hide = true)]
    Probe(Box<ServeArgs>),
}

/// The keys of `[console]` that the flags cannot check.
#[derive(Default, serde::Deserialize)]
struct Keys {
    members: Option<serde_json::Value>,
}

/// Runs the program and exits.
pub fn main() {
    let scope = Scope { command: "console", ..Scope::default() };
    run::run(scope, start, |_| EXIT_FAILURE);
}

fn start(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    platbook_listing::configure(|name| invocation.file.table(name))?;
    // An empty list would look like an absent flag, and admit everyone.
    anyhow::ensure!(
        invocation.file.table::<Keys>("console")?.members != Some(serde_json::json!([])),
        "`members` is empty: list domains or addresses, or \"invited\""
    );
    let Cli { logging, serve: args, action, settings } = invocation.cli;
    logging::start(&logging)?;
    match action {
        None => shutdown::serve(|stop| serve::run(args.with_config(settings.config), stop)),
        Some(Action::Invite(args)) => shutdown::interruptible(invite(*args), true),
        Some(Action::Probe(args)) => shutdown::interruptible(serve::probe(*args), true),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use platbook_program::flags;

    use super::Cli;

    #[test]
    fn flags_follow_the_conventions() {
        flags::check(Cli::command());
    }
}
