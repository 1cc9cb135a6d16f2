//! Checks the OpenAPI document against the router's routes and real responses.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use crate::installation::cluster;
use platbook_chaos_tests::beside::{package_file, package_path};
use platbook_protocol::problem::Code;
use serde_json::Value;

const METHODS: [&str; 4] = ["get", "post", "put", "delete"];
const CHECK: &str = "tests/python/openapi.py";

fn read(path: &str) -> String {
    let path = package_path("../..").join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// The methods of each path that the router declares.
fn routes() -> BTreeMap<String, BTreeSet<String>> {
    let source = read("router/src/http/mod.rs");
    let declared = source.split(".route(").skip(1).map(|rest| {
        let route = rest.split(';').next().expect("split yields at least one item");
        let path = route.split('"').nth(1).expect("a route starts with its path");
        // Require `(`, because handlers can have the same names as methods.
        let methods = METHODS.into_iter().filter(|method| route.contains(&format!("{method}(")));
        (path.to_string(), methods.map(String::from).collect())
    });
    declared.collect()
}

#[test]
fn the_openapi_document_lists_exactly_the_routes() {
    let description = read("router/src/http/openapi.json");
    let description: Value = serde_json::from_str(&description).expect("JSON");
    let paths = description["paths"].as_object().expect("paths");
    let described = paths.iter().map(|(path, item)| {
        let members = item.as_object().expect("a path item").keys();
        let methods = members.filter(|name| METHODS.contains(&name.as_str()));
        (path.clone(), methods.cloned().collect())
    });
    assert_eq!(described.collect::<BTreeMap<String, BTreeSet<String>>>(), routes());
}

/// Returns whether a schema, or one that it contains or refers to, rejects unknown fields.
fn is_closed<'a>(schema: &'a Value, document: &'a Value, seen: &mut BTreeSet<&'a str>) -> bool {
    match schema {
        Value::Array(items) => items.iter().any(|item| is_closed(item, document, seen)),
        Value::Object(members) => {
            members.iter().any(|(name, value)| match (name.as_str(), value) {
                ("additionalProperties" | "unevaluatedProperties", Value::Bool(false)) => true,
                ("$ref", Value::String(path)) if seen.insert(path) => {
                    let target = document.pointer(path.trim_start_matches('#')).expect(path);
                    is_closed(target, document, seen)
                }
                _ => is_closed(value, document, seen),
            })
        }
        _ => false,
    }
}

#[test]
fn a_validating_client_accepts_the_response_fields_of_later_releases() {
    for dir in [
        "router/src/http",
        "services/alerts/src/api",
        "services/comps/src/api",
        "services/search/src",
    ] {
        let document: Value = read(&format!("{dir}/openapi.json")).parse().expect("JSON");
        for (path, item) in document["paths"].as_object().expect("paths") {
            for method in METHODS {
                let responses = &item[method]["responses"];
                let is_closed = is_closed(responses, &document, &mut BTreeSet::new());
                assert!(!is_closed, "{dir}: {method} {path} has `additionalProperties: false`");
            }
        }
    }
}

#[test]
fn the_guide_explains_every_error_code() {
    let guide = read("docs/reference/errors.md");
    let is_missing = |code: &&Code| {
        let row = format!("| `{code}` | {} |", code.status());
        !guide.lines().any(|line| line.starts_with(&row))
    };
    let missing: Vec<&Code> = Code::ALL.iter().filter(is_missing).collect();
    assert!(missing.is_empty(), "not in docs/reference/errors.md with their status: {missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_match_the_openapi_document() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let router = format!("http://{}", cluster.router_address);
    let output =
        Command::new(python).args([&package_file(CHECK), &router]).output().expect("a Python runs");
    let (said, error) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{said}{error}");
}
