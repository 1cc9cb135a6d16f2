//! The command line of `platbook-kafka`.
//!
//! It is part of the library, because a program that awaited the commands itself would compile
//! much of the library again.

use clap::{Parser, Subcommand};
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run::{self, EXIT_FAILURE};
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::{interruptible, serve};

use crate::follow::{self, FollowArgs};
use crate::verify::{self, VerifyArgs};

/// Publish the state of each listing to a Kafka topic as it changes
#[derive(Debug, Parser)]
#[command(name = "platbook-kafka", max_term_width = 100)]
#[command(disable_help_subcommand = true, arg_required_else_help = true)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct Cli {
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    logging: LoggingArgs,
    #[command(flatten)]
    follow: FollowArgs,
    #[command(subcommand)]
    action: Option<Action>,
}

/// The subcommands for an existing topic.
#[derive(Debug, Subcommand)]
enum Action {
    /// Compare the last message of each listing with the store
    Verify(VerifyArgs),
}

/// Runs the program and exits.
pub fn main() {
    let scope = Scope { command: "kafka", ..Scope::default() };
    run::run(scope, act, |_| EXIT_FAILURE);
}

fn act(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    let Cli { logging, follow, action, .. } = invocation.cli;
    logging::start(&logging)?;
    match action {
        None => serve(|stop| follow::run(follow, stop)),
        Some(Action::Verify(args)) => interruptible(verify::run(args), true),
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
