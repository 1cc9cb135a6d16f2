//! Runs one seed of `make truth`.

use std::process::Command;

#[test]
fn every_answer_matches_the_market_despite_delays_and_kills() {
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let output = Command::new(python)
        .args(["-B", "-m", "rigs.truth", "--platbook", crate::platbook_path()])
        .output()
        .expect("PLATBOOK_PYTHON is a Python");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}
