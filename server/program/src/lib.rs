//! Startup, configuration, output and shutdown code shared by all Platbook programs.
//!
//! [`mod@run`] is the entry point: it loads the [`settings`], calls the program and maps the result
//! to an exit code. Results go to stdout through [`output`], and logs to stderr through
//! [`logging`]. Servers use [`shutdown`] to drain on a signal. Commands with heavy dependencies are
//! separate executables, which [`sibling`] locates. Files are [`private`] to the user.

pub mod allocator;
pub mod background;
pub mod csv;
pub mod ending;
pub mod flags;
pub mod logging;
pub mod max_deletes;
pub mod output;
mod pages;
mod panics;
pub mod parent;
pub mod private;
mod reference;
pub mod run;
pub mod scratch;
pub mod screen;
pub mod settings;
pub mod shutdown;
pub mod sibling;
pub mod spill;
pub mod svg;
pub mod table;
