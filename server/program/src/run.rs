//! The common entry point, which parses arguments and maps errors to exit codes.

use std::ffi::OsString;
use std::io::Write;

use clap::Parser;

use crate::settings::{self, Invocation, Scope};
use crate::{ending, output, pages, panics, parent};

/// The command failed or completed only partially.
pub const EXIT_FAILURE: u8 = 1;
/// A flag, environment variable or configuration file is invalid. This matches clap's exit code.
pub const EXIT_USAGE: u8 = 2;
/// A required program is not installed. This matches the shell's exit code.
pub const EXIT_NOT_FOUND: u8 = 127;

/// Parses the command line, runs `work` and exits. An error is printed to stderr as one line, and
/// `exit_code` selects its exit code.
pub fn run<C: Parser>(
    scope: Scope,
    work: impl FnOnce(Invocation<C>) -> anyhow::Result<()>,
    exit_code: impl FnOnce(&anyhow::Error) -> u8,
) -> ! {
    run_with(std::env::args_os().collect(), scope, work, exit_code)
}

/// Like [`run`], with `words` as the command line.
pub fn run_with<C: Parser>(
    words: Vec<OsString>,
    scope: Scope,
    work: impl FnOnce(Invocation<C>) -> anyhow::Result<()>,
    exit_code: impl FnOnce(&anyhow::Error) -> u8,
) -> ! {
    if let Some(dir) = std::env::var_os(pages::VARIABLE) {
        let written = pages::write(C::command(), &dir);
        ending::end(written.map_or_else(|error| fail(&error.into(), EXIT_FAILURE), |()| 0));
    }
    let (invocation, directories) = match settings::read_with_directories(words, scope) {
        Ok(read) => read,
        Err(settings::Error::Usage(error)) => error.exit(),
        Err(error) => ending::end(fail(&error.into(), EXIT_USAGE)),
    };
    directories.protect();
    parent::die_with_it();
    panics::stop_on_panic();
    ending::end(match work(invocation) {
        Ok(()) => 0,
        // A downstream command such as `head` closed the pipe.
        Err(error) if output::is_closed_pipe(&error) => 0,
        Err(error) if error.is::<settings::Error>() => fail(&error, EXIT_USAGE),
        Err(error) => fail(&error, exit_code(&error)),
    })
}

/// Prints `error` with its causes to stderr and returns `code`.
fn fail(error: &anyhow::Error, code: u8) -> u8 {
    // If stderr is closed, the exit code still reports the failure.
    let _ = writeln!(std::io::stderr(), "platbook: {}", with_causes(error));
    code
}

/// Formats an error chain, omitting causes that an earlier message already includes.
fn with_causes(error: &anyhow::Error) -> String {
    let causes = error.chain().map(ToString::to_string);
    causes.fold(String::new(), |text, cause| match text.as_str() {
        "" => cause,
        known if known.contains(&cause) => text,
        known => format!("{known}: {cause}"),
    })
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn a_cause_is_printed_once() {
        let error = anyhow!("no such file").context("a: no such file").context("reading b");
        assert_eq!(with_causes(&error), "reading b: a: no such file");
    }
}
