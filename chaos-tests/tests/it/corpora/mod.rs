//! Replays each fuzz target's corpus, `fuzz/corpus/<target>.tar.gz`, as a regression test.

mod targets;

use std::path::{Path, PathBuf};
use std::process::Command;

use platbook_chaos_tests::beside::{package_file, package_path};
use targets::TARGETS;

fn extract_corpus(target: &str) -> tempfile::TempDir {
    let archive = package_file(&format!("fuzz/corpus/{target}.tar.gz"));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let status = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(dir.path()).status();
    assert!(status.expect("tar is installed").success(), "cannot extract {archive}");
    dir
}

fn inputs(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap_or_else(|e| panic!("{}: {e}", dir.display()));
    let mut inputs: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    inputs.sort();
    inputs
}

#[test]
fn no_corpus_input_causes_a_panic() {
    for (name, target) in TARGETS {
        let corpus = extract_corpus(name);
        let inputs = inputs(corpus.path());
        assert!(inputs.len() >= 10, "the corpus of {name} has only {} inputs", inputs.len());
        for path in inputs {
            let input = std::fs::read(&path).expect("an input");
            let result = std::panic::catch_unwind(|| target(&input));
            assert!(result.is_ok(), "{name} panics on {}", path.display());
        }
    }
}

#[test]
fn every_target_has_a_fuzzer_and_every_corpus_a_target() {
    let fuzz = package_path("fuzz");
    let manifest = std::fs::read_to_string(fuzz.join("Cargo.toml")).expect("the fuzz crate");
    for (name, _) in TARGETS {
        assert!(manifest.contains(&format!("name = \"{name}\"")), "no fuzzer for {name}");
    }
    for archive in inputs(&fuzz.join("corpus")) {
        let file = archive.file_name().expect("a name").to_string_lossy().into_owned();
        let name =
            file.strip_suffix(".tar.gz").unwrap_or_else(|| panic!("{file} is not a .tar.gz"));
        assert!(TARGETS.iter().any(|(target, _)| *target == name), "{name} has no target");
    }
}
