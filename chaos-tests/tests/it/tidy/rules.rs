//! Rules that apply to individual source files.

use crate::tidy::Finding;
use crate::tidy::source::{Source, is_word};

const FILE_LINES_MAX: usize = 800;
const FUNCTION_LINES_MAX: usize = 70;
const COLUMNS_MAX: usize = 100;
const LIB_LINES_MAX: usize = 60;

/// Module names that are too generic to describe their contents.
const GENERIC_NAMES: [&str; 8] =
    ["utils", "util", "common", "helpers", "helper", "manager", "misc", "v2"];

/// Libraries confined to one module: the crate name prefix, the paths that may import it, and the
/// remedy for a violation.
const HIDDEN: [(&str, &[&str], &str); 4] = [
    (
        "rocksdb",
        &["engine/src/store", "services/comps/src/database/tables.rs"],
        "access RocksDB through `engine/src/store`, or in comps through `database/tables.rs`",
    ),
    (
        "aws_",
        &["ingest/src/queue", "ingest/tests", "ingest/queue/tests", "server/aws"],
        "access the AWS SDK through `ingest/src/queue` or `server/aws`",
    ),
    ("openraft", &["node/src/raft"], "access openraft through `node/src/raft`"),
    ("bincode", &["protocol/src/codec.rs"], "encode and decode with `protocol::codec`"),
];
/// bincode's derive macros need their names in scope wherever a message is declared.
const BINCODE_DERIVES: [&str; 3] = ["BorrowDecode", "Decode", "Encode"];

/// Applies every rule to one file.
pub(crate) fn check(file: &Source) -> Vec<Finding> {
    let rules = [
        sizes,
        function_lengths,
        file_name,
        imports,
        leftovers,
        back_doors,
        sleeps,
        panics,
        checkout_paths,
    ];
    rules.iter().flat_map(|rule| rule(file)).collect()
}

fn finding(file: &Source, line: usize, broken: String, remedy: &'static str) -> Finding {
    Finding { place: format!("{}:{line}", file.path), broken, remedy }
}

fn count_without_comments<'a>(lines: impl Iterator<Item = &'a str>) -> usize {
    lines.filter(|line| !line.trim_start().starts_with("//")).count()
}

fn sizes(file: &Source) -> Vec<Finding> {
    let mut found = Vec::new();
    let lines = count_without_comments(file.text.lines());
    if lines > FILE_LINES_MAX {
        let broken = format!("{lines} lines, the limit is {FILE_LINES_MAX}");
        found.push(finding(file, 1, broken, "split the file by responsibility"));
    }
    if file.path.ends_with("/lib.rs") && lines > LIB_LINES_MAX {
        let broken = format!("{lines} lines, the limit of a lib.rs is {LIB_LINES_MAX}");
        found.push(finding(file, 1, broken, "move the code into modules"));
    }
    for (at, line) in file.text.lines().enumerate() {
        let columns = line.chars().count();
        if columns > COLUMNS_MAX {
            let broken = format!("{columns} columns, the limit is {COLUMNS_MAX}");
            found.push(finding(file, at + 1, broken, "break the line"));
        }
    }
    found
}

fn function_lengths(file: &Source) -> Vec<Finding> {
    let code: Vec<char> = file.code.chars().collect();
    let breaks: Vec<usize> = (0..code.len()).filter(|&at| code[at] == '\n').collect();
    let text: Vec<&str> = file.text.lines().collect();
    let mut found = Vec::new();
    for (start, name) in functions(&code) {
        let Some(end) = function_end(&code, start) else { continue };
        let [first, last] = [start, end].map(|offset| breaks.partition_point(|&at| at < offset));
        let lines = count_without_comments(text[first..=last].iter().copied());
        if lines > FUNCTION_LINES_MAX {
            let broken = format!("`{name}` has {lines} lines, the limit is {FUNCTION_LINES_MAX}");
            found.push(finding(file, first + 1, broken, "extract smaller functions"));
        }
    }
    found
}

/// Returns the offset and name of every function.
fn functions(code: &[char]) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for at in (0..code.len()).filter(|&at| code[at] == 'f') {
        let starts_word = at == 0 || !is_word(code[at - 1]);
        if starts_word && code[at..].starts_with(&['f', 'n', ' ']) {
            let name: String = code[at + 3..].iter().copied().take_while(|&c| is_word(c)).collect();
            if !name.is_empty() {
                found.push((at, name));
            }
        }
    }
    found
}

/// Returns the offset at which a function's body ends, or `None` if it has no body.
fn function_end(code: &[char], start: usize) -> Option<usize> {
    let (mut round, mut curly) = (0_i32, 0_i32);
    for (at, c) in code.iter().enumerate().skip(start) {
        match c {
            '(' | '[' => round += 1,
            ')' | ']' => round -= 1,
            '{' => curly += 1,
            '}' => {
                curly -= 1;
                if curly == 0 {
                    return Some(at);
                }
            }
            ';' if round == 0 && curly == 0 => return None,
            _ => {}
        }
    }
    None
}

fn file_name(file: &Source) -> Vec<Finding> {
    let parts = file.path.trim_end_matches(".rs").split('/');
    parts
        .filter(|part| GENERIC_NAMES.contains(part))
        .map(|part| {
            let broken = format!("`{part}` is too generic a module name");
            finding(file, 1, broken, "name the file after its main type or responsibility")
        })
        .collect()
}

fn imports(file: &Source) -> Vec<Finding> {
    let mut found = Vec::new();
    for (library, homes, remedy) in HIDDEN {
        if homes.iter().any(|home| file.path.starts_with(home)) || !file.code.contains(library) {
            continue;
        }
        for (at, line) in file.code.lines().enumerate() {
            if names_library(line, library) && !is_derive_import(line) {
                let broken = format!("`{library}` is imported outside {}", homes.join(", "));
                found.push(finding(file, at + 1, broken, remedy));
            }
        }
    }
    found
}

/// Returns whether the line imports the library or contains a path that starts with it.
fn names_library(line: &str, library: &str) -> bool {
    line.match_indices(library).any(|(at, _)| {
        let before = &line[..at];
        let begins_path = !before.ends_with(|c| is_word(c) || c == ':' || c == '.');
        let word_end = line[at..].find(|c| !is_word(c)).map_or(line.len(), |len| at + len);
        let is_it = library.ends_with('_')
            || line[at + library.len()..word_end].is_empty()
            || line[at + library.len()..word_end].starts_with('_');
        let used = line[word_end..].starts_with("::")
            || before.trim_end().ends_with("use")
            || before.trim_end().ends_with("extern crate");
        begins_path && is_it && used
    })
}

fn is_derive_import(line: &str) -> bool {
    let Some(names) = line.trim().strip_prefix("use bincode::") else { return false };
    names
        .trim_end_matches(';')
        .trim_matches(['{', '}'])
        .split(',')
        .all(|name| BINCODE_DERIVES.contains(&name.trim()))
}

fn leftovers(file: &Source) -> Vec<Finding> {
    let marks = ["todo!", "unimplemented!", "dbg!", "#[ignore]"];
    let mut found = Vec::new();
    for mark in marks.into_iter().filter(|mark| file.code.contains(mark)) {
        for (at, _) in file.code.lines().enumerate().filter(|(_, line)| line.contains(mark)) {
            let broken = format!("`{mark}` is left over");
            found.push(finding(file, at + 1, broken, "finish the code or remove it"));
        }
    }
    found
}

/// Finds second names and unofficial exports. Only the client has a promised API, so only it needs
/// to set apart what is meant for our own crates.
fn back_doors(file: &Source) -> Vec<Finding> {
    let mut marks = vec![("#[deprecated", "delete the old name, and change its callers")];
    if !file.path.starts_with("client/") {
        marks.push(("#[doc(hidden)]", "document the item, or make it private"));
        marks.push(("mod internal", "export each item from the module that defines it"));
    }
    let mut found = Vec::new();
    for (at, line) in file.code.lines().enumerate() {
        for &(mark, remedy) in &marks {
            if line.split_once(mark).is_some_and(|(_, rest)| !rest.starts_with(is_word)) {
                found.push(finding(file, at + 1, format!("`{mark}` is not allowed here"), remedy));
            }
        }
    }
    found
}

fn sleeps(file: &Source) -> Vec<Finding> {
    let mut found = Vec::new();
    for (at, line) in file.code.lines().enumerate() {
        let sleeps = line.contains("sleep(") && !line.contains("fn sleep(");
        if sleeps && file.is_test(at + 1) {
            let remedy = "wait for the condition (a channel, a poll with a deadline), not for time";
            found.push(finding(file, at + 1, "a test sleeps".to_string(), remedy));
        }
    }
    found
}

fn panics(file: &Source) -> Vec<Finding> {
    let mut found = Vec::new();
    for (at, line) in file.code.lines().enumerate() {
        if line.contains(".unwrap()") && !file.is_test(at + 1) {
            let remedy = "return the error, or `expect(\"why it cannot fail\")`";
            found.push(finding(file, at + 1, "`unwrap` outside tests".to_string(), remedy));
        }
    }
    found
}

/// Finds paths that tie an artifact to the checkout that built it; see `ops/setup/checkout.sh`.
fn checkout_paths(file: &Source) -> Vec<Finding> {
    // The number of directories between the file and its package's root.
    let inside = ["/src/", "/tests/", "/examples/"].iter().filter_map(|dir| file.path.find(dir));
    let Some(at) = inside.min() else { return Vec::new() };
    let outside = format!("\"{}", "../".repeat(file.path[at..].matches('/').count()));
    let mut found = Vec::new();
    for (at, (code, text)) in file.code.lines().zip(file.text.lines()).enumerate() {
        let includes = code.contains("include_str!") || code.contains("include_bytes!");
        let names_checkout = code.contains("env!") && text.contains("CARGO_MANIFEST_DIR");
        if names_checkout || (includes && text.contains(&outside)) {
            let broken = "a path in this checkout is fixed at compile time".to_string();
            found.push(finding(file, at + 1, broken, "use `beside::package_path` at run time"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<String> {
        check(&Source::new(path, text)).into_iter().map(|f| f.broken).collect()
    }

    #[test]
    fn a_file_or_line_over_its_limit_is_found() {
        assert_eq!(findings("a/src/b.rs", &"\n".repeat(800)), [] as [&str; 0]);
        assert_eq!(findings("a/src/b.rs", &"\n".repeat(801)), ["801 lines, the limit is 800"]);
        let lib = "61 lines, the limit of a lib.rs is 60";
        assert_eq!(findings("a/src/lib.rs", &"\n".repeat(61)), [lib]);
        let commented = format!("fn f() {{\n{}}}", "    // Why.\n".repeat(801));
        assert_eq!(findings("a/src/lib.rs", &commented), [] as [&str; 0]);
        let wide = "x".repeat(101);
        assert_eq!(findings("a/src/b.rs", &wide), ["101 columns, the limit is 100"]);
    }

    #[test]
    fn a_long_function_is_found_and_braces_in_text_do_not_count() {
        let body = |lines: usize| format!("fn f() {{\n{}}}", "    g(\"}\"); // }\n".repeat(lines));
        assert_eq!(findings("a/src/b.rs", &body(68)), [] as [&str; 0]);
        assert_eq!(findings("a/src/b.rs", &body(69)), ["`f` has 71 lines, the limit is 70"]);
        let declared = format!("trait T {{ fn f(x: [u8; 4]);{} }}", "\n".repeat(80));
        assert_eq!(findings("a/src/b.rs", &declared), [] as [&str; 0]);
    }

    #[test]
    fn an_import_outside_its_home_is_found() {
        let cases = [
            ("node/src/a.rs", "use rocksdb::DB;", true),
            ("engine/src/store/db.rs", "use rocksdb::DB;", false),
            ("engine/src/store.rs", "use rocksdb::DB;", false),
            ("engine/src/log/a.rs", "let x = rocksdb::DB::open();", true),
            ("engine/src/log/a.rs", "let x = librocksdb_sys::a();", false),
            ("node/src/a.rs", "// rocksdb::DB is not used here", false),
            ("node/src/a.rs", "use crate::rocksdb::DB;", false),
            ("ingest/src/queue/sqs.rs", "use aws_sdk_sqs::Client;", false),
            ("ingest/src/run.rs", "use aws_config::SdkConfig;", true),
            ("node/src/server.rs", "use openraft::Raft;", true),
            ("node/src/server.rs", "let a: openraft_rt::X;", true),
            ("node/src/raft/mod.rs", "use openraft::Raft;", false),
            ("protocol/src/op.rs", "use bincode::{BorrowDecode, Decode, Encode};", false),
            ("protocol/src/op.rs", "use bincode::config;", true),
            ("protocol/src/op.rs", "bincode::encode_to_vec(x)", true),
        ];
        for (path, line, wanted) in cases {
            assert_eq!(!findings(path, line).is_empty(), wanted, "{path}: {line}");
        }
    }

    #[test]
    fn nothing_is_deprecated_and_only_the_client_hides_items() {
        let cases = [
            ("node/src/a.rs", "#[deprecated(note = \"use `b`\")]", true),
            ("client/src/a.rs", "#[deprecated]", true),
            ("node/src/a.rs", "#[expect(deprecated)]", false),
            ("node/src/a.rs", "#[doc(hidden)]", true),
            ("node/src/a.rs", "// #[doc(hidden)]", false),
            ("client/src/a.rs", "#[doc(hidden)]", false),
            ("node/src/a.rs", "pub mod internal;", true),
            ("node/src/a.rs", "mod internal {}", true),
            ("node/src/a.rs", "mod internal_links;", false),
            ("client/src/a.rs", "pub mod internal;", false),
        ];
        for (path, line, wanted) in cases {
            assert_eq!(!findings(path, line).is_empty(), wanted, "{path}: {line}");
        }
    }

    #[test]
    fn leftovers_sleeps_and_unwraps_are_found_where_they_matter() {
        let cases = [
            ("a/src/b.rs", "fn f() { todo!() }", true),
            ("a/src/b.rs", "#[ignore = \"slow\"]", false),
            ("a/src/b.rs", "#[ignore]", true),
            ("a/src/b.rs", "fn f() { x.unwrap() }", true),
            ("a/tests/b.rs", "fn f() { x.unwrap() }", false),
            ("a/src/b.rs", "fn f() { tokio::time::sleep(d).await }", false),
            ("a/tests/b.rs", "fn f() { thread::sleep(d) }", true),
            ("a/src/b.rs", "#[cfg(test)]\nmod t { fn f() { sleep(d) } }", true),
            ("a/src/b.rs", "env!(\"CARGO_MANIFEST_DIR\")", true),
            ("a/src/b.rs", "include_str!(\"../README.md\")", false),
            ("a/src/b.rs", "include_str!(\"../../README.md\")", true),
            ("a/tests/it/b.rs", "include_bytes!(\"../../data\")", false),
            ("a/src/helpers.rs", "", true),
            ("a/src/common/mod.rs", "", true),
            ("a/src/common_prefix.rs", "", false),
        ];
        for (path, line, wanted) in cases {
            assert_eq!(!findings(path, line).is_empty(), wanted, "{path}: {line}");
        }
    }
}
