//! Tests `ops/setup/checkout.sh`, with which checkouts share a target directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

const SCRIPT: &str = "ops/setup/checkout.sh";

/// Creates a checkout with the script and two sources, of which `edited.rs` contains `text`.
fn checkout(root: PathBuf, text: &str) -> PathBuf {
    fs::create_dir_all(root.join("ops/setup")).expect("a directory");
    // Tests run in their package's directory.
    fs::copy(Path::new("..").join(SCRIPT), root.join(SCRIPT)).expect("the script");
    fs::write(root.join("same.rs"), "same").expect("a source");
    fs::write(root.join("edited.rs"), text).expect("a source");
    root
}

fn start(root: &Path, target: &Path) -> Child {
    let mut command = Command::new("bash");
    command.arg(root.join(SCRIPT)).arg(target).stderr(Stdio::piped()).spawn().expect("bash")
}

fn finish(script: Child) {
    let output = script.wait_with_output().expect("the script ends");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn set_modified(path: &Path, time: SystemTime) {
    File::open(path).and_then(|file| file.set_modified(time)).expect("the time is set");
}

fn modified(path: &Path) -> SystemTime {
    fs::metadata(path).and_then(|found| found.modified()).expect("a modification time")
}

#[test]
fn another_checkout_keeps_the_times_of_identical_files_only() {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("target");
    let first = checkout(directory.path().join("first"), "old");
    finish(start(&first, &target));

    let second = checkout(directory.path().join("second"), "new");
    for name in ["same.rs", "edited.rs"] {
        set_modified(&second.join(name), SystemTime::UNIX_EPOCH);
    }
    finish(start(&second, &target));
    assert_eq!(modified(&second.join("same.rs")), modified(&first.join("same.rs")));
    assert!(modified(&second.join("edited.rs")) >= modified(&first.join("edited.rs")));
}

#[test]
fn simultaneous_runs_discard_an_outdated_record() {
    let directory = tempfile::tempdir().unwrap();
    let root = checkout(directory.path().join("checkout"), "old");
    for round in 0..10 {
        let target = directory.path().join(format!("target-{round}"));
        finish(start(&root, &target));
        let fingerprint = target.join("debug/build/lib/0/fingerprint/lib");
        fs::create_dir_all(fingerprint.parent().unwrap()).unwrap();
        fs::write(&fingerprint, "").unwrap();
        let record = target.join("checkout.sources");
        set_modified(&fingerprint, modified(&record) + Duration::from_secs(60));

        let scripts: Vec<Child> = (0..8).map(|_| start(&root, &target)).collect();
        scripts.into_iter().for_each(finish);
        assert!(!record.exists());
    }
}
