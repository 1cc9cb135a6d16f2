//! Conventions for command-line flags, checked by each program's tests.

use std::collections::BTreeSet;

use clap::{Arg, Command};

/// The allowed prefixes of environment variables. AWS SDK variables keep their standard names.
const PREFIXES: [&str; 2] = ["PLATBOOK_", "AWS_"];

/// Flags that have the same meaning in every command, with the name of their value.
const MEANINGS: [(&str, &str); 3] =
    [("at", "TIME"), ("part", "I/N"), ("warehouse", "DIR|s3://BUCKET/PREFIX")];

/// Reports arguments without help text or with a hidden alias, environment variables without an
/// allowed prefix, and common flags that have another meaning.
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
        if arg.get_aliases().is_some_and(|aliases| !aliases.is_empty()) {
            found.push(format!("{path}: {id} has a hidden alias"));
        }
        let name = arg.get_env().map(|name| name.to_string_lossy());
        if let Some(name) = name.filter(|name| !PREFIXES.iter().any(|p| name.starts_with(p))) {
            found.push(format!("{path} --{id}: {name} has a foreign prefix"));
        }
    });
    found
}

/// Derives a program's configuration keys from its flags, excluding global flags.
pub(crate) fn keys(command: &Command) -> BTreeSet<String> {
    let flags = command.get_arguments().filter(|flag| !flag.is_global_set());
    let own = flags.flat_map(names).map(|long| long.replace('-', "_"));
    own.chain(command.get_subcommands().flat_map(keys)).collect()
}

/// Returns the names by which a configuration file can set a flag.
///
/// The location of the warehouse is also `to` for the command that writes it and `at` for those
/// that open it. A command chooses its key by the name of the field that holds `--warehouse`.
pub(crate) fn names(flag: &Arg) -> Vec<&str> {
    match (flag.get_long(), flag.get_id().as_str()) {
        (Some("warehouse"), key @ ("at" | "to")) => vec![key, "warehouse"],
        (long, _) => Vec::from_iter(long),
    }
}

/// Panics if a program's flags break a convention.
pub fn check(command: Command) {
    assert_eq!(findings(&command), [] as [String; 0]);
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
        let bare = Arg::new("bare").alias("old").env("HOME");
        let command = Command::new("a").arg(fine).subcommand(Command::new("b").arg(bare));
        let wanted = [
            "a b: bare has no help",
            "a b: bare has a hidden alias",
            "a b --bare: HOME has a foreign prefix",
        ];
        assert_eq!(findings(&command), wanted);
    }

    #[test]
    fn the_warehouse_has_the_key_of_its_field_as_well_as_that_of_its_flag() {
        let keys = |id: &'static str, long: &'static str| {
            Vec::from_iter(keys(&Command::new("a").arg(Arg::new(id).long(long))))
        };
        assert_eq!(keys("to", "warehouse"), ["to", "warehouse"]);
        assert_eq!(keys("at", "warehouse"), ["at", "warehouse"]);
        assert_eq!(keys("warehouse", "warehouse"), ["warehouse"]);
        assert_eq!(keys("at", "as-of"), ["as_of"]);
    }

    #[test]
    fn a_common_flag_cannot_have_another_meaning() {
        let at =
            |value| Command::new("a").arg(Arg::new("at").long("at").help("A").value_name(value));
        assert_eq!(findings(&at("DIR")), ["a: --at takes TIME in other commands"]);
        assert_eq!(findings(&at("TIME")), [] as [String; 0]);
    }
}
