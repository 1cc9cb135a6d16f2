//! The commands that messages suggest parse, and each one is run by a test.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::authenticated::AuthenticatedStore;
use platbook_chaos_tests::beside::{package_path, package_text, suggested};

use crate::installation::listing;

const TABLE: &str = "tests/repairs.txt";

/// Collects the path and text of every Rust file below `dir`, and of the table of health rules.
fn sources(root: &Path, dir: &Path, found: &mut Vec<(String, String)>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        if path.is_dir() && !name.starts_with('.') && !["target", "node_modules"].contains(&&*name)
        {
            sources(root, &path, found);
        } else if name.ends_with(".rs") || name == "rules.toml" {
            let relative = path.strip_prefix(root).unwrap().display().to_string();
            found.push((relative, std::fs::read_to_string(&path).unwrap()));
        }
    }
}

/// Returns the commands that the strings of a source file name, without the word `platbook`.
fn commands(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let is_comment = |line: &str| line.starts_with("//") || line.starts_with("# ");
    let mut text = String::new();
    for line in code.lines().map(str::trim_start).filter(|line| !is_comment(line)) {
        match line.strip_suffix('\\') {
            Some(continued) => text.push_str(continued),
            None => text.extend([line, "\n"]),
        }
    }
    let command = |(at, word): (usize, &str)| {
        let rest = &text[at + word.len()..];
        let command = rest.split(['`', '"', '\\', '\n']).next()?;
        let is_word = text[..at].ends_with(['`', '"', ' ']);
        let is_command = is_word && command.starts_with(|first: char| first.is_ascii_lowercase());
        is_command.then(|| command.to_string())
    };
    text.match_indices("platbook ").filter_map(command).collect()
}

/// Returns why a suggested command would not parse. `--help` stops the command after its words have
/// been checked, and its usage line names the required arguments.
fn parse_error(command: &str) -> Option<String> {
    let sample = |word: &str| match word {
        "{address}{zone}" => "127.0.0.1:1".to_string(),
        "{}" if command.contains("--peers") => "1=127.0.0.1:1".to_string(),
        word if word.starts_with('{') => "1".to_string(),
        "URL" => "postgres://127.0.0.1:1/a".to_string(),
        word => word.to_string(),
    };
    let words: Vec<String> = command.split(' ').map(sample).collect();
    let mut platbook = Command::new(crate::platbook_path());
    let output = platbook.args(&words).arg("--help").output().unwrap();
    let help = String::from_utf8_lossy(&output.stdout);
    let Some(usage) = help.lines().find_map(|line| line.strip_prefix("Usage: platbook ")) else {
        return Some(String::from_utf8_lossy(&output.stderr).into_owned());
    };
    let required: Vec<&str> = usage.split(' ').filter(|word| !word.starts_with('[')).collect();
    let is_missing = |flag: &&str| flag.starts_with("--") && !words.iter().any(|word| word == flag);
    let is_complete = words.len() >= required.len() && !required.iter().any(is_missing);
    (!is_complete).then(|| format!("the usage is `{usage}`"))
}

#[test]
fn every_suggested_command_parses_and_is_listed_with_its_test() {
    let root = package_path("../..").canonicalize().unwrap();
    let mut files = Vec::new();
    sources(&root, &root, &mut files);
    let is_product = |path: &str| {
        !path.starts_with("chaos-tests/")
            && !path.contains("/tests")
            && !path.contains("/examples/")
    };
    let mut unlisted = BTreeSet::new();
    for (path, text) in &files {
        if is_product(path) {
            unlisted.extend(commands(text).into_iter().map(|command| (path.clone(), command)));
        }
    }
    let mut failures = Vec::new();
    let mut parsed = BTreeSet::new();
    let table = package_text(TABLE);
    for row in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let columns: Vec<&str> = row.split(" | ").collect();
        let [path, command, kind, test] = columns[..] else { panic!("invalid row: {row}") };
        if !unlisted.remove(&(path.to_string(), command.to_string())) {
            failures.push(format!("{path} no longer contains `platbook {command}`"));
        }
        if kind == "mention" {
            continue;
        }
        assert!(["printed", "retyped"].contains(&kind), "invalid row: {row}");
        let declaration = format!("fn {test}()");
        if !files.iter().any(|(_, text)| text.contains(&declaration)) {
            failures.push(format!("the test {test} does not exist"));
        }
        if parsed.insert(command) {
            failures.extend(parse_error(command).map(|error| format!("`{command}`: {error}")));
        }
    }
    failures.extend(unlisted.iter().map(|(path, command)| format!("add: {path} | {command} |")));
    assert!(failures.is_empty(), "{TABLE}:\n{}", failures.join("\n"));
}

#[test]
fn the_scan_finds_wrapped_commands_and_rejects_invalid_ones() {
    let source = "// `platbook a`\nbail!(\"run `platbook group \\\n    seek {name}` again\");";
    assert_eq!(commands(source), ["group seek {name}"]);
    for invalid in ["group seek {name}", "group rewind g", "group list --all", "load"] {
        assert!(parse_error(invalid).is_some(), "{invalid}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_suggestions_of_client_commands_work() {
    let dir = tempfile::tempdir().unwrap();
    let store = AuthenticatedStore::start(dir.path()).await.unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    let run =
        |line: &str| store.run("admin", line).unwrap_or_else(|error| panic!("{line}: {error}"));
    let error = |line: &str| store.run("admin", line).expect_err(line);
    // Repeats a command with the flag that its error suggests.
    let retry = |line: &str, flag: &str, value: &str| {
        assert!(error(line).contains(&format!("pass {flag}")), "{line}");
        run(format!("{line} {flag} {value}").trim_end())
    };

    let hints = store.certs("init second");
    for role in ["node", "router"] {
        run(&suggested(&hints, &format!("certs issue {role}")));
    }
    run(&suggested(&error("group show none"), "group list"));
    write("all.ndjson", &Vec::from_iter((0..200).map(|number| listing(number, 1))).join("\n"));
    run(&suggested(&error("put all.ndjson"), "load"));
    run(&suggested(&error("group follow lost"), "group create"));
    assert!(run("group follow lost --limit 1").contains("resync-begin"));
    for line in ["load --dry-run all.ndjson", "suspects", "cluster status"] {
        run(line);
    }
    let key = |number: usize| format!(r#"{{"ListingKey":"L{number:05}"}}"#);
    write("keys.ndjson", &Vec::from_iter((0..200).map(key)).join("\n"));
    run(&suggested(&error("load keys.ndjson"), "reconcile").replace("FILE", "keys.ndjson"));

    write("older.ndjson", &listing(0, 2).replace("2026-11", "2026-10"));
    retry("load older.ndjson", "--copy-wins", "");
    retry("reconcile older.ndjson --apply", "--max-deletes 199", "");
    write("keyless.json", r#"{"PostalCode":"98103"}"#);
    retry("put keyless.json", "--id", "K");
}
