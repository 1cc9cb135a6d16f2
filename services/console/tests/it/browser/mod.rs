//! Runs the tests that are written in JavaScript. `site.mjs` starts the processes that they use.

use std::process::Command;

use platbook_chaos_tests::beside::package_path;
use platbook_chaos_tests::beside::program;

fn run(script: &str) {
    let script = package_path("tests/browser").join(script);
    let mut node = Command::new("node");
    node.arg("--test-reporter=spec").arg(script).env("PLATBOOK_BIN", program("platbook"));
    assert!(node.status().expect("Node.js is installed").success(), "see the report above");
}

#[test]
fn the_web_application_works_in_chromium() {
    run("suite.mjs");
}

#[test]
fn an_administrator_fills_an_empty_installation_and_hears_of_its_findings() {
    run("onboarding.mjs");
}

#[test]
fn an_absent_home_leaves_the_market_and_returns_with_the_next_file() {
    run("weekly.mjs");
}

#[test]
#[ignore = "opens 10,000 connections; run `make bench-streams`"]
fn ten_thousand_streams_fit_in_512_mib() {
    run("streams.mjs");
}
