//! Checks the crate dependency graph reported by `cargo metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::tidy::Finding;

/// The folder of the test harness, the simulator and the benchmarks.
const WORKSHOP: &str = "chaos-tests";
/// The folders of the store's servers.
const STORE: [&str; 3] = ["engine", "node", "router"];
/// The folder of the `platbook` command, which runs those servers.
const COMMAND: &str = "ops";

/// Returns why a crate in the top-level folder `user` may not link one in `used`, if it may not.
fn objection(user: &str, used: &str) -> Option<&'static str> {
    if user == WORKSHOP {
        None
    } else if used == WORKSHOP {
        Some("move what the product needs out of the test harness")
    } else if STORE.contains(&used) && !STORE.contains(&user) && user != COMMAND {
        Some("use the store through the client")
    } else {
        None
    }
}

/// Libraries that each crate must not link. In particular, stateless processes exclude the storage
/// engine and Raft, and a change to the parser recompiles neither of those.
const NEVER_LINKS: [(&str, &[&str]); 10] = [
    ("platbook-node", &["platbook-parser"]),
    ("platbook-protocol", &["tokio", "librocksdb-sys", "openraft"]),
    ("platbook-placement", &["tokio", "librocksdb-sys", "openraft"]),
    ("platbook-input", &["tokio", "http", "socket2"]),
    ("platbook-client", &["librocksdb-sys", "openraft", "aws-config", "axum"]),
    ("platbook-server", &["librocksdb-sys", "openraft", "aws-config", "axum"]),
    ("platbook-router", &["librocksdb-sys", "openraft"]),
    ("platbook-ingest", &["librocksdb-sys", "openraft"]),
    ("platbook-console", &["librocksdb-sys", "openraft", "redb", "tantivy", "datafusion"]),
    ("platbook", &["instant-acme", "redb", "tantivy", "datafusion"]),
];

/// Crate names and their normal dependencies (not those of tests and build scripts), resolved.
pub(crate) struct Graph {
    /// The top-level folder of each crate of the workspace.
    folders: BTreeMap<String, String>,
    uses: BTreeMap<String, BTreeSet<String>>,
}

impl Graph {
    /// Builds the graph from `cargo metadata`.
    pub(crate) fn of_workspace(root: &Path) -> Graph {
        let host = host_triple();
        let output = Command::new(env!("CARGO"))
            .args(["metadata", "--format-version=1", "--locked", "--filter-platform", &host])
            .current_dir(root)
            .output()
            .expect("cargo runs, it runs this test");
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "cargo metadata failed: {complaint}");
        Graph::parse(&serde_json::from_slice(&output.stdout).expect("cargo metadata is JSON"))
    }

    fn parse(metadata: &Value) -> Graph {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
        let names: BTreeMap<String, String> = list(&metadata["packages"])
            .iter()
            .map(|package| (text(&package["id"]), text(&package["name"])))
            .collect();
        let name = |id: &Value| names.get(&text(id)).cloned().unwrap_or_default();
        let is_normal = |dep: &Value| list(&dep["dep_kinds"]).iter().any(|k| k["kind"].is_null());
        let uses = list(&metadata["resolve"]["nodes"])
            .iter()
            .map(|node| {
                let deps = list(&node["deps"]);
                let normal = deps.iter().filter(|dep| is_normal(dep));
                (name(&node["id"]), normal.map(|dep| name(&dep["pkg"])).collect())
            })
            .collect();
        let (root, members) =
            (text(&metadata["workspace_root"]), list(&metadata["workspace_members"]));
        let folder = |package: &Value| {
            let manifest = text(&package["manifest_path"]);
            let inside = manifest.strip_prefix(&root).expect("a member is in the workspace");
            inside.split('/').nth(1).expect("a member has a folder").to_string()
        };
        let folders = list(&metadata["packages"])
            .iter()
            .filter(|package| members.contains(&package["id"]))
            .map(|package| (text(&package["name"]), folder(package)))
            .collect();
        Graph { folders, uses }
    }

    /// Reports dependencies that violate the layering, and banned transitive dependencies.
    pub(crate) fn check(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (member, folder) in &self.folders {
            for linked in self.reachable(member) {
                let used = self.folders.get(linked);
                if let Some(remedy) = used.and_then(|used| objection(folder, used)) {
                    let broken = format!("links `{linked}`");
                    found.push(Finding { place: member.clone(), broken, remedy });
                }
            }
        }
        for (member, banned) in NEVER_LINKS {
            let linked = self.reachable(member);
            for library in banned.iter().filter(|library| linked.contains(**library)) {
                let broken = format!("links `{library}`");
                let remedy = "find the dependency with `cargo tree -i` and remove it";
                found.push(Finding { place: member.to_string(), broken, remedy });
            }
        }
        found
    }

    fn direct<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a String> + use<'a> {
        self.uses.get(name).into_iter().flatten()
    }

    fn reachable(&self, from: &str) -> BTreeSet<&str> {
        let mut seen = BTreeSet::new();
        let mut waiting: Vec<&String> = self.direct(from).collect();
        while let Some(name) = waiting.pop() {
            if seen.insert(name.as_str()) {
                waiting.extend(self.direct(name));
            }
        }
        seen
    }
}

fn host_triple() -> String {
    let output = Command::new("rustc").arg("-vV").output().expect("rustc runs, it built this test");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    host.expect("rustc names its host").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks crates that are given by name, folder and dependencies. A library has no folder.
    fn broken(crates: &[(&str, &str, &[&str])]) -> Vec<String> {
        let mut graph = Graph { folders: BTreeMap::new(), uses: BTreeMap::new() };
        for &(name, folder, used) in crates {
            graph.uses.insert(name.into(), used.iter().map(|&used| used.into()).collect());
            if !folder.is_empty() {
                graph.folders.insert(name.into(), folder.into());
            }
        }
        graph.check().iter().map(|f| format!("{} {}", f.place, f.broken)).collect()
    }

    #[test]
    fn only_the_command_and_the_workshop_link_the_servers_of_the_store() {
        let found = broken(&[
            ("engine", "engine", &[]),
            ("node", "node", &["engine"]),
            ("cli", "ops", &["node"]),
            ("sim", "chaos-tests", &["node"]),
            ("search", "services", &["cli"]),
        ]);
        assert_eq!(found, ["search links `engine`", "search links `node`"]);
    }

    #[test]
    fn only_the_workshop_links_the_workshop() {
        let found = broken(&[
            ("harness", "chaos-tests", &[]),
            ("bench", "chaos-tests", &["harness"]),
            ("cli", "ops", &["harness"]),
        ]);
        assert_eq!(found, ["cli links `harness`"]);
    }

    #[test]
    fn a_storage_engine_behind_two_hops_is_found() {
        let found = broken(&[
            ("platbook-router", "router", &["a"]),
            ("a", "", &["rocksdb"]),
            ("rocksdb", "", &["librocksdb-sys"]),
        ]);
        assert_eq!(found, ["platbook-router links `librocksdb-sys`"]);
    }

    #[test]
    fn dependencies_of_tests_do_not_count() {
        let kind = |kind: Value| serde_json::json!([{ "kind": kind }]);
        let metadata = serde_json::json!({
            "packages": [
                {"id": "1", "name": "a", "manifest_path": "/w/a/Cargo.toml"},
                {"id": "2", "name": "b"}, {"id": "3", "name": "c"},
            ],
            "workspace_root": "/w",
            "workspace_members": ["1"],
            "resolve": {"nodes": [{"id": "1", "deps": [
                {"pkg": "2", "dep_kinds": kind(Value::Null)},
                {"pkg": "3", "dep_kinds": kind("dev".into())},
            ]}]},
        });
        let graph = Graph::parse(&metadata);
        assert_eq!(graph.direct("a").collect::<Vec<_>>(), ["b"]);
    }
}
