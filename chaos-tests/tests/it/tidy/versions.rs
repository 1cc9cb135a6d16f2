//! Requires the manual to name every dependency that is a pre-release.

use std::path::Path;

use super::Finding;

const PAGE: &str = "docs/internals/contributing.md";
const CARGO_LOCKS: [&str; 4] = [
    "Cargo.lock",
    "chaos-tests/fuzz/Cargo.lock",
    "ops/install/Cargo.lock",
    "ops/setup/rocksdb/Cargo.lock",
];
const PYTHON_LOCK: &str = "ops/setup/python-requirements.txt";

/// Returns the name and version of each pre-release in a `Cargo.lock`.
fn of_cargo(lock: &str) -> Vec<(&str, &str)> {
    let packages = lock.split("[[package]]\nname = \"").skip(1).filter_map(|package| {
        let (name, rest) = package.split_once("\"\nversion = \"")?;
        Some((name, rest.split('"').next()?))
    });
    // Build metadata, after a plus sign, may contain hyphens too.
    let is_early = |version: &str| version.split('+').next().is_some_and(|v| v.contains('-'));
    packages.filter(|(_, version)| is_early(version)).collect()
}

/// Returns the name and version of each pre-release in pinned Python requirements.
fn of_python(requirements: &str) -> Vec<(&str, &str)> {
    let pins = requirements.lines().filter(|line| !line.starts_with('#'));
    let pins = pins.filter_map(|line| line.split_whitespace().next()?.split_once("=="));
    let is_early = |version: &str| ["a", "b", "rc", "dev"].iter().any(|tag| version.contains(tag));
    pins.filter(|(_, version)| is_early(version)).collect()
}

pub(super) fn check(root: &Path) -> Vec<Finding> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).expect("the file is there");
    let page = read(PAGE);
    let mut findings = Vec::new();
    for path in CARGO_LOCKS.into_iter().chain([PYTHON_LOCK]) {
        let text = read(path);
        let found = if path == PYTHON_LOCK { of_python(&text) } else { of_cargo(&text) };
        for (name, version) in found {
            if !page.contains(&format!("| `{name}` {version} |")) {
                findings.push(Finding {
                    place: path.into(),
                    broken: format!("{name} {version} is a pre-release"),
                    remedy: "use a stable version, or give the reason in contributing.md",
                });
            }
        }
    }
    findings
}

#[test]
fn pre_releases_are_told_from_build_metadata_and_post_releases() {
    let package =
        |name, version| format!("[[package]]\nname = \"{name}\"\nversion = \"{version}\"\n");
    let lock = package("early", "0.10.0-alpha.37") + &package("stable", "1.11.1+lz4-1.10.0");
    assert_eq!(of_cargo(&lock), [("early", "0.10.0-alpha.37")]);
    let requirements = "# a==1b1\nearly==0.0.1a15\nstable==2.9.0.post0\n";
    assert_eq!(of_python(requirements), [("early", "0.0.1a15")]);
}
