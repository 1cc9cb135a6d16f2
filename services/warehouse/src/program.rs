//! The command line of `platbook-warehouse`.
//!
//! It is part of the library, because a program that awaited the commands itself would compile
//! much of the library again.

use clap::{Parser, Subcommand};
use platbook_program::allocator::share_heaps;
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run::{self, EXIT_FAILURE, EXIT_USAGE};
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::{interruptible, serve};
use platbook_storage::{LocationError, is_outage};

use crate::follow::{self, FollowArgs};
use crate::forget::{self, ForgetArgs};
use crate::housekeeping::{self, CompactArgs};
use crate::import::archive::{self, VersionsArgs};
use crate::import::{self, ImportArgs};
use crate::rebuild::{self, RebuildArgs};
use crate::repair::{self, RepairArgs};
use crate::status::{self, StatusArgs};
use crate::verify::{self, VerifyArgs};

/// Record every change in Delta Lake tables for DuckDB, Trino and other engines
#[derive(Debug, Parser)]
#[command(name = "platbook-warehouse", max_term_width = 100)]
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

/// Commands that operate on existing tables.
#[derive(Debug, Subcommand)]
enum Action {
    /// Show the size and age of the tables, and the progress in each shard
    Status(StatusArgs),
    /// Import a historical snapshot of all listings
    Import(ImportArgs),
    /// Import an archive of dated upserts and deletes, in any order
    ImportVersions(VersionsArgs),
    /// Compare the tables with the store
    Verify(VerifyArgs),
    /// Permanently erase a listing from the tables, and keep restores from bringing it back
    Forget(ForgetArgs),
    /// Merge small files, update the derived tables and delete expired files
    Compact(CompactArgs),
    /// Remove false deletions and correct file statistics left by an earlier release
    Repair(RepairArgs),
    /// Recompute columns and statistics after an upgrade or a change of the field mapping
    Rebuild(RebuildArgs),
}

/// Makes glibc reuse Parquet's page buffers instead of returning each one to the kernel, which
/// would double the page faults. Freeing a large block raises its dynamic mmap and trim thresholds;
/// see mallopt(3).
fn raise_allocator_thresholds() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(16 << 20)));
}

/// Runs the program and exits.
pub fn main() {
    raise_allocator_thresholds();
    let scope = Scope { command: "warehouse", ..Scope::default() };
    run::run(scope, act, |error| {
        let is_usage = error.is::<LocationError>() && !is_outage(error.as_ref());
        if is_usage { EXIT_USAGE } else { EXIT_FAILURE }
    })
}

fn act(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    let Cli { logging, follow, action, .. } = invocation.cli;
    logging::start(&logging)?;
    platbook_listing::configure(|name| invocation.file.table(name))?;
    match action {
        None => {
            share_heaps();
            serve(|stop| follow::run(follow, stop))
        }
        Some(Action::Status(args)) => interruptible(status::run(args), true),
        Some(Action::Import(args)) => interruptible(import::run(args), true),
        Some(Action::ImportVersions(args)) => interruptible(archive::run(args), true),
        Some(Action::Verify(args)) => interruptible(verify::run(args), true),
        Some(Action::Forget(args)) => interruptible(forget::run(args), true),
        Some(Action::Repair(args)) => interruptible(repair::run(args), true),
        Some(Action::Rebuild(args)) => interruptible(rebuild::run(args), true),
        Some(Action::Compact(args)) => interruptible(housekeeping::run(args), true),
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
