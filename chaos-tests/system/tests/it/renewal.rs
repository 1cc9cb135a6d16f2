//! A short run of `platbook chaos certs`. It is mostly idle, so it can run alongside other tests.

use std::process::Command;

#[test]
fn rotating_certificates_and_the_ca_fails_no_request() {
    let mut command = Command::new(crate::platbook_path());
    let output =
        command.args(["chaos", "certs", "--rounds", "1"]).output().expect("the command runs");
    let said = String::from_utf8_lossy(&output.stdout);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}{error}");
    for word in ["round 1/1", "renewing  p50", "https     p50"] {
        assert!(said.contains(word), "`{word}` is missing in\n{said}");
    }
}
