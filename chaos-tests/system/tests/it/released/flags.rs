//! Checks that released arguments, environment variables and configuration keys still parse.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::net::TcpListener;
use std::process::{Command, Output, Stdio};

/// The arguments of each release, in the format that `flags.py` describes.
const RELEASES: [&str; 6] = [
    include_str!("../../released/flags-21cce93.txt"),
    include_str!("../../released/flags-2d7497f.txt"),
    include_str!("../../released/flags-eae539f.txt"),
    include_str!("../../released/flags-a201da72.txt"),
    include_str!("../../released/flags-61b3f478.txt"),
    include_str!("../../released/flags-25d5e924.txt"),
];
/// The flags that every program accepts.
const GLOBAL: [&str; 3] = ["--config", "--log-format", "--log"];

/// An argument, the values that it takes, and its environment variable.
struct Argument {
    /// The argument's name, or its short name, long name and aliases.
    names: Vec<&'static str>,
    values: Vec<&'static str>,
    variable: Option<&'static str>,
}

impl Argument {
    /// Returns the number of runs that use every name and every value.
    fn turns(&self) -> usize {
        self.names.len().max(self.values.len())
    }

    /// Formats the argument for the run `turn`, or returns `None` after its last one.
    fn word(&self, turn: usize) -> Option<String> {
        if turn >= self.turns() {
            return None;
        }
        let name = self.names[turn % self.names.len()];
        match self.values.iter().cycle().nth(turn) {
            Some(value) if name.starts_with('<') => Some((*value).to_string()),
            Some(value) => Some(format!("{name}={value}")),
            None => Some(name.to_string()),
        }
    }
}

/// Returns each command's arguments in order. Those of `platbook` itself are global.
fn commands(release: &'static str) -> BTreeMap<&'static str, Vec<Argument>> {
    let mut commands: BTreeMap<&str, Vec<Argument>> = BTreeMap::new();
    for line in release.lines().filter(|line| !line.starts_with('#')) {
        let (command, rest) = line.split_once(": ").expect("a command and its argument");
        let (variables, words): (Vec<&str>, Vec<&str>) =
            rest.split(' ').partition(|word| word.starts_with('('));
        let variable = variables.first().map(|name| name.trim_matches(['(', ')']));
        let names = words[0].split(',').collect();
        let argument = Argument { names, values: words[1..].to_vec(), variable };
        commands.entry(command).or_default().push(argument);
    }
    commands
}

/// Runs the binary of this build.
pub(crate) fn platbook(
    words: impl IntoIterator<Item = impl AsRef<OsStr>>,
    variables: &[(&str, &str)],
) -> Output {
    let mut command = Command::new(crate::platbook_path());
    command.args(words).envs(variables.iter().copied()).stdin(Stdio::null());
    command.output().expect("the binary runs")
}

/// Returns whether a later release repeats every line that an earlier one has for `command`.
fn is_repeated(release: &str, command: &str) -> bool {
    let prefix = format!("{command}: ");
    let lines = release.lines().filter(|line| line.starts_with(&prefix));
    let mut later = RELEASES.iter().skip_while(|other| **other != release).skip(1);
    later.any(|later| lines.clone().all(|line| later.lines().any(|other| other == line)))
}

/// Checks the commands that `is_wanted` chooses.
fn check(release: &'static str, is_wanted: impl Fn(&str) -> bool) {
    let commands = commands(release);
    let everywhere = &commands["platbook"];
    for (command, arguments) in commands.iter().filter(|(command, _)| is_wanted(command)) {
        if is_repeated(release, command) {
            continue;
        }
        let names: Vec<&str> = command.split(' ').skip(1).collect();
        let turns = arguments.iter().map(Argument::turns).max().unwrap_or(1);
        for turn in 0..turns {
            // `--help` validates the preceding arguments without running the command.
            let global = everywhere
                .iter()
                .filter(|global| *command != "platbook" && GLOBAL.contains(&global.names[0]));
            let words = arguments.iter().chain(global).filter_map(|argument| argument.word(turn));
            let words = names.iter().map(ToString::to_string).chain(words);
            let output = platbook(words.chain(["--help".to_string()]), &[]);
            let error = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(0), "{command}: {error}");
        }
        let variables: Vec<&str> =
            arguments.iter().filter_map(|argument| argument.variable).collect();
        let given: Vec<(&str, &str)> = variables.iter().map(|name| (*name, "/dev/null")).collect();
        let help = platbook(names.iter().chain(&["--help"]), &given).stdout;
        let help = String::from_utf8(help).expect("text");
        let help: String = help.split_whitespace().collect();
        for variable in variables {
            // clap shows the value that it has read, unless that may be a secret.
            let shown = [format!("[env:{variable}=/dev/null]"), format!("[env:{variable}]")];
            let is_read = shown.iter().any(|text| help.contains(text));
            assert!(is_read, "{command} does not read {variable}: {help}");
        }
    }
}

#[test]
fn every_command_takes_its_arguments() {
    for release in RELEASES {
        check(release, |command| !command.starts_with("platbook bench"));
    }
}

#[test]
fn the_benchmarks_take_their_arguments() {
    for release in RELEASES {
        check(release, |command| command.starts_with("platbook bench"));
    }
}

#[test]
fn a_removed_or_retyped_argument_is_detected() {
    for (words, code) in [
        (&["zip", "98103", "--limit=1", "--help"][..], 0),
        (&["zip", "98103", "--limits=1", "--help"], 2),
        (&["zip", "98103", "--limit=text", "--help"], 2),
        (&["zip", "98103", "--http1=text", "--help"], 2),
        (&["zip", "9810", "--help"], 2),
        (&["--version"], 0),
        (&["-V"], 0),
    ] {
        assert_eq!(platbook(words, &[]).status.code(), Some(code), "{words:?}");
    }
}

/// Configuration tables whose keys have no corresponding flag.
const ROUTER: &str = r#"
[router.fields]
id = "/ListingKey"
zip = "/PostalCode"
modified = "/ModificationTimestamp"
[router.limits]
connections_max = 10_000
header_bytes_max = 32_768
header_ms_max = 10_000
idle_ms_max = 90_000
stalled_reader_ms = 30_000
drain_ms_max = 8_000
requests_max = 4_096
request_bytes_in_flight_max = 536_870_912
body_bytes_max = 67_108_864
listing_bytes_max = 1_048_576
ids_max = 100
deadline_ms = 10_000
deadline_ms_max = 60_000
sent_ahead_ms_max = 30_000
queue_wait_ms_max = 2_000
queue_bytes_max = 16_777_216
wave_messages_max = 4_096
bulk_lines_max = 100_000
scans_per_zip_max = 64
scans_max = 512
followers_max = 1_024
cache_bytes_max = 134_217_728
cache_entry_bytes_max = 33_554_432
"#;
const FIELDS: &str = r#"
[fields]
id = "/Ref"
zip = "/Location/Postcode"
modified = "/Changed"
price = "/Offer/Amount"
status = "/State"
type = "/Kind"
beds = "/Rooms/Beds"
baths = "/Rooms/Baths"
area = "/Size"
year = "/Built"
InternetEntireListingDisplayYN = "/ShowOnWeb"
"#;
const INGEST: &str = r#"
[ingest.fields]
id = "/ListingKey"
zip = "/PostalCode"
modified = "/ModificationTimestamp"
"#;

/// Settings that keep the AWS SDK from searching for credentials and a region.
const AWS: [(&str, &str); 4] = [
    ("AWS_ACCESS_KEY_ID", "local"),
    ("AWS_SECRET_ACCESS_KEY", "local"),
    ("AWS_REGION", "us-east-1"),
    ("AWS_EC2_METADATA_DISABLED", "true"),
];

#[test]
fn a_settings_file_keeps_its_tables() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("platbook.toml");
    let path = file.display().to_string();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("it is bound").to_string();
    let queue = format!("http://{address}/0/q");
    let router = ["router", "--nodes", &address];
    let ingest = ["ingest", "--queue-url", &queue];
    // A server that accepts its configuration then exits because its port is in use.
    for (text, server, code, refused) in [
        (ROUTER.to_string(), router, 1, "in use"),
        (FIELDS.to_string(), router, 1, "in use"),
        (INGEST.to_string(), ingest, 1, "in use"),
        (format!("{ROUTER}speed = 1"), router, 2, "router.limits"),
        ("log_format = \"json\"\n[router]\nspeed = 1".to_string(), router, 2, "unknown key"),
    ] {
        std::fs::write(&file, text).expect("a file");
        let listen = ["--listen", &address, "--config", &path];
        let output = platbook(server.iter().chain(&listen), &AWS);
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{error}");
        assert!(error.contains(refused), "{error}");
    }
}
