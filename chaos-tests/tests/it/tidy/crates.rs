//! Checks the crate dependency graph reported by `cargo metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::tidy::Finding;

/// The workspace crates that each crate may depend on, without the prefix `platbook-`. This is the
/// layering in `docs/internals/code-map.md`; a crate that is missing here is a finding.
const MAY_USE: &[(&str, &str)] = &[
    ("protocol", ""),
    ("tls", ""),
    ("http", "tls"),
    ("aws", ""),
    ("input", ""),
    ("program", "server"),
    ("engine", "protocol"),
    ("server", "protocol tls http"),
    ("api", "protocol server"),
    ("health", "protocol"),
    ("public", "protocol api server tls http"),
    ("placement", "protocol"),
    ("node", "protocol placement engine server tls"),
    ("client", "protocol tls"),
    ("router", "protocol input listing api server tls"),
    ("ingest", "protocol client input source listing server tls http aws watch"),
    ("pull", "protocol client source listing storage http server program runtime watch"),
    ("source", "protocol input listing"),
    ("watch", "protocol client listing server http tls"),
    ("listing", "protocol"),
    ("runtime", "protocol client server program http tls"),
    ("delta", ""),
    ("storage", "http aws"),
    ("criteria", "protocol client api listing"),
    ("backup", "protocol client storage server program runtime"),
    ("kafka", "protocol client aws http server program runtime"),
    ("warehouse", "protocol input source client delta storage server program runtime listing"),
    ("sql", "tls http protocol delta storage warehouse server program listing"),
    ("search", "protocol criteria client tls http aws api server program runtime listing"),
    ("alerts", BY_SERVICES),
    (
        "console",
        "protocol health criteria client tls http api server program runtime listing storage \
         valuation comps-api public",
    ),
    ("valuation", "listing"),
    ("comps-api", "criteria listing program valuation"),
    (
        "comps",
        "protocol criteria client tls http api server program runtime listing input source \
         valuation comps-api",
    ),
    ("demo-data", ""),
    ("chaos-tests", "protocol client input node router ingest demo-data"),
    ("sim", "protocol engine node router server chaos-tests"),
    ("conformance", "chaos-tests"),
    ("system-tests", ""),
    ("bench", "protocol client engine ingest chaos-tests program"),
    (
        "platbook",
        "protocol client input engine node router ingest server tls http chaos-tests program \
         health listing source watch",
    ),
];

/// The permitted dependencies of the sinks that serve an HTTP API.
const BY_SERVICES: &str =
    "protocol health criteria client tls http api server program runtime listing storage";

fn short(name: &str) -> &str {
    name.strip_prefix("platbook-").unwrap_or(name)
}

/// Libraries that each crate must not link. In particular, stateless processes exclude the storage
/// engine and Raft.
const NEVER_LINKS: [(&str, &[&str]); 9] = [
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
    members: BTreeSet<String>,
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
        let members = list(&metadata["workspace_members"]).iter().map(name).collect();
        Graph { members, uses }
    }

    /// Reports dependencies that violate the layering, and banned transitive dependencies.
    pub(crate) fn check(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for member in &self.members {
            let Some((_, allowed)) = MAY_USE.iter().find(|(name, _)| *name == short(member)) else {
                let broken = "is not assigned to a layer".to_string();
                let remedy = "add it to docs/internals/code-map.md and to MAY_USE";
                found.push(Finding { place: member.clone(), broken, remedy });
                continue;
            };
            for used in self.direct(member).filter(|used| self.members.contains(*used)) {
                if !allowed.split(' ').any(|name| name == short(used)) {
                    let broken = format!("depends on `{used}`");
                    let remedy = "invert the dependency, or move shared code to a lower layer";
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

    fn graph(edges: &[(&str, &[&str])]) -> Graph {
        let members = edges.iter().map(|(name, _)| (*name).to_string());
        let uses = edges.iter().map(|(name, used)| {
            ((*name).to_string(), used.iter().map(|used| (*used).to_string()).collect())
        });
        Graph {
            members: members.filter(|n| n.starts_with("platbook")).collect(),
            uses: uses.collect(),
        }
    }

    fn broken(edges: &[(&str, &[&str])]) -> Vec<String> {
        graph(edges).check().iter().map(|f| format!("{} {}", f.place, f.broken)).collect()
    }

    #[test]
    fn a_layering_violation_is_detected() {
        let fine = broken(&[("platbook-node", &["platbook-engine"]), ("platbook-engine", &[])]);
        assert_eq!(fine, [] as [&str; 0]);
        let turned = broken(&[("platbook-engine", &["platbook-node"]), ("platbook-node", &[])]);
        assert_eq!(turned, ["platbook-engine depends on `platbook-node`"]);
        assert_eq!(broken(&[("platbook-x", &[])]), ["platbook-x is not assigned to a layer"]);
    }

    #[test]
    fn a_storage_engine_behind_two_hops_is_found() {
        let found = broken(&[
            ("platbook-router", &["a"]),
            ("a", &["rocksdb"]),
            ("rocksdb", &["librocksdb-sys"]),
        ]);
        assert_eq!(found, ["platbook-router links `librocksdb-sys`"]);
    }

    #[test]
    fn dependencies_of_tests_do_not_count() {
        let kind = |kind: Value| serde_json::json!([{ "kind": kind }]);
        let metadata = serde_json::json!({
            "packages": [
                {"id": "1", "name": "a"}, {"id": "2", "name": "b"}, {"id": "3", "name": "c"},
            ],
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
