//! Finds the routes in the source code, because axum cannot enumerate them at run time.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::access::matrix;
use platbook_chaos_tests::beside::package_path;

const METHODS: [&str; 10] =
    ["get", "post", "put", "delete", "patch", "head", "options", "trace", "connect", "any"];
/// Ways to add a route that this scanner does not understand.
const UNSUPPORTED: [&str; 5] =
    [".nest(", ".nest_service(", ".route_service(", ".fallback_service(", "MethodFilter"];

/// Reads the Rust code at or below `path`, without comments, whitespace and unit tests.
fn code(path: &Path) -> String {
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("a readable directory");
        return entries.map(|entry| code(&entry.expect("an entry").path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") || path.ends_with("tests.rs") {
        return String::new();
    }
    let text = fs::read_to_string(path).expect("a readable file");
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    lines.filter(|line| !line.trim().starts_with("//")).flat_map(str::split_whitespace).collect()
}

/// Returns the HTTP methods that are called at the top level of an argument list.
fn methods(arguments: &str) -> Vec<String> {
    let mut depth = 0;
    let mut found = Vec::new();
    for piece in arguments.split_inclusive(['(', ')']) {
        if let Some(callee) = piece.strip_suffix('(') {
            let name = callee.rsplit([',', '.', ':']).next().unwrap_or_default();
            let name = name.trim_end_matches("_service");
            if depth == 0 && METHODS.contains(&name) {
                found.push(name.to_uppercase());
            }
            depth += 1;
        } else if depth == 0 {
            break;
        } else {
            depth -= 1;
        }
    }
    found
}

/// Returns `METHOD /path` for each route of an axum router.
fn axum_routes(code: &str) -> Vec<String> {
    for call in UNSUPPORTED {
        assert!(!code.contains(call), "extend this scanner to support `{call}`");
    }
    let mut routes = Vec::new();
    for call in code.split(".route(").skip(1) {
        let literal = call.strip_prefix('"').and_then(|call| call.split_once('"'));
        let (path, rest) = literal.unwrap_or_else(|| panic!("not a literal path: {call:.60}"));
        let methods = methods(rest);
        assert!(!methods.is_empty(), "cannot determine the methods of {path}");
        routes.extend(methods.iter().map(|method| format!("{method} {path}")));
    }
    let fallbacks = code.split(".fallback(").skip(1).flat_map(methods);
    routes.extend(fallbacks.map(|method| format!("{method} /{{fallback}}")));
    routes
}

/// Returns the string literals that start with `prefix`, for servers that match paths by hand.
fn literal_routes(code: &str, method: &str, prefix: &str) -> Vec<String> {
    let opening = format!("\"{prefix}");
    let names = code.split(&opening).skip(1).filter_map(|rest| rest.split('"').next());
    names.filter(|name| !name.is_empty()).map(|name| format!("{method} {prefix}{name}")).collect()
}

fn node_routes(src: &Path) -> Vec<String> {
    let dispatch = code(&src.join("rpc/service.rs"));
    let pieces: Vec<&str> = dispatch.split('"').collect();
    let is_arm = |pair: &&[&str]| pair[1].starts_with("=>") || pair[1] == "|";
    let arms = pieces.windows(2).filter(is_arm);
    let mut routes: Vec<String> = arms.map(|pair| format!("POST /rpc/{}", pair[0])).collect();
    routes.extend(literal_routes(&code(src), "POST", "/raft/"));
    let others = literal_routes(&dispatch, "POST", "/");
    routes.extend(others.into_iter().filter(|route| !route.ends_with('/')));
    routes
}

fn routes_in_source(root: &Path) -> BTreeSet<String> {
    let read = |path: &str| code(&root.join(path));
    let mut services = vec![
        ("router".to_string(), axum_routes(&read("router/src"))),
        ("node".to_string(), node_routes(&root.join("node/src"))),
        ("ingest".to_string(), literal_routes(&read("ingest/src/consume/status.rs"), "GET", "/")),
        (
            "pull".to_string(),
            axum_routes(&(read("ingest/pull/src") + &read("services/runtime/src"))),
        ),
    ];
    for entry in fs::read_dir(root.join("services")).expect("the services directory") {
        let name = entry.expect("an entry").file_name().into_string().expect("UTF-8");
        let src = root.join("services").join(&name).join("src");
        // `platbook sql` is the only program there that opens no port.
        if (src.join("main.rs").exists() || src.join("bin").exists()) && name != "sql" {
            services.push((name, axum_routes(&(code(&src) + &read("services/runtime/src")))));
        }
    }
    let probes = literal_routes(&read("server/src/status.rs"), "GET", "/");
    let mut all = BTreeSet::new();
    for (service, routes) in services {
        all.extend(routes.iter().chain(&probes).map(|route| format!("{service} {route}")));
    }
    all
}

#[test]
fn the_table_lists_exactly_the_routes_in_the_source_code() {
    let source = routes_in_source(&package_path("../.."));
    let table: BTreeSet<String> = matrix::routes().iter().map(ToString::to_string).collect();
    let missing: Vec<_> = source.difference(&table).collect();
    assert!(missing.is_empty(), "add these routes to routes.txt: {missing:#?}");
    let obsolete: Vec<_> = table.difference(&source).collect();
    assert!(obsolete.is_empty(), "these routes are not in the source code: {obsolete:#?}");
}

#[test]
fn the_scanner_finds_every_method_and_ignores_handler_names() {
    let code = r#".route("/a",routing::get(a::put).post(||b.delete())).fallback(get(c)).put(d)"#;
    assert_eq!(axum_routes(code), ["GET /a", "POST /a", "GET /{fallback}"]);
}
