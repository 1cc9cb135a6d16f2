//! Tests how `platbook bench` locates and launches its separate executable.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Output};

/// A stand-in that prints its arguments. It kills itself if the last one is `killed`.
const PROGRAM: &str = "#!/bin/sh
printf '%s,' \"$0\" \"$@\"
for last; do :; done
case $last in killed) kill -TERM $$ ;; esac
exit 7
";

fn run(dir: &Path, words: &[&str]) -> Output {
    let mut command = Command::new(dir.join("platbook"));
    command.args(words).env("PATH", dir.join("path")).env_remove("PLATBOOK_LOG");
    command.output().expect("the binary runs")
}

/// This is a single test because writing an executable while another thread forks causes `ETXTBSY`.
#[test]
fn the_program_replaces_the_process_or_is_reported_missing() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    fs::copy(crate::platbook_path(), dir.join("platbook")).expect("a copy");
    let missing = run(dir, &["bench", "ingest"]);
    assert_eq!(missing.status.code(), Some(127));
    let error = String::from_utf8_lossy(&missing.stderr);
    assert_eq!(error.lines().count(), 1, "{error}");
    for part in ["`platbook-bench`", "cargo build", "cargo install"] {
        assert!(error.contains(part), "{part}: {error}");
    }

    fs::create_dir(dir.join("path")).expect("a directory");
    let program = dir.join("path/platbook-bench");
    fs::write(&program, PROGRAM).expect("a script");
    fs::set_permissions(&program, Permissions::from_mode(0o755))
        .expect("the script becomes executable");
    for (words, got) in [
        (&["bench"][..], ""),
        (&["bench", "--help"], "--help,"),
        (&["bench", "ingest", "--log", "warn", "-h"], "ingest,--log,warn,-h,"),
        (&["--log", "debug", "bench", "ingest", "--", "-x"], "ingest,--log,debug,--,-x,"),
    ] {
        let output = run(dir, words);
        let wanted = format!("{},{got}", program.display());
        assert_eq!(String::from_utf8_lossy(&output.stdout), wanted, "{words:?}");
        assert_eq!(output.status.code(), Some(7), "{words:?}");
    }
    let killed = run(dir, &["bench", "killed"]);
    assert_eq!(killed.status.signal(), Some(15), "the program replaced the launcher");
}
