//! Generates man pages, shell completions, the Markdown references and the list of keys.

use std::ffi::OsStr;
use std::io;
use std::path::Path;

use clap::Command;
use clap_complete::Shell;

use crate::{flags, reference};

/// If this variable names a directory, the program generates the files there and exits.
pub(crate) const VARIABLE: &str = "PLATBOOK_PAGES";

/// Writes shell completions, and a man page for the program and each subcommand.
pub(crate) fn write(mut command: Command, dir: &OsStr) -> io::Result<()> {
    let dir = Path::new(dir);
    let name = command.get_name().to_string();
    std::fs::write(dir.join(format!("{name}.cli.md")), reference::commands(&command))?;
    std::fs::write(dir.join(format!("{name}.configuration.md")), reference::keys(&command))?;
    let keys: String = flags::keys(&command).into_iter().map(|key| key + "\n").collect();
    std::fs::write(dir.join(format!("{name}.keys.txt")), keys)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut command, &name, dir)?;
    }
    clap_mangen::generate_to(command, dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_has_a_page_and_completions() {
        let dir = tempfile::tempdir().expect("a directory");
        let command = Command::new("one").subcommand(Command::new("two").about("The second"));
        write(command, dir.path().as_os_str()).expect("they are written");
        for (name, text) in [("one-two.1", "The second"), ("one.bash", "two"), ("_one", "two")] {
            let page = std::fs::read_to_string(dir.path().join(name)).expect(name);
            assert!(page.contains(text), "{name}: {page}");
        }
    }
}
