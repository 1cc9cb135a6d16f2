//! Names all the scripts of a page in its HTML.
//!
//! The web application has no bundler. A browser would discover its modules one level of imports
//! at a time, with a round trip for each level.

use std::collections::BTreeSet;

/// The module in `web/pages` for the first segment of a path, as the router in `app.js` has it.
pub(crate) const PAGES: [(&str, &str); 16] = [
    ("", "search"),
    ("opportunities", "opportunities"),
    ("strategy", "strategy"),
    ("report/", "report"),
    ("listing/", "listing"),
    ("valuation/", "valuation"),
    ("compare", "compare"),
    ("zip", "markets"),
    ("zip/", "market"),
    ("home", "home"),
    ("saved", "saved"),
    ("sources", "sources"),
    ("members", "members"),
    ("settings", "settings"),
    ("sign-in", "sign-in"),
    ("cluster", "operations"),
];

/// Returns the page for a path without its leading slash.
pub(crate) fn page_of(path: &str) -> Option<&'static str> {
    let first = path.split_inclusive('/').next().unwrap_or_default();
    PAGES.iter().find(|(segment, _)| *segment == first).map(|(_, page)| *page)
}

/// Returns the `<link>` elements for everything that `page` loads before it can draw.
pub(crate) fn links<'a>(page: &str, source: impl Fn(&str) -> Option<&'a str>) -> String {
    let mut links = String::new();
    let mut seen = BTreeSet::new();
    let mut modules = vec![format!("pages/{page}.js"), "app.js".to_string()];
    while let Some(module) = modules.pop() {
        let Some(code) = source(&module).filter(|_| seen.insert(module.clone())) else { continue };
        links += &format!("<link rel=\"modulepreload\" href=\"/{module}\">\n");
        modules.extend(imports(code).map(|relative| resolve(&module, relative)));
        for library in code.lines().filter_map(library) {
            links +=
                &format!("<link rel=\"preload\" as=\"script\" href=\"/vendor/{library}.js\">\n");
        }
    }
    links
}

/// Returns the relative paths in static imports, also in minified code.
fn imports(code: &str) -> impl Iterator<Item = &str> {
    let quoted = code.split("from").skip(1).filter_map(|rest| rest.trim_start().strip_prefix('"'));
    quoted.filter_map(|rest| rest.split('"').next()).filter(|path| path.starts_with('.'))
}

/// Returns the library that a module waits for on this line.
fn library(line: &str) -> Option<&str> {
    line.strip_prefix("await loadLibrary(\"")?.strip_suffix("\");")
}

fn resolve(importer: &str, relative: &str) -> String {
    let mut parts: Vec<&str> = importer.split('/').collect();
    parts.pop();
    for part in relative.split('/').filter(|part| *part != ".") {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::source;

    #[test]
    fn a_page_preloads_its_indirect_imports_and_libraries_but_not_those_of_other_pages() {
        let links = links(page_of("opportunities").unwrap(), source);
        for file in ["core/page.js", "map/pins.js", "vendor/directive.js", "vendor/leaflet.js"] {
            assert_eq!(links.matches(&format!("\"/{file}\"")).count(), 1, "{file} in {links}");
        }
        assert!(!links.contains("uplot") && !links.contains("pages/search.js"), "{links}");
    }

    #[test]
    fn the_pages_are_those_of_the_router() {
        let routes = source("app.js").unwrap().lines().filter(|line| line.contains("./pages/"));
        let routes: Vec<&str> = routes.collect();
        assert_eq!(routes.len(), PAGES.len());
        for (route, (segment, page)) in routes.iter().zip(PAGES) {
            assert!(route.contains(&format!("[/^\\/{}", segment.replace('/', "\\/"))), "{route}");
            assert!(route.contains(&format!("./pages/{page}.js")), "{route}");
        }
        assert_eq!(["zip/98103", "nothing"].map(page_of), [Some("market"), None]);
    }
}
