//! Detects import cycles between the top-level folders of a crate.

use std::collections::{BTreeMap, BTreeSet};

use crate::tidy::Finding;
use crate::tidy::source::Source;

/// Maps each pair of importing and imported folders to the location of one such import.
type Imports = BTreeMap<(String, String), String>;

/// Reports every import that is part of a cycle.
pub(crate) fn check(files: &[Source]) -> Vec<Finding> {
    let folders: BTreeSet<String> = files.iter().filter_map(|file| folder(&file.path)).collect();
    let mut imports = Imports::new();
    for file in files {
        let Some(from) = folder(&file.path) else { continue };
        let Some((source_root, _)) = from.rsplit_once('/') else { continue };
        for (line, name) in imported(file) {
            let to = format!("{source_root}/{name}");
            if to != from && folders.contains(&to) {
                let place = || format!("{}:{line}", file.path);
                imports.entry((from.clone(), to)).or_insert_with(place);
            }
        }
    }
    let closes = |((from, to), _): &(&(String, String), &String)| reaches(&imports, to, from);
    let finding = |((from, to), place): (&(String, String), &String)| Finding {
        place: place.clone(),
        broken: format!("{from} imports from {to}, which creates an import cycle"),
        remedy: "move the shared code to a top-level module, or into the folder that uses it",
    };
    imports.iter().filter(closes).map(finding).collect()
}

/// Returns a file's top-level folder under `src`, such as `router/src/http`.
fn folder(path: &str) -> Option<String> {
    let (root, inside) = path.split_once("/src/")?;
    let (folder, _) = inside.split_once('/')?;
    Some(format!("{root}/src/{folder}"))
}

/// Returns the names that follow `crate::` outside tests, with 1-based line numbers.
fn imported(file: &Source) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (at, after) in file.code.match_indices("crate::").map(|(at, path)| (at, at + path.len())) {
        let line = file.code[..at].matches('\n').count() + 1;
        if file.is_test(line) {
            continue;
        }
        let rest = &file.code[after..];
        let names = match rest.strip_prefix('{') {
            Some(list) => top_level(list),
            None => vec![rest],
        };
        let word = |text: &str| text.trim().split(|c: char| !is_name(c)).next().map(String::from);
        found.extend(names.into_iter().filter_map(word).map(|name| (line, name)));
    }
    found
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Splits `a, b::{c, d}, e}` at its top-level commas.
fn top_level(list: &str) -> Vec<&str> {
    let (mut parts, mut depth, mut begin) = (Vec::new(), 0, 0);
    for (at, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => {
                parts.push(&list[begin..at]);
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(&list[begin..at]);
                begin = at + 1;
            }
            _ => {}
        }
    }
    parts
}

/// Returns whether one folder imports from another, directly or transitively.
fn reaches(imports: &Imports, from: &str, to: &str) -> bool {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(folder) = next.pop() {
        if folder == to {
            return true;
        }
        if seen.insert(folder) {
            let of = imports.keys().filter(|(importer, _)| importer == folder);
            next.extend(of.map(|(_, imported)| imported.as_str()));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let files: Vec<Source> = files.iter().map(|(path, text)| Source::new(path, text)).collect();
        check(&files).into_iter().map(|finding| finding.place).collect()
    }

    #[test]
    fn direct_and_transitive_import_cycles_are_detected() {
        let low = ("a/src/low/x.rs", "fn f() {}\nuse crate::{low::y, high::{Z, W}};\n");
        let high = ("a/src/high/z.rs", "use crate::low::x;\n");
        assert_eq!(found(&[low, high]), ["a/src/high/z.rs:1", "a/src/low/x.rs:2"]);
        let middle = ("a/src/middle/m.rs", "use crate::low::x;\n");
        let high = ("a/src/high/z.rs", "use crate::middle::m;\n");
        assert_eq!(found(&[low, middle, high]).len(), 3);
    }

    #[test]
    fn one_way_test_and_root_imports_are_not_cycles() {
        let tests = "#[cfg(test)]\nmod tests {\nuse crate::high;\n}\n";
        let text = format!("// crate::high\nuse crate::app;\n{tests}");
        let low = ("a/src/low/x.rs", text.as_str());
        let high = ("a/src/high/z.rs", "use crate::low::x;\n");
        let app = ("a/src/app.rs", "use crate::{low, high};\n");
        let other = ("b/src/low/x.rs", "use crate::high::z;\n");
        assert!(found(&[low, high, app, other]).is_empty());
    }
}
