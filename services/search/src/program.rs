//! The command line of `platbook-search`.
//!
//! It is part of the library, because a program that awaited the commands itself would compile
//! much of the library again.

use std::ffi::OsString;

use clap::{CommandFactory, Parser, Subcommand};
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run::EXIT_FAILURE;
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::{interruptible, serve};

use crate::rebuild::{self, RebuildArgs};
use crate::search_command::{FindArgs, run as find};
use crate::serve::ServeArgs;
use crate::verify::{self, VerifyArgs};

/// Search listings by text, or serve full-text, numeric and geographic search over HTTP
#[derive(Debug, Parser)]
#[command(name = "platbook-search", max_term_width = 100)]
#[command(disable_help_subcommand = true)]
#[command(after_help = "`platbook search TEXT` is short for `platbook search find TEXT`.\n\
    `platbook help search find` lists its options.")]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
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

/// Commands that operate on an existing index.
#[derive(Debug, Subcommand)]
enum Action {
    /// Search a running service and print the listings
    Find(FindArgs),
    /// Compare the index with the store
    Verify(VerifyArgs),
    /// Rebuild the index without interrupting searches
    Rebuild(RebuildArgs),
}

/// Runs the program and exits.
pub fn main() {
    let words: Vec<OsString> = std::env::args_os().collect();
    let scope = Scope { command: "search", ..Scope::default() };
    platbook_program::run::run_with(with_find(words), scope, dispatch, |_| EXIT_FAILURE);
}

/// Inserts `find` before a search text, which may follow the options of `find`.
fn with_find(words: Vec<OsString>) -> Vec<OsString> {
    let Some(first) = words.get(1) else { return words };
    if Cli::command().find_subcommand(first).is_some() {
        return words;
    }
    let mut longer = words.clone();
    longer.insert(1, "find".into());
    let parses = |words: &[OsString]| Cli::try_parse_from(words).is_ok();
    let is_text = !first.as_encoded_bytes().starts_with(b"-");
    if is_text || (!parses(&words) && parses(&longer)) { longer } else { words }
}

fn dispatch(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    let Cli { logging, serve: args, action, .. } = invocation.cli;
    logging::start(&logging)?;
    platbook_listing::configure(|name| invocation.file.table(name))?;
    match action {
        None => serve(|stop| crate::serve::run(args, stop)),
        Some(Action::Find(args)) => interruptible(find(args), true),
        Some(Action::Verify(args)) => interruptible(verify::run(args), true),
        Some(Action::Rebuild(args)) => interruptible(rebuild::run(args), true),
    }
}

#[cfg(test)]
mod tests {
    use platbook_program::flags;

    use super::*;

    #[test]
    fn only_a_search_text_implies_find() {
        let is_find = |line: &str| {
            let words = with_find(line.split(' ').map(Into::into).collect());
            words.get(1).is_some_and(|word| word == "find")
        };
        for line in ["search elm", "search elm --wrong", "search --limit 2 -o table elm"] {
            assert!(is_find(line), "{line}");
        }
        for line in ["search", "search --tls a", "search -h", "search verify", "search --role x"] {
            assert!(!is_find(line), "{line}");
        }
    }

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
