//! Runs the examples of each released manual, which Git supplies, against the current programs.
//!
//! An example must print what its manual shows, except that JSON may have more fields.
//! `released/changed-examples.md` has the present output of those that have changed on purpose.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use platbook_chaos_tests::beside::{package_path, package_text};
use tempfile::TempDir;

use super::flags::platbook;
use crate::transcripts::{self, Step, documents, is_output};
use crate::{python, quick_start};

/// Extracts the manual of each release in `PLATBOOK_RELEASES`.
fn manuals() -> Vec<TempDir> {
    let releases = std::env::var("PLATBOOK_RELEASES").expect("`make compat` lists the releases");
    assert!(!releases.trim().is_empty(), "PLATBOOK_RELEASES is empty");
    let extract = |commit: &str| {
        // The prefix names the release in the paths that a failure reports.
        let dir = TempDir::with_prefix(format!("{commit}-")).expect("a directory");
        let script = r#"git archive "$0" README.md docs | tar -x -C "$1""#;
        let mut shell = Command::new("bash");
        shell.args(["-o", "pipefail", "-c", script, commit]).arg(dir.path());
        let status = shell.current_dir(package_path("../..")).status().expect("bash runs");
        assert!(status.success(), "cannot read {commit}; fetch the whole history");
        dir
    };
    releases.split_whitespace().map(extract).collect()
}

/// Returns the language and the content of each code block.
fn blocks(page: &str) -> Vec<(&str, &str)> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n')).collect()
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

/// Runs each Python example that is followed by its output.
fn run_python(page: &str, router: &str) {
    for pair in blocks(page).windows(2) {
        let [("python", script), ("text", expected)] = pair else { continue };
        if !script.starts_with("import platbook\n") {
            continue;
        }
        let mut command = Command::new(python::interpreter());
        command.args(["-c", script]).envs(python::environment()).env("PLATBOOK_ROUTER", router);
        let output = command.output().expect("Python runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(String::from_utf8_lossy(&output.stdout), *expected, "{script}{error}");
    }
}

/// Runs the example queries, for which the manuals show no results.
fn run_queries(page: &str, tables: &str) {
    for (_, block) in blocks(page).iter().filter(|(language, _)| *language == "sql") {
        // The other statements configure Trino.
        for query in block.split(';').filter(|statement| statement.contains("SELECT")) {
            let output = platbook(["sql", "--at", tables, "--", query.trim()], &[]);
            assert!(output.status.success(), "{query}: {output:?}");
        }
    }
}

/// Runs the examples that need an empty installation, and returns the transcripts that differ.
async fn run_examples(manual: &Path) -> Vec<String> {
    let changed = transcripts::steps(&package_text("tests/released/changed-examples.md"));
    let is_right = |step: &Step, found: &[&str]| {
        let present = changed.iter().filter(|other| other.command == step.command);
        present.chain([step]).any(|step| is_compatible(&step.expected, found))
    };
    let (mut dev, router, feed) = transcripts::installation(manual).await;
    let wrong = transcripts::mismatches(manual, &router, &feed, is_right);
    let router = format!("http://{router}");
    let tables = manual.join("tables").display().to_string();
    let output = platbook(["warehouse", "--to", &tables, "--until-now", "--router", &router], &[]);
    assert!(output.status.success(), "{output:?}");
    for document in documents(manual) {
        let page = std::fs::read_to_string(document).expect("a document");
        run_python(&page, &router);
        run_queries(&page, &tables);
    }
    dev.terminate(Duration::from_secs(20)).await.expect("it drains");
    wrong
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Git history and several minutes; `make compat` runs it"]
async fn the_examples_of_every_release_run_as_written() {
    let mut wrong = Vec::new();
    for manual in manuals() {
        wrong.extend(run_examples(manual.path()).await);
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
#[ignore = "needs the Git history and several minutes; `make compat` runs it"]
async fn the_quick_start_of_every_release_can_be_followed() {
    for manual in manuals() {
        let page = std::fs::read_to_string(manual.path().join("docs/quickstart.md"));
        let page = page.expect("every manual has a quick start");
        // The first three are transcripts, which the test above runs.
        if !page.contains("```console") {
            quick_start::follow(&page).await;
        }
    }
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
