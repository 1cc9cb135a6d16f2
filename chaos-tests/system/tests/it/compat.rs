//! Runs the examples of the last release's manual against the current programs and clients.
//!
//! Git supplies that release's checkout. Its own scripts run the `sh` and `python` blocks, because
//! they know what each block needs. An example must print what the manual shows, except that JSON
//! may have more fields. The edits in `changed-examples.toml` are applied to the manual first.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use platbook_chaos_tests::beside::{package_file, package_path, package_text};
use serde::Deserialize;
use tempfile::TempDir;

use crate::transcripts::{self, documents, is_output};
use crate::{chart, python, quick_start};

/// The directory of `shell_examples.py` and `python_examples.py` in the release.
const SCRIPTS: &str = "ops/cli/tests/python";

/// Extracts the release `$0` into `$1`, with the current Python client in the place of its own.
/// The test of the wheel compares its version with that in `Cargo.toml`.
const EXTRACT: &str = r#"
git archive "$0" | tar -x -C "$1"
rm -r "$1/client/python/platbook"
cp -r --parents client/python/platbook client/python/pyproject.toml Cargo.toml "$1"
"#;

/// An application's manifest, without the dependencies on this checkout.
const MANIFEST: &str = r#"
[workspace]

[package]
name = "released-examples"
edition = "2024"

[dependencies]
anyhow = "1"
rusqlite = { version = "*", default-features = false, features = ["bundled"] }
serde = { version = "1", features = ["derive"] }
serde_json = "1"
tokio = { version = "1", features = ["macros", "net", "rt-multi-thread"] }
"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangedExamples {
    #[serde(default)]
    change: Vec<Change>,
}

/// An entry of `changed-examples.toml`, which describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    page: PathBuf,
    before: String,
    after: String,
    step: String,
}

fn changes() -> Vec<Change> {
    let listed = toml::from_str::<ChangedExamples>(&package_text("tests/changed-examples.toml"));
    listed.expect("a list of changes").change
}

/// Runs a command and requires it to succeed.
fn run(command: &mut Command) {
    assert!(command.status().expect("the command starts").success(), "{command:?} failed");
}

/// Returns the checkout of the commit in `PLATBOOK_RELEASE`, with the changed examples edited.
fn release() -> TempDir {
    let commit = std::env::var("PLATBOOK_RELEASE").expect("`make compat` names the release");
    let dir = TempDir::with_prefix(format!("{commit}-")).expect("a directory");
    let mut shell = Command::new("bash");
    shell.args(["-eo", "pipefail", "-c", EXTRACT, &commit]).arg(dir.path());
    run(shell.current_dir(package_path("../..")));
    for Change { page, before, after, .. } in changes() {
        let path = dir.path().join(&page);
        let text = std::fs::read_to_string(&path).expect("a page of the release");
        assert!(text.contains(&before), "{} lacks `{before}`", page.display());
        std::fs::write(path, text.replace(&before, &after)).expect("the page is written");
    }
    dir
}

/// Whether the printed lines are the expected ones, apart from additional JSON fields.
fn is_compatible(expected: &[String], found: &[&str]) -> bool {
    // With a comma after every field, a wildcard between two fields cannot extend a value.
    let terminated = |line: &str| line.replace('}', ",}");
    let widened = |line: &String| {
        terminated(line).replace(",\"", ",...\"").replace("{\"", "{...\"").replace(",}", ",...}")
    };
    let expected: Vec<String> = expected.iter().map(widened).collect();
    let found = terminated(&found.join("\n"));
    is_output(&expected, &found.lines().collect::<Vec<_>>())
}

/// Returns the queries in the `sql` blocks of a manual. Its other statements configure Trino.
fn queries(manual: &Path) -> Vec<String> {
    let mut queries = Vec::new();
    for document in documents(manual) {
        let page = std::fs::read_to_string(document).expect("a document");
        let blocks = page.split("```").filter_map(|block| block.strip_prefix("sql\n"));
        let statements = blocks.flat_map(|block| block.split(';')).map(str::trim);
        queries.extend(statements.filter(|text| text.contains("SELECT")).map(String::from));
    }
    assert!(!queries.is_empty(), "where are the queries?");
    queries
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Git history; `make compat` runs it"]
async fn the_released_transcripts_and_queries_run_as_written() {
    let (release, dir) = (release(), tempfile::tempdir().expect("a directory"));
    let (mut dev, router, feed) = transcripts::installation(dir.path()).await;
    let wrong = transcripts::mismatches(release.path(), &router, &feed, |step, found| {
        is_compatible(&step.expected, found)
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let platbook = |args: &[&str]| {
        let mut command = Command::new(crate::platbook_path());
        run(command.args(args).current_dir(&dir));
    };
    let router = format!("http://{router}");
    platbook(&["warehouse", "--warehouse", "tables", "--until-now", "--router", &router]);
    // The manual shows no results for these.
    for query in queries(release.path()) {
        platbook(&["sql", "--warehouse", "tables", "--", &query]);
    }
    dev.terminate(Duration::from_secs(20)).await.expect("it drains");
}

#[test]
#[ignore = "needs the Git history; `make compat` runs it"]
fn every_command_in_a_released_shell_example_parses() {
    let release = release();
    let script = release.path().join(SCRIPTS).join("shell_examples.py");
    python::run_script(&script.display().to_string(), &["parse", crate::platbook_path()]);
}

#[tokio::test]
#[ignore = "needs the Git history; `make compat` runs it"]
async fn the_released_quick_start_and_guides_can_be_followed() {
    let release = release();
    quick_start::follow(release.path(), &release.path().join(SCRIPTS)).await;
}

#[test]
#[ignore = "needs the Git history; `make compat` runs it"]
fn the_released_python_guide_and_scripts_work_with_the_current_client() {
    let release = release();
    let tests = release.path().join("client/python/tests");
    // The first test runs the blocks of `docs/python.md`, and the second `docs/examples`.
    python::run_unittest(&tests, &["test_api", "-k", "wheel"]);
    python::run_unittest(&tests, &["test_exactness"]);
}

#[test]
#[ignore = "needs the Git history; `make compat` runs it"]
fn the_released_rust_examples_compile_with_the_current_client() {
    let (release, application) = (release(), tempfile::tempdir().expect("a directory"));
    let path = |name: &str| application.path().join(name);
    for name in ["README.md", "examples"] {
        std::fs::rename(release.path().join("client").join(name), path(name)).expect(name);
    }
    let own =
        |name| format!("platbook-{name}.path = {:?}\n", package_file(&format!("../../{name}")));
    let manifest = [MANIFEST, &own("client"), &own("protocol")].concat();
    std::fs::write(path("Cargo.toml"), manifest).expect("a file");
    std::fs::create_dir(path("src")).expect("a directory");
    std::fs::write(path("src/lib.rs"), r#"#![doc = include_str!("../README.md")]"#)
        .expect("a file");
    // The workspace's versions have been downloaded already.
    std::fs::copy(package_path("../../Cargo.lock"), path("Cargo.lock")).expect("the lock file");
    for args in [["build", "--examples"], ["test", "--doc"]] {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(args).arg("--offline").current_dir(&application);
        run(cargo.env("CARGO_TARGET_DIR", path("target")).env_remove("RUSTC_WORKSPACE_WRAPPER"));
    }
}

#[test]
#[ignore = "needs the Git history; `make compat` runs it"]
fn an_upgrade_of_the_released_chart_keeps_volumes_and_immutable_fields() {
    let release = release();
    chart::passes_with("upgrade", &[&release.path().join("ops/helm/platbook")]);
}

#[test]
fn every_changed_example_has_its_step_in_the_release_note() {
    let unwrapped = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let note = package_text(&format!("../../docs/releases/{}.md", env!("CARGO_PKG_VERSION")));
    let is_missing = |step: &String| step.is_empty() || !unwrapped(&note).contains(step);
    let steps = changes().into_iter().map(|change| unwrapped(&change.step));
    assert_eq!(steps.filter(is_missing).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn json_may_gain_fields_but_not_lose_or_change_them() {
    let expected = [r#"{"a":1,"b":{"c":"..."}}"#.to_string()];
    for (found, is_accepted) in [
        (r#"{"a":1,"b":{"c":"x"}}"#, true),
        (r#"{"n":0,"a":1,"o":0,"b":{"c":"x","p":0},"q":0}"#, true),
        (r#"{"a":15,"b":{"c":"x"}}"#, false),
        (r#"{"a":1,"b":{"c":2}}"#, false),
        (r#"{"b":{"c":"x"}}"#, false),
    ] {
        assert_eq!(is_compatible(&expected, &[found]), is_accepted, "{found}");
    }
}
