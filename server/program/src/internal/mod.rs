//! Items that only Platbook's own crates use. They may change in any release.

pub mod allocator;
pub mod background;
pub mod csv;

use std::ffi::OsString;

use clap::Parser;

use crate::settings::{Invocation, Scope};

/// Like [`run`](crate::run::run), with `words` as the command line.
pub fn run_with<C: Parser>(
    words: Vec<OsString>,
    scope: Scope,
    work: impl FnOnce(Invocation<C>) -> anyhow::Result<()>,
    exit_code: impl FnOnce(&anyhow::Error) -> u8,
) -> ! {
    crate::run::run_with(words, scope, work, exit_code)
}
