//! Runs the rig of `make scale` at its smallest size.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

fn command(dir: &Path, arguments: &str) -> Command {
    let python = std::env::var("PLATBOOK_PYTHON").expect("`make test-long` sets PLATBOOK_PYTHON");
    // All programs come out of one build of the workspace.
    let programs = Path::new(env!("CARGO_BIN_EXE_platbook-bench")).parent().expect("a directory");
    let mut command = Command::new(python);
    command.args(["-B", "-m", "rigs.capacity.scale"]);
    command.args(arguments.split(' ')).arg("--programs").arg(programs);
    command.current_dir(dir).env_remove("SEARCH_ENGINE");
    command
}

/// Runs a command of the rig in `dir`, and returns its exit code and everything that it printed.
fn rig(dir: &Path, arguments: &str) -> (Option<i32>, String) {
    let output = command(dir, arguments).output().expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code(), text)
}

/// Stops a run when it prints a line with this ending, and returns its last line.
fn interrupt(dir: &Path, arguments: &str, ending: &str) -> String {
    let mut run = command(dir, arguments).stdout(Stdio::piped()).spawn().expect("it runs");
    let output = BufReader::new(run.stdout.take().expect("its output"));
    let mut lines = output.lines().map(|line| line.expect("text"));
    lines.find(|line| line.ends_with(ending)).expect(ending);
    let pid = Pid::from_raw(run.id().try_into().expect("a process ID"));
    kill(pid, Signal::SIGTERM).expect("it is running");
    let last = lines.last().expect("the summary");
    assert_eq!(run.wait().expect("it ends").code(), Some(1), "{last}");
    last
}

#[test]
fn the_whole_system_passes_and_its_results_can_be_compared_and_fitted() {
    let scratch = tempfile::tempdir().expect("a directory");
    let dir = scratch.path();
    // PostgreSQL runs as another user if the test runs as root.
    std::fs::set_permissions(dir, PermissionsExt::from_mode(0o755)).expect("the mode is set");
    let (code, text) = rig(dir, "run --listings 5k --scratch . --to . --load-only");
    assert!(code == Some(0) && !text.contains("verify comps"), "{text}");
    let (_, data) = text.split_once("pass --resume ").expect(&text);
    let resume = format!("run --to . --resume {}", data.lines().next().expect("a directory"));
    let (code, text) = rig(dir, &format!("{resume} --listings 6k"));
    assert!(code == Some(2) && text.contains("the run has --listings 5000"), "{text}");
    // By then, probes have been emailed and sales have closed, which the next attempt repeats.
    interrupt(dir, &resume, "schedule the morning");
    let loaded_bytes = || {
        let results = std::fs::read(dir.join("results.json")).expect("the results");
        let results: Value = serde_json::from_slice(&results).expect("JSON");
        results["components"]["nodes"]["loaded_disk_bytes"].as_u64().expect("a size")
    };
    let before_traffic = loaded_bytes();
    let (code, text) = rig(dir, &resume);
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(loaded_bytes(), before_traffic);
    assert!(text.contains("Note: An earlier attempt sent traffic"), "{text}");
    for check in [
        "a new comps replica serves",
        "a sale is a comparable",
        "verify comps",
        "verify alerts",
        "every event reaches the searches",
        "emails show only what happened",
        "every sale reaches its market's model",
        "a restore in 2 parts equals the store: 5,000",
    ] {
        assert!(text.contains(&format!("ok      {check}")), "{check}: {text}");
    }
    let plot = std::fs::read_to_string(dir.join("lag.svg")).expect("the plot");
    assert_eq!(plot.matches("<polyline").count(), 7, "a line for each service: {plot}");
    let (code, text) = rig(dir, &resume);
    assert!(code == Some(2) && text.contains("no run that stopped before its restore"), "{text}");

    let results = std::fs::read(dir.join("results.json")).expect("the results");
    let mut results: Value = serde_json::from_slice(&results).expect("JSON");
    results["costs"]["change"]["comps"]["written_bytes"] = 1e9.into();
    std::fs::write(dir.join("worse.json"), results.to_string()).expect("the file is written");
    let (code, text) = rig(dir, "compare results.json worse.json");
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("FAILED  growth of comps: bytes written per change"), "{text}");
    assert_eq!(text.matches("FAILED  growth").count(), 1, "{text}");
    assert!(text.contains("prediction of PostgreSQL"), "{text}");

    let (code, text) = rig(dir, "fit results.json");
    assert!(code == Some(0) && text.contains("postgresql_bytes_per_search"), "{text}");
    assert!(text.contains("warning: the costs in results.json mean nothing"), "{text}");
    let (code, text) = rig(dir, "fit lag.svg");
    assert!(code == Some(2) && text.contains("is not the results.json of a scale run"), "{text}");
    let (code, text) = rig(dir, "fit results.json --write");
    assert!(code == Some(2) && text.contains("optimised programs"), "{text}");
}

#[test]
fn the_memory_that_an_interrupted_load_used_still_counts() {
    let scratch = tempfile::tempdir().expect("a directory");
    let dir = scratch.path();
    std::fs::set_permissions(dir, PermissionsExt::from_mode(0o755)).expect("the mode is set");
    let last = interrupt(dir, "run --listings 5k --scratch . --to . --load-only", " is loaded");

    let read = |path: &Path| -> Value {
        serde_json::from_slice(&std::fs::read(path).expect("the file")).expect("JSON")
    };
    let (_, data) = last.split_once("pass --resume ").expect(&last);
    let kept = &read(&Path::new(data).join("progress.json"))["results"];
    let seen = &read(&dir.join("results.json"))["components"];
    assert!(seen["comps"].is_object(), "{seen}");
    assert_eq!(&kept["components"], seen);
    assert!(!kept["checks"].to_string().contains("the run finishes"), "{kept}");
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
