//! The program `platbook-pull`, which `platbook pull` runs. It replicates a RESO Web API.
//!
//! # Design
//!
//! [`service`] elects one process per source and repeats a *round* of the [`puller`]: a [`pass`]
//! over the records that changed, a [`sweep`] of all keys when one is due, and the outstanding
//! [`photos`]. A round is sequential, except that pages are written while the next one is fetched.
//! A long sweep gives way to each poll that becomes due. With a filter, each poll also looks for
//! [`departures`]. [`retire`] ends a source.
//!
//! [`args`] and a [`preset`] make the [`settings`]. [`provider`] sends the requests, and a
//! [`cursor`] decides which one comes next. The [`mapper`] interprets each [`record`], and the
//! [`writer`] stores it. The [`journal`] keeps the [`position`] and the spent [`budget`] [`saved`]
//! in the store, where the sources with one credential also have their [`shared_budget`].
//!
//! # Invariants
//!
//! - A saved position covers only acknowledged writes, and only in the history that has them.
//! - A request is sent only after its cost has been reserved in the store.
//! - A record is stamped with the time before it was requested, so a later message wins.
//! - A listing is swept only if the list of keys and a lookup both lack it, and it has not changed.
//! - A position is used only with credentials that lead to the same feed.
//! - A listing links only to copies that have been written.

mod args;
mod budget;
mod cursor;
mod departures;
mod journal;
mod mapper;
mod pass;
mod photo_files;
mod photos;
mod position;
mod preset;
mod probe;
mod provider;
mod puller;
mod record;
mod retire;
mod saved;
mod service;
mod settings;
mod shared_budget;
mod status;
mod sweep;
mod writer;

use clap::Parser;
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::run::{self, EXIT_FAILURE};
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::serve;

/// Copy the listings of a provider's RESO Web API into the store, and keep them current
#[derive(Debug, Parser)]
#[command(name = "platbook-pull", max_term_width = 100, arg_required_else_help = false)]
#[command(mut_arg("encoding", |flag| flag.hide(true)), mut_arg("sheet", |flag| flag.hide(true)))]
#[command(mut_arg("decimal", |flag| flag.hide(true)))]
struct Cli {
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    logging: LoggingArgs,
    #[command(flatten)]
    pull: args::PullArgs,
}

fn main() {
    let scope = Scope { command: "pull", ..Scope::default() };
    run::run(scope, act, |_| EXIT_FAILURE);
}

fn act(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    provider::refuse_visible_secrets(std::env::args_os())?;
    platbook_listing::configure(|name| invocation.file.table(name))?;
    let Cli { logging, pull, .. } = invocation.cli;
    logging::start(&logging)?;
    serve(|stop| service::run(pull, stop))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn flags_follow_the_conventions() {
        platbook_program::flags::check(Cli::command());
    }
}
