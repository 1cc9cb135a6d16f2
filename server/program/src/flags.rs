//! Conventions for command-line flags, checked by each program's tests.

use std::collections::BTreeSet;

use clap::{Arg, Command};

/// The allowed prefixes of environment variables. AWS SDK variables keep their standard names.
const PREFIXES: [&str; 2] = ["PLATBOOK_", "AWS_"];

/// The released name and the current name of each renamed flag. Unlike other aliases, such a name
/// was a configuration key, and remains one.
const RENAMED: [(&str, &str); 3] = [("at", "warehouse"), ("to", "warehouse"), ("part", "partial")];

/// Flags that have the same meaning in every command, with the name of their value.
const MEANINGS: [(&str, &str); 3] =
    [("at", "TIME"), ("part", "I/N"), ("warehouse", "DIR|s3://BUCKET/PREFIX")];

/// Reports arguments without help text, environment variables without an allowed prefix, and common
/// flags that have another meaning.
pub fn findings(command: &Command) -> Vec<String> {
    let mut found = Vec::new();
    visit(command, command.get_name(), &mut |path, arg| {
        let id = arg.get_id();
        if arg.get_help().is_none() {
            found.push(format!("{path}: {id} has no help"));
        }
        for (long, value) in MEANINGS.iter().filter(|(long, _)| arg.get_long() == Some(long)) {
            if arg.get_value_names().is_none_or(|names| names[0] != *value) {
                found.push(format!("{path}: --{long} takes {value} in other commands"));
            }
        }
        let name = arg.get_env().map(|name| name.to_string_lossy());
        if let Some(name) = name.filter(|name| !PREFIXES.iter().any(|p| name.starts_with(p))) {
            found.push(format!("{path} --{id}: {name} has a foreign prefix"));
        }
    });
    found
}

/// Derives a program's configuration keys from its flags, excluding global flags.
pub fn keys(command: &Command) -> BTreeSet<String> {
    let flags = command.get_arguments().filter(|flag| !flag.is_global_set());
    let own = flags.flat_map(names).map(|long| long.replace('-', "_"));
    own.chain(command.get_subcommands().flat_map(keys)).collect()
}

/// Returns the names by which a configuration file can set a flag.
pub(crate) fn names(flag: &Arg) -> Vec<&str> {
    let Some(long) = flag.get_long() else { return Vec::new() };
    let mut names = flag.get_all_aliases().unwrap_or_default();
    names.retain(|alias| RENAMED.contains(&(alias, long)));
    names.push(long);
    names
}

/// Returns whether some flag had this name in a release, and has another one now.
pub(crate) fn is_former_name(key: &str) -> bool {
    RENAMED.iter().any(|(former, _)| *former == key)
}

/// Panics if a program's flags break a convention, or if a `released` key no longer has a flag.
pub fn check(command: Command, released: &[&str]) {
    assert_eq!(findings(&command), [] as [String; 0]);
    let current = keys(&command);
    for key in released {
        assert!(current.contains(*key), "the released key `{key}` no longer has a flag");
    }
    command.debug_assert();
}

fn visit(command: &Command, path: &str, see: &mut dyn FnMut(&str, &Arg)) {
    command.get_arguments().for_each(|arg| see(path, arg));
    for sub in command.get_subcommands() {
        visit(sub, &format!("{path} {}", sub.get_name()), see);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_are_reported_with_their_subcommand() {
        let fine = Arg::new("fine").help("It is.").env("PLATBOOK_FINE");
        let bare = Arg::new("bare").env("HOME");
        let command = Command::new("a").arg(fine).subcommand(Command::new("b").arg(bare));
        let wanted = ["a b: bare has no help", "a b --bare: HOME has a foreign prefix"];
        assert_eq!(findings(&command), wanted);
    }

    #[test]
    fn a_common_flag_cannot_have_another_meaning() {
        let at =
            |value| Command::new("a").arg(Arg::new("at").long("at").help("A").value_name(value));
        assert_eq!(findings(&at("DIR")), ["a: --at takes TIME in other commands"]);
        assert_eq!(findings(&at("TIME")), [] as [String; 0]);
    }
}
