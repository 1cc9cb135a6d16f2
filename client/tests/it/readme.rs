//! Checks the dependency counts stated in the README.

use std::collections::BTreeSet;
use std::process::Command;

/// Names and versions of all crates that a service compiles with this one.
fn tree(more: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--package", "platbook-client", "--edges", "normal,build"])
        .args(["--prefix", "none", "--format", "{p}", "--locked"])
        .args(["--target", "x86_64-unknown-linux-gnu"])
        .args(more)
        .output()
        .expect("cargo is available");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo tree failed: {complaint}");
    let text = String::from_utf8(output.stdout).expect("text");
    let name_and_version = |line: &str| line.split(" (").next().unwrap_or_default().to_string();
    text.lines().map(name_and_version).filter(|line| !line.is_empty()).collect()
}

#[test]
fn dependencies_match_the_readme_and_exclude_server_libraries() {
    let readme = include_str!("../../README.md");
    for (row, more) in [("default (`tls`)", &[][..]), ("none", &["--no-default-features"][..])] {
        let found = tree(more);
        let names: BTreeSet<&str> = found.iter().filter_map(|c| c.split(' ').next()).collect();
        for banned in ["librocksdb-sys", "rocksdb", "openraft", "clap", "openssl-sys"] {
            assert!(!names.contains(banned), "{banned} is compiled with {row}");
        }
        let row_text = format!("| {row} | {} |", found.len());
        assert!(readme.contains(&row_text), "the README should contain: {row_text}");
    }
}
