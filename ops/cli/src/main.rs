//! The `platbook` binary, which contains the store's servers and the command-line client.
//!
//! [`command`] defines the subcommands and dispatches each to its module. Services with heavy
//! dependencies are separate executables, which [`program`] launches. [`platbook_bulk`] has
//! `load`, `reconcile` and `export`. Configuration, logging, progress and output formats come from
//! [`platbook_program`].

mod changes;
mod cluster;
mod command;
mod compare_rows;
mod debug;
mod dev;
mod doctor;
mod explain;
mod feed_accept;
mod feed_gaps;
mod groups;
mod help;
mod listings;
mod lists;
mod nodes;
mod plan;
mod program;
mod recover;
mod repair_clock;
mod republish;
mod servers;
mod traces;
mod version;
mod zip;

use platbook_program::run::{self, EXIT_FAILURE, EXIT_NOT_FOUND, EXIT_USAGE};
use platbook_program::settings::Scope;
use platbook_program::sibling::Missing;
use platbook_program::{logging, output, screen, settings, shutdown, table};

/// Configuration tables whose keys have no corresponding flag.
const TABLES_WITHOUT_FLAGS: [&str; 5] =
    ["fields", "ingest.fields", "router.fields", "router.limits", "serve.sources"];

/// The configuration keys of the other programs, which are valid whether or not those programs are
/// installed. `make reference` generates the file.
const KEYS_OF_PROGRAMS: &str = include_str!("program_keys.txt");

fn main() {
    let scope = Scope {
        command: "",
        tables_without_flags: &TABLES_WITHOUT_FLAGS,
        keys_of_others: KEYS_OF_PROGRAMS,
    };
    run::run(scope, command::run, exit_code)
}

fn exit_code(error: &anyhow::Error) -> u8 {
    match error {
        error if error.is::<Missing>() => EXIT_NOT_FOUND,
        error if is_usage(error) => EXIT_USAGE,
        _ => EXIT_FAILURE,
    }
}

/// Returns whether the command rejected its arguments before changing anything.
fn is_usage(error: &anyhow::Error) -> bool {
    use platbook_ingest::error::IngestError;
    use platbook_node::NodeError;
    use platbook_queue::ServeError;
    use platbook_router::RouterError;
    use platbook_server::ListenError;
    use platbook_server::trace::CollectorError;
    matches!(error.downcast_ref(), Some(CollectorError::Address(_)))
        || error.is::<platbook_launch::serve::InvalidSettings>()
        || error.is::<platbook_listing::MappingError>()
        || matches!(
            error.downcast_ref(),
            Some(NodeError::OtherNode { .. } | NodeError::EarlierRelease { .. })
        )
        || matches!(error.downcast_ref(), Some(NodeError::Config(_) | NodeError::Access(_)))
        || matches!(
            error.downcast_ref(),
            Some(
                RouterError::Listen(ListenError::NotLoopback { .. })
                    | RouterError::NoNodes
                    | RouterError::Limits { .. }
                    | RouterError::Fields(_)
                    | RouterError::Access(_)
            )
        )
        || matches!(
            error.downcast_ref(),
            Some(
                IngestError::Listen(ListenError::NotLoopback { .. })
                    | IngestError::LimitTooSmall { .. }
                    | IngestError::Client(_)
                    | IngestError::Access(_)
                    | IngestError::Fields(_)
            )
        )
        || matches!(
            error.downcast_ref(),
            Some(
                ServeError::Listen(ListenError::NotLoopback { .. })
                    | ServeError::NotAProbability { .. }
            )
        )
}
