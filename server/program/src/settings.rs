//! Layered configuration: flags override environment variables, which override a TOML file.
//!
//! Values from the file become the defaults of the flags, so clap applies the precedence and
//! `--help` shows the configured values. A top-level key applies to every command that has the
//! flag, while a key in a command's table applies only to that command. Settings without a flag,
//! such as limits, are in nested tables that [`File::table`] reads.
//!
//! `[client]` holds the connection settings of commands that are not servers. It overrides the top
//! level and a server's table, so that `comps verify` need not use the service's certificate.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, Command, Parser};
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use crate::flags;
use crate::private::Directories;

/// Pairs of command and key that are not inherited from enclosing tables, because the key has a
/// different meaning for other commands.
const ONLY_IN_OWN_TABLE: [(&str, &str); 6] = [
    ("node", "router"),
    // A limit for a supervised `reconcile` is too high for unattended sweeps.
    ("platbook-pull", "max_deletes"),
    // A top-level `listen` is the address of a server, not of these programs' metrics.
    ("platbook-backup", "listen"),
    ("platbook-kafka", "listen"),
    ("platbook-pull", "listen"),
    ("platbook-warehouse", "listen"),
];

/// The keys that `[client]` accepts.
const CLIENT_KEYS: [&str; 6] = ["router", "tls", "bearer_file", "deadline_ms", "http1", "monitor"];

/// The flag that selects the configuration file.
#[derive(Clone, Debug, clap::Args)]
pub struct SettingsArgs {
    /// TOML configuration file. Keys are flag names with `_` for `-`; top-level keys apply to all
    /// commands, and a table such as `[node]` applies to that command
    #[arg(long, global = true, value_name = "FILE", env = "PLATBOOK_CONFIG")]
    #[arg(help_heading = "Global options")]
    pub config: Option<PathBuf>,
}

/// The part of the configuration file that a program reads.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scope {
    /// The name of the program's table, or empty for `platbook` itself.
    pub command: &'static str,
    /// The tables whose settings have no flags.
    pub tables_without_flags: &'static [&'static str],
    /// The keys of other programs, one per line, which are valid at the top level.
    pub keys_of_others: &'static str,
}

/// An error in the command line or the configuration file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A usage error from clap, or a request for `--help`.
    #[error(transparent)]
    Usage(#[from] clap::Error),
    /// The file is missing or unreadable.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The operating system error.
        #[source]
        source: std::io::Error,
    },
    /// The file is not valid TOML.
    #[error("{} is not TOML: {message}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The location and cause of the error.
        message: String,
    },
    /// No command accepts the key.
    #[error("{}: unknown key `{key}`", path.display())]
    UnknownKey {
        /// The file.
        path: PathBuf,
        /// The full dotted path of the key.
        key: String,
    },
    /// The value has a type that the flag does not accept.
    #[error(
        "{}: `{key}` must be a string, a number or a boolean; only a repeatable flag takes a list",
        path.display()
    )]
    BadValue {
        /// The file.
        path: PathBuf,
        /// The key.
        key: String,
    },
    /// A table without flags cannot be deserialized.
    #[error("{}: in `{table}`: {message}", path.display())]
    BadTable {
        /// The file.
        path: PathBuf,
        /// The full dotted path of the table.
        table: String,
        /// The cause of the error.
        message: String,
    },
}

/// The parsed command line and configuration file.
#[derive(Debug)]
pub struct Invocation<C> {
    /// The flags.
    pub cli: C,
    /// The configuration file, for settings that have no flag.
    pub file: File,
}

/// The configuration file, which is empty if none was specified.
#[derive(Debug)]
pub struct File {
    path: PathBuf,
    root: Table,
}

impl File {
    /// Deserializes the table at a dotted path, or returns the default if it is absent.
    pub fn table<T: DeserializeOwned + Default>(&self, table: &str) -> Result<T, Error> {
        let mut at = Some(&self.root);
        for part in table.split('.') {
            at = at.and_then(|found| found.get(part)).and_then(Value::as_table);
        }
        let Some(found) = at else { return Ok(T::default()) };
        T::deserialize(found.clone()).map_err(|error| Error::BadTable {
            path: self.path.clone(),
            table: table.to_string(),
            message: error.message().to_string(),
        })
    }
}

/// Parses the command line and its configuration file.
pub fn read<C: Parser>(argv: Vec<OsString>, scope: Scope) -> Result<Invocation<C>, Error> {
    read_with_directories(argv, scope).map(|(invocation, _)| invocation)
}

/// Like [`read`], but also returns the directories that the command writes.
pub(crate) fn read_with_directories<C: Parser>(
    argv: Vec<OsString>,
    scope: Scope,
) -> Result<(Invocation<C>, Directories), Error> {
    let path = config_path(&argv).unwrap_or_default();
    let root = if path.as_os_str().is_empty() { Table::new() } else { load(&path)? };
    let layers = Layers {
        path: &path,
        tables_without_flags: scope.tables_without_flags,
        keys_of_others: scope.keys_of_others,
        client: root.get("client").and_then(Value::as_table).map(values).unwrap_or_default(),
    };
    for (key, _) in &layers.client {
        if !CLIENT_KEYS.contains(&key.replace('-', "_").as_str()) {
            return Err(layers.unknown("client.", key));
        }
    }
    let command = match scope.command {
        "" => layers.apply_defaults(C::command(), &root, &[], 0, "")?,
        name => {
            let empty = Table::new();
            let section = root.get(name).and_then(Value::as_table).unwrap_or(&empty);
            let top = top_level(&root);
            layers.apply_defaults(C::command(), section, &top, top.len(), &format!("{name}."))?
        }
    };
    let matches = command.try_get_matches_from(argv)?;
    let cli = C::from_arg_matches(&matches)?;
    Ok((Invocation { cli, file: File { path, root } }, Directories::of(scope.command, &matches)))
}

/// Finds the configuration file, which must be loaded before clap parses the arguments.
fn config_path(argv: &[OsString]) -> Option<PathBuf> {
    let mut words = argv.iter().take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        if word == "--config" {
            return words.next().map(PathBuf::from);
        }
        if let Some(path) = word.to_str().and_then(|word| word.strip_prefix("--config=")) {
            return Some(PathBuf::from(path));
        }
    }
    std::env::var_os("PLATBOOK_CONFIG").map(PathBuf::from)
}

fn load(path: &PathBuf) -> Result<Table, Error> {
    let text = std::fs::read_to_string(path)
        .map_err(|source| Error::Read { path: path.clone(), source })?;
    text.parse().map_err(|error: toml::de::Error| {
        let line = error.span().map_or(0, |span| text[..span.start].lines().count().max(1));
        let mut message = format!("line {line}: {}", error.message());
        let at = error.span().and_then(|span| text.get(span));
        if at == Some("router") {
            message += "; beside a [router] table, name the top-level key `routers`";
        }
        Error::Syntax { path: path.clone(), message }
    })
}

struct Layers<'a> {
    path: &'a PathBuf,
    tables_without_flags: &'a [&'a str],
    keys_of_others: &'a str,
    client: Vec<(&'a str, &'a Value)>,
}

impl Layers<'_> {
    /// Applies `section` and the values `inherited` from enclosing tables as the defaults of
    /// `command` and its subcommands. `[client]` overrides the first `shared` inherited values.
    fn apply_defaults(
        &self,
        mut command: Command,
        section: &Table,
        inherited: &[(&str, &Value)],
        shared: usize,
        place: &str,
    ) -> Result<Command, Error> {
        let own = if place.is_empty() { top_level(section) } else { values(section) };
        let names: BTreeSet<String> =
            command.get_subcommands().map(|sub| sub.get_name().to_string()).collect();
        for (key, _) in &own {
            let is_known = knows(&command, key) || (place.is_empty() && self.is_sibling_key(key));
            if !is_known {
                return Err(self.unknown(place, key));
            }
        }
        for (key, _) in section.iter().filter(|(_, value)| value.is_table()) {
            let path = format!("{place}{key}");
            let is_known = path == "client" || self.tables_without_flags.contains(&path.as_str());
            if !names.contains(key) && !is_known {
                return Err(self.unknown(place, key));
            }
        }
        let all: Vec<(&str, &Value)> = inherited.iter().chain(&own).copied().collect();
        let is_server = flag(&command, "listen").is_some();
        let mut defaults = inherited[..shared].to_vec();
        if !is_server {
            // A server's token would take precedence over the client's certificate.
            if self.client.iter().any(|(key, _)| *key == "tls") {
                defaults.retain(|(key, _)| key.replace('-', "_") != "bearer_file");
            }
            defaults.extend(self.client.iter().copied());
        }
        defaults.extend_from_slice(&inherited[shared..]);
        defaults.retain(|(key, value)| inherits(&command, key, value));
        for (key, value) in defaults.iter().chain(&own) {
            if flag(&command, key).is_some() {
                command = self.default(command, key, value)?;
            }
        }
        let shared = if is_server || place.is_empty() { all.len() } else { shared };
        for name in names {
            let empty = Table::new();
            let section = section.get(&name).and_then(Value::as_table).unwrap_or(&empty);
            let sub = command.find_subcommand(&name).expect("listed above").clone();
            if is_program(&sub) {
                continue;
            }
            let sub =
                self.apply_defaults(sub, section, &all, shared, &format!("{place}{name}."))?;
            command = command.mut_subcommand(&name, |_| sub);
        }
        Ok(command)
    }

    /// Returns whether a top-level key belongs to a command that is a separate program.
    fn is_sibling_key(&self, key: &str) -> bool {
        let key = key.replace('-', "_");
        self.keys_of_others.lines().any(|other| other == key)
    }

    fn default(&self, command: Command, key: &str, value: &Value) -> Result<Command, Error> {
        let bad = || Error::BadValue { path: self.path.clone(), key: key.to_string() };
        let arg = flag(&command, key).expect("looked up by the caller");
        let (id, is_list) = (arg.get_id().clone(), matches!(arg.get_action(), ArgAction::Append));
        let mut values: Vec<String> = match value {
            Value::Array(values) => values.iter().map(scalar).collect::<Option<_>>(),
            one => scalar(one).map(|text| vec![text]),
        }
        .ok_or_else(bad)?;
        if key == "router" && values.len() > 1 {
            values = vec![values.join(",")];
        }
        if values.len() != 1 && !is_list {
            return Err(bad());
        }
        Ok(command.mut_arg(id, |arg| arg.required(false).default_values(values)))
    }

    fn unknown(&self, place: &str, key: &str) -> Error {
        Error::UnknownKey { path: self.path.clone(), key: format!("{place}{key}") }
    }
}

/// Returns whether a value of an enclosing table has the same meaning for `command`.
fn inherits(command: &Command, key: &str, value: &Value) -> bool {
    // `nodes` is a list of addresses for the router, and a count for other commands.
    let first = value.as_array().and_then(|list| list.first()).unwrap_or(value);
    if key == "nodes" && first.as_str().is_some_and(|node| node.contains(':')) {
        return command.get_name() == "router";
    }
    !ONLY_IN_OWN_TABLE.contains(&(command.get_name(), key))
}

/// Returns the entries of a table, excluding nested tables.
fn values(table: &Table) -> Vec<(&str, &Value)> {
    let values = table.iter().filter(|(_, value)| !value.is_table());
    let mut values: Vec<_> = values.map(|(key, value)| (key.as_str(), value)).collect();
    // The last entry for a flag wins. Beside `at` or `to`, the key `warehouse` is meant for a
    // command that has no other name for it, such as the console.
    values.sort_by_key(|(key, _)| matches!(*key, "at" | "to"));
    values
}

/// Returns the top-level entries. TOML forbids a key `router` beside the table `[router]`, so URLs
/// may also be given as `routers`.
fn top_level(root: &Table) -> Vec<(&str, &Value)> {
    let mut entries = values(root);
    for (key, value) in &mut entries {
        if *key == "routers" && !value.is_integer() {
            *key = "router";
        }
    }
    entries
}

/// Returns whether the command is a separate program, which parses its own arguments and table.
pub(crate) fn is_program(command: &Command) -> bool {
    command.get_positionals().any(Arg::is_trailing_var_arg_set)
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::Boolean(truth) => Some(truth.to_string()),
        Value::Datetime(_) | Value::Array(_) | Value::Table(_) => None,
    }
}

/// Returns whether the command or any of its subcommands has a flag for `key`.
fn knows(command: &Command, key: &str) -> bool {
    flag(command, key).is_some() || command.get_subcommands().any(|sub| knows(sub, key))
}

/// Finds the flag for a key. Both `queue_url` and `queue-url` map to `--queue-url`.
fn flag<'a>(command: &'a Command, key: &str) -> Option<&'a Arg> {
    let key = key.replace('_', "-");
    command.get_arguments().find(|arg| flags::names(arg).contains(&&*key) && key != "config")
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::logging::{self, LoggingArgs};
    use crate::output::{Format, OutputArgs};

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        _settings: SettingsArgs,
        #[command(flatten)]
        logging: LoggingArgs,
        #[command(subcommand)]
        command: Sub,
    }

    #[derive(Debug, clap::Subcommand)]
    enum Sub {
        Version(OutputArgs),
        Get {
            #[arg(long)]
            router: Option<String>,
        },
        Node {
            #[arg(long)]
            router: Option<String>,
        },
        Router,
        Tool {
            #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
            words: Vec<OsString>,
        },
    }

    #[derive(Debug, Default, serde::Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Limits {
        ids_max: u32,
    }

    const ALL: Scope = Scope {
        command: "",
        tables_without_flags: &["router.limits"],
        keys_of_others: "size_of_others\nspeed_of_others\n",
    };

    fn with_file(text: &str, scope: Scope, words: &[&str]) -> Result<Invocation<Cli>, String> {
        let mut file = tempfile::NamedTempFile::new().expect("temp file");
        file.write_all(text.as_bytes()).expect("temp file");
        let path = file.path().as_os_str().to_owned();
        let argv = ["platbook".into(), "--config".into(), path].into_iter();
        let argv = argv.chain(words.iter().map(OsString::from)).collect();
        read(argv, scope).map_err(|e| e.to_string())
    }

    #[test]
    fn a_flag_beats_the_file_and_the_file_beats_the_default() {
        let format = |file: &str, words: &[&str]| {
            with_file(file, ALL, words).expect("fine").cli.logging.log_format
        };
        let file = "log_format = \"json\"";
        assert_eq!(format(file, &["version"]), logging::Format::Json);
        assert_eq!(format(file, &["--log-format", "text", "version"]), logging::Format::Text);
        assert_eq!(format("", &["version"]), logging::Format::Text);
    }

    #[test]
    fn a_node_does_not_inherit_the_top_level_router_key() {
        let routers = |file: &str| {
            ["get", "node"].map(|command| {
                match with_file(file, ALL, &[command]).unwrap().cli.command {
                    Sub::Get { router } | Sub::Node { router } => router,
                    other => panic!("{other:?}"),
                }
            })
        };
        let (top, own) = ("router = \"http://a\"\n", "[node]\nrouter = \"b\"\n");
        assert_eq!(routers(top), [Some("http://a".into()), None]);
        assert_eq!(routers(&format!("{top}{own}")), [Some("http://a".into()), Some("b".into())]);
    }

    #[test]
    fn a_table_applies_to_its_command() {
        let top = "log = \"warn\"\nspeed-of-others = 1\nlog-format = \"text\"\n";
        let file = &format!("{top}[version]\noutput = \"json\"");
        let cli = with_file(file, ALL, &["version"]).expect("fine").cli;
        assert_eq!(cli.logging.log, "warn");
        let Sub::Version(args) = cli.command else { panic!("{:?}", cli.command) };
        assert_eq!(args.output, Some(Format::Json));
    }

    #[test]
    fn an_unknown_key_is_refused_by_name() {
        let cases = [
            ("speed = 1", "unknown key `speed`"),
            ("[version]\nspeed-of-others = 1", "unknown key `version.speed-of-others`"),
            ("[version]\nspeed = 1", "unknown key `version.speed`"),
            ("[versions]\noutput = 1", "unknown key `versions`"),
            ("[version.limits]\nspeed = 1", "unknown key `version.limits`"),
            ("config = \"x\"", "unknown key `config`"),
            ("log_format = [\"json\", \"text\"]", "`log_format` must be"),
            ("log_format = ", "is not TOML: line 1"),
        ];
        for (file, expected) in cases {
            let error = with_file(file, ALL, &["version"]).expect_err(file);
            assert!(error.contains(expected), "{file}: {error}");
        }
    }

    #[test]
    fn a_program_reads_its_own_table_and_matching_top_level_keys() {
        let file = "output = \"json\"\n[tool]\nlog = \"warn\"\n[tool.version]\noutput = \"table\"";
        let all = with_file(file, ALL, &["tool", "--log", "debug", "fly", "--log", "error"]);
        let Sub::Tool { words } = all.expect("fine").cli.command else { panic!("a tool") };
        assert_eq!(words, ["fly", "--log", "error"], "the table [tool] is not read here");

        let tool = Scope { command: "tool", ..Scope::default() };
        let cli = with_file(file, tool, &["version"]).expect("fine").cli;
        assert!(matches!(cli.command, Sub::Version(args) if args.output == Some(Format::Table)));
        assert_eq!(cli.logging.log, "warn");
        let others = "queue_url = \"q\"\n[router]\nlisten = \"a\"\n[tool]\nspeed = 1";
        let error = with_file(others, tool, &["version"]).expect_err("no such flag");
        assert!(error.contains("unknown key `tool.speed`"), "{error}");
    }

    #[test]
    fn a_table_without_flags_is_read_by_its_command() {
        let limits = |text: &str| {
            let file = with_file(text, ALL, &["router"]).expect("fine").file;
            file.table::<Limits>("router.limits").map_err(|error| error.to_string())
        };
        assert_eq!(limits("[router.limits]\nids_max = 7").expect("fine").ids_max, 7);
        assert_eq!(limits("").expect("fine").ids_max, 0);
        let error = limits("[router.limits]\nspeed = 7").expect_err("no such limit");
        assert!(error.contains("router.limits") && error.contains("speed"), "{error}");
    }

    #[test]
    fn a_bad_value_from_the_file_is_refused_like_one_from_a_flag() {
        let error = with_file("log_format = \"xml\"", ALL, &["version"]).expect_err("xml");
        assert!(error.contains("xml") && error.contains("log-format"), "{error}");
    }
}
