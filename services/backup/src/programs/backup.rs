//! The program `platbook-backup`, which `platbook backup` runs.

use clap::{Parser, Subcommand};
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run;
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::{interruptible, serve};

use crate::follow::{self, FollowArgs};
use crate::forget::{self, ForgetArgs};
use crate::generation;
use crate::probe::{self, ProbeArgs};
use crate::verify::{self, VerifyArgs};

/// Back up all listings and changes continuously to a directory or bucket
#[derive(Debug, Parser)]
#[command(name = "platbook-backup", max_term_width = 100)]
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

/// The subcommands for an existing backup.
#[derive(Debug, Subcommand)]
enum Action {
    /// Check every file and report the restorable time ranges
    Verify(VerifyArgs),
    /// Manage the single backup location of `serve`
    #[command(subcommand, hide = true)]
    Generation(generation::Step),
    /// Permanently erase a deleted listing from the backup
    Forget(ForgetArgs),
    /// Check that a directory or bucket can hold a backup
    Probe(ProbeArgs),
}

/// Runs the program and exits the process.
pub fn main() -> ! {
    let scope = Scope { command: "backup", ..Scope::default() };
    run::run(scope, act, super::exit_code)
}

fn act(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    let Cli { logging, follow, action, .. } = invocation.cli;
    logging::start(&logging)?;
    // The mapping tells which listing a quarantined message is about.
    platbook_listing::configure(|name| invocation.file.table(name))?;
    match action {
        None => serve(|stop| follow::run(follow, stop)),
        Some(Action::Probe(args)) => interruptible(probe::run(args), true),
        Some(Action::Generation(step)) => interruptible(generation::run(step), true),
        Some(Action::Verify(args)) => interruptible(verify::run(args), true),
        Some(Action::Forget(args)) => interruptible(forget::run(args), true),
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
