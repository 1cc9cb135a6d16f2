//! Runs the unit tests of the web application's rules, which are written in JavaScript.

use std::process::Command;

use platbook_chaos_tests::beside::package_path;

#[test]
fn the_rules_of_the_web_application_hold() {
    let mut node = Command::new("node");
    node.arg("--test-reporter=spec").arg(package_path("tests/unit/suite.mjs"));
    assert!(node.status().expect("Node.js is installed").success(), "see the report above");
}
