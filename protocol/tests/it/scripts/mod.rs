//! Golden tests with one scenario per file, consisting of commands, `---` and the expected trace.
//!
//! The scenarios run against the production register, row, coordination and read code. `README.md`
//! describes the commands and lists where each case is tested. `PLATBOOK_SCRIPTS=rewrite`
//! regenerates the traces; review the diff before committing it.

mod script;
mod stage;

use std::path::PathBuf;

use script::Script;
use stage::Stage;

fn scripts() -> Vec<PathBuf> {
    let folder = std::path::absolute("tests/scripts").expect("tests run in the package");
    let entries = std::fs::read_dir(&folder).expect("the folder of this file exists");
    let mut paths: Vec<PathBuf> = entries
        .map(|entry| entry.expect("an entry can be read").path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "txt"))
        .collect();
    paths.sort();
    paths
}

#[test]
fn every_script_gives_its_trace() {
    let rewrite = std::env::var("PLATBOOK_SCRIPTS").is_ok_and(|mode| mode == "rewrite");
    let mut failures = Vec::new();
    let paths = scripts();
    assert!(paths.len() >= 18, "only {} scripts were found", paths.len());
    for path in paths {
        let text = std::fs::read_to_string(&path).expect("a script can be read");
        let name = path.file_name().expect("it is a file").to_string_lossy().into_owned();
        let mut script = Script::parse(&text).unwrap_or_else(|e| panic!("{name}: {e}"));
        let mut stage = Stage::default();
        for block in &mut script.blocks {
            let mut trace = String::new();
            for command in &block.commands {
                stage.run(command, &mut trace).unwrap_or_else(|e| panic!("{name}: {command}: {e}"));
            }
            if trace != block.expected && !rewrite {
                let expected = &block.expected;
                failures.push(format!(
                    "{name}: {:?}\nexpected:\n{expected}got:\n{trace}",
                    block.commands
                ));
            }
            block.expected = trace;
        }
        if rewrite {
            std::fs::write(&path, script.print()).expect("a script can be written");
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
