//! Enforces the style guide's rules on sizes, names, imports and dependencies. Each rule is a pure
//! function from text to findings, with a test showing that it detects violations.
//!
//! [`source`] loads the files. [`rules`] checks individual files, [`folders`] import cycles,
//! [`crates`] the dependency graph, [`versions`] pre-releases, and [`docs`] documentation links.

mod crates;
mod docs;
mod folders;
mod rules;
mod source;
mod versions;

use std::fmt;
use std::path::Path;

/// A rule violation, with its location and remedy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) place: String,
    pub(crate) broken: String,
    pub(crate) remedy: &'static str,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}\n      {}", self.place, self.broken, self.remedy)
    }
}

fn report(findings: &[Finding]) {
    let lines: Vec<String> = findings.iter().map(|f| format!("  - {f}")).collect();
    assert!(findings.is_empty(), "{} style violations:\n{}", lines.len(), lines.join("\n"));
}

fn root() -> &'static Path {
    // Tests run in their package's directory.
    Path::new("..")
}

#[test]
fn every_source_file_follows_the_style_rules() {
    let files = source::rust_files(root());
    assert!(files.len() > 20, "the walk found only {} files", files.len());
    report(&files.iter().flat_map(rules::check).collect::<Vec<_>>());
}

#[test]
fn no_two_folders_of_a_crate_import_from_each_other() {
    report(&folders::check(&source::rust_files(root())));
}

#[test]
fn crates_depend_only_in_the_designed_direction() {
    let graph = crates::Graph::of_workspace(root());
    report(&graph.check());
}

#[test]
fn every_pre_release_dependency_has_a_stated_reason() {
    report(&versions::check(root()));
}

#[test]
fn documentation_links_resolve() {
    report(&docs::check(root()));
}

#[test]
fn the_archive_and_the_workspace_name_the_same_rocksdb() {
    let named = |manifest: &str| {
        let text = std::fs::read_to_string(root().join(manifest)).expect("the manifest is there");
        let line = text.lines().find(|line| line.starts_with("rocksdb = "));
        line.expect("it names rocksdb").to_string()
    };
    assert_eq!(named("Cargo.toml"), named("ops/setup/rocksdb/Cargo.toml"));
    let script = std::fs::read_to_string(root().join("ops/setup/rocksdb.sh")).expect("the script");
    let pinned = script.lines().find_map(|line| line.strip_prefix("crate=")).expect("a version");
    let is_same = named("Cargo.toml").contains(&format!("\"={pinned}\""));
    assert!(is_same, "pin the prebuilt archive of the new version in ops/setup/rocksdb.sh");
}
