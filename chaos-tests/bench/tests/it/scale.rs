//! Tests the parts of the rig of `make scale` that need no installation.

use std::path::Path;
use std::process::Command;

/// Runs a command of the rig in `dir`, and returns its exit code and everything that it printed.
fn rig(dir: &Path, arguments: &str) -> (Option<i32>, String) {
    let python = std::env::var("PLATBOOK_PYTHON").expect("`make test-long` sets PLATBOOK_PYTHON");
    // All programs come out of one build of the workspace.
    let programs = Path::new(env!("CARGO_BIN_EXE_platbook-bench")).parent().expect("a directory");
    let mut command = Command::new(python);
    command.args(["-B", "-m", "rigs.capacity.scale"]);
    command.args(arguments.split(' ')).arg("--programs").arg(programs);
    command.current_dir(dir).env_remove("SEARCH_ENGINE");
    let output = command.output().expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code(), text)
}

#[test]
fn the_trials_find_the_limit_of_a_machine() {
    let python = std::env::var("PLATBOOK_PYTHON").expect("`make test-long` sets PLATBOOK_PYTHON");
    let mut tests = Command::new(python);
    let output = tests.args(["-B", "-m", "unittest", "rigs.capacity.test_bracket"]).output();
    let output = output.expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_run_that_cannot_succeed_is_refused_before_it_starts() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(dir.path().join("busy")).expect("a directory");
    let busy = std::fs::File::open(dir.path().join("busy")).expect("it opens");
    busy.lock().expect("a lock");
    for (flags, message) in [
        ("--listings 10", "--listings must be"),
        ("--listings 5k --rate 0", "--rate must be above 0"),
        ("--listings 5k --scratch . --disk-bytes 1000000G", "GB free"),
        ("--listings 5k --reuse .", "has no loaded store"),
        ("--listings 5k --cgroup .", "is not a cgroup"),
        ("--listings 5k --peak-seconds 600", "for so long a run"),
        ("--resume missing", "is not a directory"),
        ("--resume .", "has no data of a run"),
        ("--resume busy", "another run is using"),
    ] {
        let (code, text) = rig(dir.path(), &format!("run --to . {flags}"));
        assert!(code == Some(2) && text.contains(message), "{flags}: {text}");
    }
}
