//! The `platbook-search` executable, which `platbook search` runs.

use std::ffi::OsString;

use clap::{Parser, Subcommand};
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run::{self, EXIT_FAILURE};
use platbook_program::settings::{self, Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::{interruptible, serve};
use platbook_search::internal::{FindArgs, find};
use platbook_search::rebuild::{self, RebuildArgs};
use platbook_search::serve::ServeArgs;
use platbook_search::verify::{self, VerifyArgs};

/// Serve full-text, numeric and geographic search over HTTP
#[derive(Debug, Parser)]
#[command(name = "platbook-search", max_term_width = 100)]
#[command(disable_help_subcommand = true)]
#[command(after_help = "`platbook search TEXT` is short for `platbook search find TEXT`.")]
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
    /// The arguments of `find`, without that word.
    #[command(external_subcommand)]
    Text(#[allow(dead_code, reason = "clap requires the field")] Vec<OsString>),
}

const SCOPE: Scope = Scope { command: "search", tables_without_flags: &[], keys_of_others: &[] };

fn main() {
    run::run(SCOPE, dispatch, |_| EXIT_FAILURE);
}

fn dispatch(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    let Cli { logging, serve: args, action, .. } = invocation.cli;
    if let Some(Action::Text(_)) = action {
        // Parsing again applies the flags and the configuration of `find`.
        let mut words: Vec<OsString> = std::env::args_os().collect();
        words.insert(1, "find".into());
        return match settings::read(words, SCOPE) {
            Err(settings::Error::Usage(error)) => error.exit(),
            invocation => dispatch(invocation?),
        };
    }
    logging::start(&logging)?;
    platbook_listing::configure(|name| invocation.file.table(name))?;
    match action {
        None => serve(|stop| platbook_search::serve::run(args, stop)),
        Some(Action::Find(args)) => interruptible(find(args), true),
        Some(Action::Verify(args)) => interruptible(verify::run(args), true),
        Some(Action::Rebuild(args)) => interruptible(rebuild::run(args), true),
        Some(Action::Text(_)) => unreachable!("the text was parsed as `find`"),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use platbook_program::flags;
    use platbook_program::sibling::SEARCH_KEYS;

    use super::Cli;

    #[test]
    fn the_service_can_be_spawned_on_a_multithreaded_runtime() {
        fn assert_send<A, B, F: Send + 'static>(_: fn(A, B) -> F) {}
        assert_send(platbook_search::serve::run);
    }

    #[test]
    fn flags_follow_the_conventions_and_match_the_settings_keys() {
        flags::check(Cli::command(), &SEARCH_KEYS);
    }
}
