//! Runs every `console` block in the documentation and checks its output.
//!
//! Bash runs each `$ command` line, and the following lines are its expected output. Within a line,
//! `...` matches any text; on its own it matches any number of lines. `127.0.0.1:8080` is replaced
//! with the address of a router that the test starts with `platbook dev`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use platbook_chaos_tests::beside::package_path;
use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, http, wait};

/// The router address used in the documentation.
const ROUTER: &str = "127.0.0.1:8080";
/// The queue address used in the documentation.
const FEED: &str = "127.0.0.1:9324";
/// The script that checks the `sh` blocks, many of which need more than this test's installation.
const SHELL_EXAMPLES: &str = "tests/python/shell_examples.py";

/// A command and its expected output.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Step {
    line: usize,
    command: String,
    pub(crate) expected: Vec<String>,
}

fn steps(text: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut is_inside = false;
    for (at, line) in text.lines().enumerate() {
        match (is_inside, line.strip_prefix("$ ")) {
            (false, _) => is_inside = line == "```console",
            (true, _) if line == "```" => is_inside = false,
            (true, Some(command)) => {
                let (command, expected) = (command.to_string(), Vec::new());
                steps.push(Step { line: at + 1, command, expected });
            }
            (true, None) => {
                let step = steps.last_mut().expect("a transcript begins with a command");
                step.expected.push(line.to_string());
            }
        }
    }
    steps
}

/// Whether a printed line is the expected one.
fn is_line(expected: &str, found: &str) -> bool {
    let mut parts = expected.split("...");
    let Some(mut rest) = parts.next().and_then(|first| found.strip_prefix(first)) else {
        return false;
    };
    let parts: Vec<&str> = parts.collect();
    let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
    for part in middle {
        let Some((_, behind)) = rest.split_once(part) else { return false };
        rest = behind;
    }
    rest.ends_with(last)
}

/// Whether the printed lines are the expected ones.
pub(crate) fn is_output(expected: &[String], found: &[&str]) -> bool {
    match (expected.split_first(), found.split_first()) {
        (None, _) => found.is_empty(),
        (Some((first, rest)), _) if first == "..." => {
            (0..=found.len()).any(|skipped| is_output(rest, &found[skipped..]))
        }
        (Some(_), None) => false,
        (Some((first, rest)), Some((line, more))) => is_line(first, line) && is_output(rest, more),
    }
}

fn root() -> PathBuf {
    package_path("../..")
}

/// Returns the README and the pages under `docs`.
pub(crate) fn documents(root: &Path) -> Vec<PathBuf> {
    let mut found = vec![root.join("README.md")];
    let mut dirs = vec![root.join("docs")];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(&dir).expect("a directory").flatten() {
            let path = entry.path();
            match path.is_dir() {
                true => dirs.push(path),
                false if path.extension().is_some_and(|ending| ending == "md") => found.push(path),
                false => {}
            }
        }
    }
    found.sort();
    found
}

/// Starts `platbook dev`, and returns it with the addresses of its router and its queue.
pub(crate) async fn installation(dir: &Path) -> (Process, String, String) {
    let addresses = free_addresses(2).expect("two ports");
    let (router, feed) = (&addresses[0], &addresses[1]);
    let mut args: Vec<std::ffi::OsString> =
        ["dev", "--listen", router, "--feed", feed, "--data"].map(Into::into).to_vec();
    args.push(dir.join("data").into());
    let program = Program {
        name: "dev".to_string(),
        binary: PathBuf::from(crate::platbook_path()),
        args,
        env: Vec::new(),
        logs: dir.join("logs"),
    };
    let mut dev = Process::start(program).expect("it starts");
    wait::until("the installation is ready", TIMEOUT, async || {
        dev.check().map_err(|e| e.to_string())?;
        http::ready(router).await
    })
    .await
    .expect("it is ready in time");
    (dev, router.clone(), feed.clone())
}

/// Returns whether this is a `make` command, which is not run but must name an existing target.
fn is_make(command: &str) -> bool {
    let Some(target) = command.strip_prefix("make ") else { return false };
    let target = target.split_whitespace().next().expect("a target");
    let makefile = std::fs::read_to_string(root().join("Makefile")).expect("the Makefile");
    let rule = format!("{target}:");
    assert!(makefile.lines().any(|line| line.starts_with(&rule)), "no target in `{command}`");
    true
}

fn run(step: &Step, dir: &Path, router: &str, feed: &str) -> String {
    let command = step.command.replace(ROUTER, router).replace(FEED, feed);
    let tools =
        Path::new(crate::platbook_path()).parent().expect("the binary has a parent directory");
    let path = format!("{}:{}", tools.display(), std::env::var("PATH").unwrap_or_default());
    let output = Command::new("bash")
        .args(["-c", &format!("{{ {command}\n}} 2>&1")])
        .current_dir(dir)
        .env("PATH", path)
        .env("PLATBOOK_ROUTER", format!("http://{router}"))
        .output()
        .expect("bash runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs the transcripts of the manual in `root`, and describes each step whose output is wrong.
pub(crate) fn mismatches(
    root: &Path,
    router: &str,
    feed: &str,
    is_right: impl Fn(&Step, &[&str]) -> bool,
) -> Vec<String> {
    let (mut commands, mut wrong) = (0, Vec::new());
    for document in documents(root) {
        let text = std::fs::read_to_string(&document).expect("a document");
        let place = tempfile::tempdir().expect("a directory");
        for step in steps(&text) {
            commands += 1;
            if is_make(&step.command) {
                continue;
            }
            let printed = run(&step, place.path(), router, feed);
            let found: Vec<&str> = printed.lines().collect();
            if !is_right(&step, &found) {
                let Step { line, command, expected } = &step;
                let (document, expected) = (document.display(), expected.join("\n"));
                wrong.push(format!(
                    "{document}:{line}: {command}\nexpected:\n{expected}\nfound:\n{printed}"
                ));
            }
        }
    }
    assert!(commands > 20, "{commands} commands: where are the transcripts?");
    wrong
}

#[tokio::test(flavor = "multi_thread")]
async fn every_transcript_of_the_documentation_runs_as_written() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut dev, router, feed) = installation(dir.path()).await;
    let wrong = mismatches(&root(), &router, &feed, |step, found| is_output(&step.expected, found));
    dev.terminate(Duration::from_secs(20)).await.expect("it drains");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_command_in_a_shell_example_parses() {
    crate::python::run_script(SHELL_EXAMPLES, &["parse", crate::platbook_path()]);
}

/// Returns the lines of a page's shell blocks and indented blocks, with their numbers.
fn command_lines(page: &str) -> Vec<(usize, &str)> {
    let mut language = None;
    let lines = (1..).zip(page.lines()).filter(|(_, line)| {
        if let Some(rest) = line.trim_start().strip_prefix("```") {
            language = language.xor(Some(rest));
            return false;
        }
        language.map_or(line.starts_with("    "), |name| {
            ["sh", "bash", "console", "shell-session"].contains(&name)
        })
    });
    lines.collect()
}

/// Whether a command would leave a secret in the process list or in the shell's history.
fn shows_secret(line: &str) -> bool {
    let endings = ["password", "secret", "token", "session-key", "api-key", "access-key"];
    let is_secret = |name: &str| {
        let name = name.to_lowercase().replace('_', "-");
        endings.iter().any(|ending| name.ends_with(ending))
    };
    let in_word = |word: &str| {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        let authority = word.split_once("://").and_then(|(_, rest)| rest.split('/').next());
        let user = authority.and_then(|authority| authority.rsplit_once('@'));
        // A variable is hidden from other users, and the history has only the substitution.
        let is_literal = !value.is_empty() && !value.trim_start_matches('"').starts_with('$');
        user.is_some_and(|(user, _)| user.contains(':'))
            || ["--database", "--from-literal"].contains(&name)
            || (is_secret(name) && (name.starts_with("--") || is_literal))
    };
    let after_bearer = line.split("Bearer ").nth(1);
    after_bearer.is_some_and(|rest| rest.starts_with(|c: char| c == '$' || c.is_alphanumeric()))
        || line.split_whitespace().any(in_word)
}

#[test]
fn no_command_of_the_documentation_shows_a_secret() {
    for (line, is_shown) in [
        ("platbook serve --smtp 'smtps://USER:PASSWORD@HOST'", true),
        (r#"curl -H "Authorization: Bearer $(cat token)" https://a"#, true),
        ("platbook console --session-key $KEY", true),
        ("export PLATBOOK_PULL_TOKEN=your-token", true),
        ("curl -H @<(sed 's/^/Authorization: Bearer /' token) https://a:1/b@c", false),
        ("PGPASSWORD=$(cat key) psql --token-file token", false),
    ] {
        assert_eq!(shows_secret(line), is_shown, "{line}");
    }
    let readmes = ["client", "client/python", "ops/terraform"];
    let readmes = readmes.map(|dir| root().join(dir).join("README.md"));
    let mut found = Vec::new();
    for document in documents(&root()).into_iter().chain(readmes) {
        let page = std::fs::read_to_string(&document).expect("a document");
        let shown = command_lines(&page).into_iter().filter(|(_, line)| shows_secret(line));
        found.extend(shown.map(|(at, line)| format!("{}:{at}: {line}", document.display())));
    }
    assert!(found.is_empty(), "use a file or a variable instead:\n{}", found.join("\n"));
}

#[test]
fn only_an_ellipsis_is_a_wildcard() {
    assert!(is_line("a...c...", "abbbc and more"));
    assert!(is_line("...", "") && is_line("x", "x"));
    assert!(!is_line("a...c", "abbb") && !is_line("a", "ab"));
    let lines = |text: &str| text.lines().map(str::to_string).collect::<Vec<_>>();
    assert!(is_output(&lines("...\nb\n..."), &["a", "a", "b"]));
    assert!(!is_output(&lines("a"), &["a", "b"]));
    let text = "x\n```console\n$ one\nout\n$ two\n```\n$ no\n";
    let found = steps(text);
    assert_eq!(found.len(), 2);
    assert_eq!(
        (found[0].expected.as_slice(), found[1].command.as_str()),
        (&["out".to_string()][..], "two")
    );
}
