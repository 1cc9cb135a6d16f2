//! Lists the public paths of a workspace and compares them with a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context;

use crate::index::{Facts, Index, last_segment};
use crate::signature::words;

/// The public API of a workspace's library crates.
#[derive(Debug, Default)]
pub struct Api {
    /// The facts about every public path.
    facts: Facts,
    /// The first public path of each definition.
    primary_paths: BTreeMap<String, String>,
    /// Paths of members that are also reachable through their type's primary path.
    duplicates: BTreeSet<String>,
    /// Pairs of a public name and the name of the definition that it refers to.
    aliases: BTreeSet<(String, String)>,
}

impl Api {
    /// Reads the workspace in `root`.
    ///
    /// # Errors
    ///
    /// Fails if a manifest or source file is missing or invalid.
    pub fn read(root: &Path) -> anyhow::Result<Api> {
        let mut index = Index::default();
        let members = manifest_value(root, "workspace", "members")?;
        for member in members.as_array().into_iter().flatten().filter_map(toml::Value::as_str) {
            let dir = root.join(member);
            let name = manifest_value(&dir, "package", "name")?;
            let name = name.as_str().context("invalid package name")?.replace('-', "_");
            let library = dir.join("src/lib.rs");
            if library.exists() {
                index.add_file(&name, &library, &dir.join("src"))?;
            }
        }
        Ok(Api::from_index(index))
    }

    pub(crate) fn from_index(mut index: Index) -> Api {
        index.resolve_impls();
        let mut api = Api::default();
        for name in index.definitions.keys().filter(|path| !path.contains("::")) {
            api.export(&index, name, name);
        }
        api
    }

    /// Records `definition`, and everything public in it, under `path`.
    fn export(&mut self, index: &Index, path: &str, definition: &str) {
        let primary = self.primary_paths.entry(definition.into()).or_insert_with(|| path.into());
        self.aliases.insert((last_segment(path).into(), last_segment(definition).into()));
        for (member, facts) in &index.definitions[definition] {
            self.facts.insert(format!("{path}{member}"), facts.clone());
            if primary != path && !member.is_empty() {
                self.duplicates.insert(format!("{path}{member}"));
            }
        }
        let bindings = index.bindings.get(definition).into_iter().flatten();
        for binding in bindings.filter(|binding| binding.is_public) {
            let path = format!("{path}::{}", binding.name);
            // An import covers both namespaces; a definition covers only its own.
            let namespaces: &[&str] =
                if binding.name == binding.target { &[""] } else { &["", "()"] };
            let mut is_external = true;
            for suffix in namespaces {
                let target = format!("{}{suffix}", binding.target);
                if let Some(target) = index.resolve(definition, &target, 0) {
                    is_external = false;
                    self.export(index, format!("{path}{suffix}").trim_end_matches("::*"), &target);
                }
            }
            if is_external {
                self.facts.insert(path, [format!("use {}", last_segment(&binding.target))].into());
            }
        }
    }

    /// Renders one line per path, in the form `PATH FACT | FACT`.
    pub fn snapshot(&self) -> String {
        let paths = self.facts.iter().filter(|(path, _)| !self.duplicates.contains(*path));
        let lines = paths.map(|(path, facts)| {
            let facts: Vec<&str> = facts.iter().map(String::as_str).collect();
            format!("{path} {}\n", facts.join(" | "))
        });
        lines.collect()
    }

    /// Returns the missing paths of `snapshot`, and `PATH FACT` for facts that no longer hold.
    pub fn breaks(&self, snapshot: &str) -> Vec<String> {
        let mut breaks = Vec::new();
        for (path, released) in snapshot.lines().filter_map(|line| line.split_once(' ')) {
            let Some(current) = self.facts.get(path) else {
                breaks.push(path.to_string());
                continue;
            };
            for fact in released.split(" | ").filter(|fact| !current.contains(*fact)) {
                if !current.iter().any(|current| self.is_equivalent(fact, current)) {
                    breaks.push(format!("{path} {fact}"));
                }
            }
        }
        breaks
    }

    /// Returns the public paths that no line of `known` starts with.
    #[cfg(test)]
    pub(crate) fn additions(&self, known: &str) -> Vec<&str> {
        let known: BTreeSet<&str> =
            known.lines().filter_map(|line| line.split(' ').next()).collect();
        let paths = self.facts.keys().filter(|path| !self.duplicates.contains(*path));
        paths.map(String::as_str).filter(|path| !known.contains(path)).collect()
    }

    fn is_equivalent(&self, released: &str, current: &str) -> bool {
        let released = words(released);
        let current = words(current);
        if let ([old, "required", _], [new, "required", _]) = (&released[..], &current[..]) {
            return new.parse::<u32>().ok() <= old.parse().ok();
        }
        let is_same = |(old, new): (&str, &str)| {
            old == new || self.aliases.contains(&(old.into(), new.into()))
        };
        released.len() == current.len() && released.into_iter().zip(current).all(is_same)
    }
}

fn manifest_value(dir: &Path, table: &str, key: &str) -> anyhow::Result<toml::Value> {
    let path = dir.join("Cargo.toml");
    let context = || format!("cannot read {table}.{key} from {}", path.display());
    let text = std::fs::read_to_string(&path).with_context(context)?;
    let manifest: toml::Table = text.parse().with_context(context)?;
    manifest.get(table).and_then(|table| table.get(key)).cloned().with_context(context)
}
