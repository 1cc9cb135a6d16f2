//! The program `platbook-restore`, which `platbook restore` runs.

use clap::Parser;
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run;
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::interruptible;

use crate::restore::{self, RestoreArgs};

/// Restore a backup, as of a chosen time, into a new cluster of any size
#[derive(Debug, Parser)]
#[command(name = "platbook-restore", max_term_width = 100, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    logging: LoggingArgs,
    #[command(flatten)]
    restore: RestoreArgs,
}

/// Runs the program and exits the process.
pub fn main() -> ! {
    let scope = Scope { command: "restore", ..Scope::default() };
    run::run(scope, act, super::exit_code)
}

fn act(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    logging::start(&invocation.cli.logging)?;
    platbook_listing::configure(|name| invocation.file.table(name))?;
    interruptible(restore::run(invocation.cli.restore), true)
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
