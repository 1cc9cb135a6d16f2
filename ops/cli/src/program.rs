//! Launches subcommands that are separate executables, which keeps their heavy dependencies out of
//! this binary.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::anyhow;
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory};
use platbook_launch::siblings::Sibling;

use crate::command::Cli;

/// Arguments forwarded to the program.
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct ProgramArgs {
    /// Subcommand and options to pass to the program
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    words: Vec<OsString>,
}

impl ProgramArgs {
    pub(crate) fn contains(&self, word: &str) -> bool {
        self.words.iter().any(|given| given == word)
    }

    pub(crate) fn has_subcommand(&self) -> bool {
        self.words.first().is_some_and(|word| !word.as_encoded_bytes().starts_with(b"-"))
    }
}

/// Replaces this process with the program, which then owns the terminal, signals and exit code.
/// Returns only if that fails.
pub(crate) fn run(sibling: Sibling, args: ProgramArgs) -> anyhow::Result<()> {
    let program = sibling.find()?;
    let given = Cli::command().try_get_matches_from(std::env::args_os())?;
    // Programs accept flags only after their subcommand.
    let leading = args.words.iter().take_while(|word| !word.as_encoded_bytes().starts_with(b"-"));
    let (subcommand, rest) = args.words.split_at(leading.count());
    let error = Command::new(&program)
        // Make help and errors show the command that the user typed.
        .arg0(sibling.name.replace('-', " "))
        .args(subcommand)
        .args(global_flags(&given))
        .args(rest)
        .exec();
    Err(anyhow!(error).context(format!("cannot run {}", program.display())))
}

/// Returns the global flags given on the command line. The program reads the environment and the
/// configuration file itself.
fn global_flags(given: &ArgMatches) -> Vec<OsString> {
    let mut words = Vec::new();
    for flag in Cli::command().get_arguments().filter(|flag| flag.is_global_set()) {
        let id = flag.get_id().as_str();
        let is_given = given.value_source(id) == Some(ValueSource::CommandLine);
        let (Some(name), true) = (flag.get_long(), is_given) else { continue };
        for value in given.get_raw(id).into_iter().flatten() {
            words.extend([format!("--{name}").into(), value.to_owned()]);
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_explicit_global_flags_are_forwarded() {
        let passed = |words: &[&str]| {
            let words = ["platbook"].iter().chain(words);
            global_flags(&Cli::command().try_get_matches_from(words).unwrap())
        };
        assert_eq!(passed(&["bench", "ingest", "--log", "debug"]), [] as [&str; 0]);
        assert_eq!(passed(&["--log", "bench", "bench", "ingest"]), ["--log", "bench"]);
        assert_eq!(passed(&["bench", "--log-format", "json"]), ["--log-format", "json"]);
    }
}
